"""Pings, as received by a local HTTP server."""

import gc
import logging
import os
import re
import socket
import subprocess
import sys
import threading
import weakref
from collections import Counter
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock
from urllib.request import ProxyHandler, build_opener

import pytest

from leaselib import At, Every, MemoryStore, Scheduler
from leaselib._engine.runtime.notifications.pings.request import RateLimitError, TransientPingError, send_ping
from leaselib._engine.runtime.notifications.pings.sending import Pings, _retry_delay_s, ends_without_runner
from leaselib._engine.runtime.settings import RuntimeSettings
from leaselib._jobs.config.options import job_options
from leaselib._jobs.config.ping_urls import PingURLs, ping_urls
from leaselib._leases.records import ClaimRequest
from leaselib._leases.requests import ListEntries
from leaselib._leases.run_input import RunInput
from leaselib._util.clock import to_ms
from leaselib.testing import Simulation
from tests.support.programs import PROJECT_ROOT
from tests.support.schedulers.runtime import RARELY, started
from tests.support.waiting import until

FAST_RETRIES = {"ping_retry_delays_s": (0.01, 0.01, 0.01)}


class Monitor(ThreadingHTTPServer):
    """Records requests, without their run IDs.

    `responses` lists a path's next responses: a status, a body, (status, headers), "hang", "close" or a redirect.
    """

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.received = []
        self.run_ids = []
        self.responses = {}
        self.unblock = threading.Event()

    def expect(self, *paths):
        until(lambda: len(self.received) >= len(paths), f"{paths}; there were {self.received}")
        assert self.received == list(paths)

    def handle_error(self, request, client_address):
        pass


class Handler(BaseHTTPRequestHandler):
    server: Monitor

    def do_GET(self):
        path, *run_id = re.split(r"\?rid=", self.path)
        self.server.run_ids += run_id
        self.server.received.append(path)
        responses = self.server.responses.get(path)
        response = responses.pop(0) if responses else 200
        if response == "hang":
            self.server.unblock.wait(60)
        elif isinstance(response, bytes):
            self.respond(200, {}, response)
        elif isinstance(response, tuple):
            self.respond(*response)
        elif isinstance(response, int):
            self.respond(response, {})
        elif response != "close":
            self.respond(302, {"Location": response})

    def do_CONNECT(self):
        self.respond(407, {})

    def respond(self, status, headers, body=b""):
        self.send_response(status)
        for name, value in {"Content-Length": str(len(body)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.fixture
def monitor(monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    server = Monitor()
    serving = threading.Thread(target=server.serve_forever, args=(0.01,))
    serving.start()
    yield server
    server.unblock.set()
    server.shutdown()
    serving.join()
    server.server_close()


@pytest.fixture
def scheduler(request):
    """Yield a started scheduler. An indirect parameter overrides runtime settings."""
    with started(settings=FAST_RETRIES | getattr(request, "param", {})) as app:
        yield app.scheduler


def run(scheduler, handler, name="job", **options):
    scheduler.add(handler, RARELY, name=name, replace=True, **options)
    assert scheduler.run_now(name) == "won"


def fail(_):
    raise ValueError("boom")


def test_urls_appear_neither_in_reprs_nor_in_the_store(monitor):
    url = f"{monitor.url}/SECRET"
    options = job_options({"ping": url})
    assert options.unusual() == {}
    assert "SECRET" not in repr(options)
    store = MemoryStore()
    with Scheduler(store, catch_up=0, ping=url) as scheduler:
        run(scheduler, fail)
        (instance,) = until(store.instances)
        assert "SECRET" not in repr([scheduler.jobs, instance, dict(instance.jobs)])
        again = scheduler.jobs["job"].options
        scheduler.add(fail, RARELY, name="another", **again)
        assert scheduler.jobs["another"].options["ping"] == again["ping"] != PingURLs()
    assert "SECRET" not in str(store.send_requests([ListEntries("code"), ListEntries("instances")], 1))


def test_runs_ping_at_start_and_end_unless_the_job_overrides_it(monitor):
    with Scheduler(MemoryStore(), catch_up=0, ping=f"{monitor.url}/{{job}}") as scheduler:
        run(scheduler, lambda ctx: None, "good")
        monitor.expect("/good/start", "/good")
        run(scheduler, fail, "bad")
        monitor.expect("/good/start", "/good", "/bad/start", "/bad/fail")
        run(scheduler, fail, "silent", ping=None)
        run(scheduler, fail, "partly", ping={"failed": f"{monitor.url}/oh-no?x=1"})
        monitor.expect("/good/start", "/good", "/bad/start", "/bad/fail", "/oh-no?x=1")


def test_refused_and_handed_over_runs_send_no_final_ping(monitor, scheduler):
    running = threading.Event()

    def wait(ctx):
        running.set()
        ctx.sleep(60)

    run(scheduler, wait, ping=f"{monitor.url}/1")
    assert running.wait(20)
    assert scheduler.run_now("job") == "overlap"
    scheduler.stop()
    assert monitor.received == ["/1/start"]


def test_lost_run_sends_no_final_ping(monitor, scheduler):
    lost = threading.Event()
    scheduler.on("lost", lambda event: lost.set())

    def work(ctx):
        assert scheduler.store.finish(ctx.job, ctx.slot, ctx.token, "failed")

    run(scheduler, work, ping=f"{monitor.url}/1")
    assert lost.wait(20)
    scheduler.stop()
    assert monitor.received == ["/1/start"]


def test_cancelled_run_sends_the_failure_ping(monitor, scheduler):
    run(scheduler, lambda ctx: ctx.sleep(60), ping=f"{monitor.url}/1", lease=6, heartbeat=0.05)
    assert scheduler.cancel("job")
    monitor.expect("/1/start", "/1/fail")


def test_simulation_sends_no_pings(monitor):
    scheduler = Scheduler(MemoryStore(), ping=f"{monitor.url}/1")
    scheduler.add(lambda ctx: None, Every(minutes=1), name="job")
    with Simulation(scheduler) as simulation:
        simulation.advance(minutes=5)
        assert len(simulation.store.runs("job")) == 5
    assert monitor.received == []


@pytest.mark.slow
@pytest.mark.parametrize("response", [500, 503, 429, 408, "close", b"OK (rate limited)"])
def test_ping_is_retried_before_the_next_is_sent(response, monitor, scheduler):
    monitor.responses["/1/start"] = [response, response]
    run(scheduler, lambda ctx: None, ping=f"{monitor.url}/1")
    monitor.expect("/1/start", "/1/start", "/1/start", "/1")


def test_ping_is_given_up_after_three_retries(monitor, scheduler, caplog):
    monitor.responses["/1/start"] = [500] * 10
    run(scheduler, lambda: None, ping=f"{monitor.url}/1")
    monitor.expect(*["/1/start"] * 4, "/1")
    assert "HTTP status 500" in caplog.text


@pytest.mark.parametrize(("status", "requests"), [(408, 2), (425, 2), (404, 1)])
def test_client_error_is_retried_only_if_it_is_temporary(monitor, status, requests):
    monitor.responses["/1"] = [status]
    pings = Pings(RuntimeSettings(**FAST_RETRIES))
    pings.put("success", "job", PingURLs(success=f"{monitor.url}/1"), 0)
    pings.close(20000)
    assert monitor.received == ["/1"] * requests


def test_start_and_result_share_a_run_id_across_a_handover(monitor):
    store = MemoryStore()
    with Scheduler(store, catch_up=0) as first:
        run(first, lambda ctx: ctx.sleep(60), ping=f"{monitor.url}/1")
        monitor.expect("/1/start")
    second = Scheduler(store, catch_up=0)
    second.add(lambda ctx: None, RARELY, name="job", ping=f"{monitor.url}/1")
    with second:
        monitor.expect("/1/start", "/1/start", "/1")
        assert second.run_now("job") == "won"
        monitor.expect("/1/start", "/1/start", "/1", "/1/start", "/1")
    assert list(Counter(monitor.run_ids).values()) == [3, 2]


@pytest.mark.parametrize("scheduler", [{"ping_retry_delays_s": (3600,)}], indirect=True)
@pytest.mark.parametrize("response", [429, 503, b"OK (rate limited)"])
def test_check_that_backs_off_does_not_delay_other_checks(response, monitor, scheduler):
    monitor.responses["/poll/start"] = [response]
    run(scheduler, lambda ctx: None, "poll", ping=f"{monitor.url}/{{job}}")
    monitor.expect("/poll/start")
    run(scheduler, fail, "backup", ping=f"{monitor.url}/{{job}}")
    monitor.expect("/poll/start", "/backup/start", "/backup/fail")
    scheduler.stop()
    assert monitor.received[3:] == ["/poll/start", "/poll"]


def test_rate_limited_check_catches_up_with_its_latest_failure_and_run(monitor, caplog):
    monitor.responses["/1/start"] = ["hang", 429]
    urls = ping_urls(f"{monitor.url}/1")
    pings = Pings(RuntimeSettings(**FAST_RETRIES))
    for slot, result in enumerate(["success", "failed", "failed", "success", "success"]):
        pings.put("start", "job", urls, slot)
        pings.put(result, "job", urls, slot)
    monitor.unblock.set()
    pings.close(20000)
    assert monitor.received[2:] == ["/1/start", "/1/fail", "/1/start", "/1"]
    assert monitor.run_ids[2:] == [urls.of("job", slot)["start"].partition("=")[2] for slot in (2, 2, 4, 4)]
    assert caplog.text.count("are rate limited") == 1


def test_lasting_rate_limit_is_reported(monitor, scheduler, caplog):
    monitor.responses["/1"] = [b"OK (rate limited)"] * 10
    run(scheduler, lambda: None, ping={"success": f"{monitor.url}/1"})
    until(lambda: "the check is rate limited" in caplog.text)
    assert monitor.received == ["/1"] * 7


@pytest.mark.parametrize(("header", "seconds"), [("7", 7), ("99999", 300), ("soon", 0), ("-1", 0)])
@pytest.mark.parametrize("status", [429, 503])
def test_retry_after_lengthens_the_delay(status, header, seconds, monitor):
    monitor.responses["/1"] = [(status, {"Retry-After": header})]
    with pytest.raises(TransientPingError) as caught:
        send_ping(f"{monitor.url}/1", 20)
    assert _retry_delay_s(caught.value, 0, (0.5,)) == max(0.5, seconds)


def test_unknown_check_is_reported_despite_status_200(monitor, scheduler, caplog):
    monitor.responses["/1"] = [b"OK (not found)"]
    run(scheduler, lambda: None, ping={"success": f"{monitor.url}/1"})
    until(lambda: "the check was not found" in caplog.text)
    assert monitor.received == ["/1"]


@pytest.mark.parametrize(
    "response", [b"OK", b"x" * 100_000, (200, {"Transfer-Encoding": "chunked"})], ids=["short", "long", "broken"]
)
def test_other_bodies_count_as_delivered(response, monitor, scheduler, caplog):
    monitor.responses["/1/start"] = [response]
    run(scheduler, lambda: None, ping=f"{monitor.url}/1")
    monitor.expect("/1/start", "/1")
    assert "did not reach" not in caplog.text


def test_jobs_that_share_a_slug_cause_one_warning(monitor, caplog):
    pings = Pings()
    for url in (f"{monitor.url}/{{job}}", f"{monitor.url}/shared"):
        for job in ("a.b", "A b", "A b", "other"):
            pings.put("success", job, ping_urls(url), 0)
    pings.close(20000)
    assert Counter(monitor.received) == {"/a-b": 3, "/other": 1, "/shared": 4}
    assert caplog.text.count("share the slug") == caplog.text.count("Jobs 'a.b' and 'A b' share the slug 'a-b'") == 1


def test_jobs_whose_slugs_differ_only_beyond_sentrys_limit_cause_a_warning(monitor, caplog):
    pings = Pings()
    for ending in "ab":
        pings.put("success", "x" * 50 + ending, ping_urls(f"{monitor.url}/api/1/cron/{{job}}/key/"), 0)
    pings.close(20000)
    assert caplog.text.count("share the part of their slugs that Sentry keeps") == 1


def test_pings_of_one_offs_do_not_keep_their_names_in_memory(monitor):
    class Name(str):
        """Unlike a plain string, this can have a weak reference."""

        __slots__ = ("__weakref__",)

    pings, names = Pings(), weakref.WeakSet()
    for number in range(3):
        name = Name(f"remind:{number}")
        names.add(name)
        pings.put("success", name, ping_urls(f"{monitor.url}/{{slug}}"), 0, handler="remind")
    del name
    pings.close(20000)
    assert (len(monitor.received), list(names)) == (3, [])


def test_redirect_is_followed(monitor, scheduler):
    monitor.responses["/1"] = ["/2"]
    run(scheduler, lambda ctx: None, ping={"success": f"{monitor.url}/1"})
    monitor.expect("/1", "/2")


@pytest.mark.parametrize(
    ("target", "content_type", "is_delivered"),
    [("/login?next=SECRET", "text/html", False), ("/SECRET/", "text/html", True), ("/moved", "text/plain", True)],
)
def test_redirect_to_another_web_page_is_a_failure(monitor, scheduler, caplog, target, content_type, is_delivered):
    monitor.responses = {"/SECRET": [target], target: [(200, {"Content-Type": content_type})]}
    run(scheduler, lambda ctx: None, ping={"success": f"{monitor.url}/SECRET"})
    monitor.expect("/SECRET", target)
    scheduler.stop()
    assert ("login page" not in caplog.text) is is_delivered
    assert "SECRET" not in caplog.text


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # Some versions of http.client do not close the refusal.
def test_refusal_by_a_proxy_names_its_status(monitor, monkeypatch):
    monkeypatch.setenv("no_proxy", "")
    proxied = build_opener(ProxyHandler({"https": monitor.url}))
    monkeypatch.setattr("leaselib._engine.runtime.notifications.pings.request.opener", lambda: proxied)
    with pytest.raises(TransientPingError, match=r"the proxy answered with HTTP status 407\. .*no_proxy"):
        send_ping(f"https://127.0.0.1:{monitor.server_port}/SECRET", 20)
    gc.collect()


TRACED_PROGRAM = """
import sys, sentry_sdk
from opentelemetry.instrumentation.urllib import URLLibInstrumentor
from opentelemetry.sdk.trace import TracerProvider, export
from urllib.request import urlopen
from leaselib._engine.runtime.notifications.pings.request import send_ping

provider = TracerProvider()
provider.add_span_processor(export.SimpleSpanProcessor(export.ConsoleSpanExporter()))
URLLibInstrumentor().instrument(tracer_provider=provider)
sentry_sdk.init(sys.argv[1].replace("//", "//key@") + "/1", before_send=lambda event, _: print(event["breadcrumbs"]))
send_ping(sys.argv[1] + "/SECRET", 20)
urlopen(sys.argv[1] + "/ordinary").close()
sentry_sdk.capture_message("later")
"""


@pytest.mark.slow
@pytest.mark.system
def test_url_reaches_neither_traces_nor_breadcrumbs(monitor):
    command = [sys.executable, "-c", TRACED_PROGRAM, monitor.url]
    recorded = subprocess.check_output(command, cwd=PROJECT_ROOT, text=True)
    assert monitor.received[:2] == ["/SECRET", "/ordinary"]
    assert "/ordinary" in recorded
    assert "SECRET" not in recorded


def test_failure_is_logged_once_without_the_url(monitor, scheduler, caplog):
    caplog.set_level(logging.INFO, "leaselib.pings")
    monitor.responses["/SECRET"] = [404, 404]
    for _ in range(3):
        run(scheduler, lambda ctx: None, ping={"success": f"{monitor.url}/SECRET"})
        until(lambda: not scheduler.store.unfinished(["job"]))
    scheduler.stop()
    assert Counter(monitor.received) == {"/SECRET": 3}
    messages = [record.getMessage() for record in caplog.records if record.name == "leaselib.pings"]
    assert len(messages) == 2, messages
    assert messages[0].startswith(f"The success ping for job 'job' did not reach {monitor.url[7:]}: HTTP status 404")
    assert messages[1].endswith("again.")
    assert "SECRET" not in caplog.text


def test_refused_connection_is_logged_and_other_hosts_are_pinged(monitor, scheduler, caplog):
    with socket.socket() as closed_port:
        closed_port.bind(("127.0.0.1", 0))
        run(
            scheduler,
            lambda ctx: None,
            ping={"start": f"http://127.0.0.1:{closed_port.getsockname()[1]}/SECRET", "success": f"{monitor.url}/1"},
        )
        monitor.expect("/1")
        until(lambda: "Connection refused" in caplog.text)
    assert "SECRET" not in caplog.text


@pytest.mark.parametrize("scheduler", [{"flush_ms": 100}], indirect=True)
def test_hanging_host_does_not_block_runs_other_hosts_or_stop(monitor, scheduler, caplog):
    monitor.responses["/1/start"] = ["hang"]
    ended = threading.Semaphore(0)
    scheduler.on("success", lambda event: ended.release())
    for number in range(3):
        run(scheduler, lambda ctx: None, f"job{number}", ping=f"{monitor.url}/1")
        assert ended.acquire(timeout=20)
    monitor.expect("/1/start")  # Pings to different hosts are not ordered.
    run(scheduler, lambda ctx: None, ping={"success": f"http://localhost:{monitor.server_port}/2"})
    monitor.expect("/1/start", "/2")
    assert scheduler.stop()
    assert "5 pings to 127.0.0.1" in caplog.text
    monitor.unblock.set()
    assert monitor.received == ["/1/start", "/2"]


@pytest.mark.parametrize("scheduler", [{"ping_timeout_s": 0.5}], indirect=True)
def test_hanging_request_times_out(monitor, scheduler):
    monitor.responses["/1"] = ["hang"]
    run(scheduler, lambda ctx: None, ping={"success": f"{monitor.url}/1"})
    monitor.expect("/1", "/1")


def test_full_queue_drops_the_oldest_pings_and_warns_once(monitor, monkeypatch, caplog):
    monkeypatch.setattr("leaselib._engine.runtime.notifications.pings.sending.QUEUE_SIZE", 2)
    monitor.responses["/0"] = ["hang"]
    pings = Pings()
    for number in range(6):
        pings.put("success", "job", PingURLs(success=f"{monitor.url}/{number}"), number)
        until(lambda: monitor.received)
    monitor.unblock.set()
    pings.close(20000)
    assert [path for path in monitor.received if path != "/0"] == ["/4", "/5"]
    assert caplog.text.count("too slow") == 1


def test_pings_are_sent_after_close(monitor):
    """A handler may outlast stop()."""
    pings = Pings()
    for number in range(3):
        pings.put("success", "job", PingURLs(success=f"{monitor.url}/{number}"), number)
        pings.close(20000)
    monitor.expect("/0", "/1", "/2")


def test_ping_after_close_is_tried_only_once(monitor, caplog):
    monitor.responses["/late"] = [503]
    pings = Pings(RuntimeSettings(**FAST_RETRIES))
    for path in ("early", "late"):
        pings.put("success", "job", PingURLs(success=f"{monitor.url}/{path}"), 0)
        pings.close(20000)
    assert monitor.received == ["/early", "/late"]
    assert "HTTP status 503" in caplog.text


def test_pings_stay_queued_until_a_thread_can_be_started(scheduler, monitor, monkeypatch):
    start = threading.Thread.start

    def refuse(thread):
        if thread.name == "leaselib-pings":
            raise RuntimeError("can't start new thread")
        start(thread)

    ended = threading.Event()
    scheduler.on("success", lambda event: ended.set())
    monkeypatch.setattr(threading.Thread, "start", refuse)
    run(scheduler, lambda ctx: None, ping=f"{monitor.url}/1")
    assert ended.wait(20)
    monkeypatch.undo()
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    scheduler._internals.launcher.runtime.poll_stored_jobs()  # Like any other pass of the scheduler thread.
    monitor.expect("/1/start", "/1")


@pytest.mark.parametrize(
    ("path", "recurs", "sources"),
    [
        pytest.param("shared", False, ["handler 'remind'"], marks=pytest.mark.slow),
        ("{slug}", False, ["handler 'remind'"]),
        pytest.param("shared", True, ["handler 'remind'"], marks=pytest.mark.slow),
        pytest.param("{slug}", True, ["job 'a'", "job 'b'"], marks=pytest.mark.slow),
    ],
)
def test_broken_url_of_a_handler_warns_once_unless_its_jobs_have_lasting_checks(monitor, caplog, path, recurs, sources):
    monitor.responses = {f"/{name}": [404, 404] for name in ("shared", "a", "b")}
    with started(jitter=0, catch_up=60) as app:
        app.scheduler.handler("remind", ping={"success": f"{monitor.url}/{path}"})(lambda: None)
        for name in "ab":
            app.scheduler.put_job(name, "remind", RARELY if recurs else At(app.scheduler.store.now()))
            if recurs:
                app.scheduler.store.run_now(name)
        until(lambda: len(monitor.received) == 2)
    assert sorted(re.findall("ping for (.*) did not reach", caplog.text)) == sources


def test_broken_url_warns_once_for_the_one_offs_in_code_of_one_function(monitor, caplog):
    monitor.responses = {"/a": [404], "/b": [404]}
    with started(jitter=0, catch_up=60, ping={"success": f"{monitor.url}/{{slug}}"}) as app:
        for name in "ab":
            app.scheduler.add(lambda: None, At(app.scheduler.store.now()), name=name)
        until(lambda: len(monitor.received) == 2)
    assert caplog.text.count("did not reach") == 1


EXITING_PROGRAM = """
import sys
from leaselib import MemoryStore, Scheduler

scheduler = Scheduler(MemoryStore(), catch_up=0, ping={"success": sys.argv[1] + "/last"})
scheduler.every(days=36500, name="job")(lambda ctx: None)
scheduler.start()
scheduler.run_now("job")
"""
FORKING_PROGRAM = """
import os, sys
from leaselib import MemoryStore, Scheduler

scheduler = Scheduler(MemoryStore(), catch_up=0, ping=sys.argv[1] + "/{job}")
scheduler.every(days=36500, name="parent")(lambda ctx: None)
scheduler.every(days=36500, name="child")(lambda ctx: None)
scheduler.start()
scheduler.run_now("parent")
if os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
scheduler.run_now("child")
"""
IMPORT_CHECK_PROGRAM = """
import ssl, sys
from leaselib import MemoryStore, Scheduler
from leaselib._engine.runtime.notifications.pings import sending as pings

Scheduler(MemoryStore(), ping=sys.argv[1] + "/1")
before = set(sys.modules)
ssl.SSLContext = None
pings.send_ping(sys.argv[1] + "/1", 10)
assert set(sys.modules) == before, set(sys.modules) - before
"""


def run_program(program, monitor, log=""):
    environment = {**os.environ, "PYTHONPATH": str(PROJECT_ROOT)}
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program, monitor.url]
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode == 0, ended.stderr
    assert re.fullmatch(log, ended.stderr)


@pytest.mark.slow
@pytest.mark.system
def test_final_ping_is_sent_at_interpreter_exit(monitor):
    run_program(EXITING_PROGRAM, monitor)
    assert monitor.received == ["/last"]


@pytest.mark.slow
@pytest.mark.system
def test_sending_imports_nothing_and_creates_no_ssl_context(monitor):
    """Both take locks that a child forked at that moment could never acquire."""
    run_program(IMPORT_CHECK_PROGRAM, monitor)


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_forked_child_sends_only_its_own_pings(monitor):
    run_program(FORKING_PROGRAM, monitor, log=r"Process \d+ runs jobs and also forks .*\n")
    assert Counter(monitor.received) == dict.fromkeys(("/parent/start", "/parent", "/child/start", "/child"), 1)


@pytest.mark.parametrize("ending", ["max_attempts", "superseded", "cancelled"])
def test_instance_that_closes_a_dead_run_sends_the_failure_ping(monitor, ending):
    store = MemoryStore()
    slot = store.now() - timedelta(seconds=5)
    store.claim("job", slot, "token", "dead", lease=0.2)
    if ending == "cancelled":
        store.cancel("job")
    if ending == "superseded":
        store.claim("job", slot + timedelta(seconds=1), "newer", "other", overlap="allow")
        store.finish("job", slot + timedelta(seconds=1), "newer", "success")
    scheduler = Scheduler(store, catch_up=0, max_attempts=1, ping=f"{monitor.url}/check")
    scheduler.add(lambda: None, RARELY, name="job")
    with scheduler:
        monitor.expect("/check/fail")
    assert ending in store.get("job", slot).error


def test_instance_that_gives_up_a_stored_job_sends_the_failure_ping(monitor):
    scheduler = Scheduler(MemoryStore(), catch_up=0)
    scheduler.handler("remind", ping=f"{monitor.url}/check")(lambda: None)
    scheduler.put_job("remind:42", "remind", At(scheduler.store.now() - timedelta(hours=1)), max_late=1)
    with scheduler:
        monitor.expect("/check/fail")


def test_instance_that_closes_a_dead_run_of_a_stored_job_sends_the_failure_ping(monitor):
    scheduler = Scheduler(MemoryStore(), max_attempts=1)
    scheduler.handler("remind", ping=f"{monitor.url}/check")(lambda: None)
    store = scheduler.store
    slot = store.now()
    store.put_job("remind:42", "remind", At(slot))
    metadata = store.job_states(["remind:42"], 0)["remind:42"].metadata
    run_input = RunInput(definition=metadata["stored"]).encode()
    claim = ClaimRequest("remind:42", to_ms(slot), "token", "dead", 50, 1, "skip", 60_000, 60_000, 9, "scheduled", None)
    assert store.send_request(claim._replace(version=metadata["version"], sets_due=True, run_input=run_input)).run
    with scheduler:
        monitor.expect("/check/fail")
    assert store.get("remind:42", slot).error == "max_attempts"


@pytest.mark.parametrize(("handler", "is_pinged"), [("remind", True), (None, False)])
def test_missed_slot_is_pinged_only_for_a_stored_job(handler, is_pinged):
    assert ends_without_runner("skip", "missed", handler) == is_pinged


def test_rate_limit_is_not_retried_if_retries_are_off():
    assert _retry_delay_s(RateLimitError("HTTP 429"), 0, ()) is None


@pytest.mark.parametrize(
    ("setup", "checks"),
    [("default", ["/mail", "/mail"]), ("own ping", ["/a", "/b"]), ("namesake", ["/a", "/b"]), ("recurs", ["/a", "/b"])],
)
def test_one_offs_share_their_handlers_check_of_the_default_ping(setup, checks):
    ping = {"success": "https://monitor.invalid/{job}"}
    with started(jitter=0, ping=ping) as app, mock.patch.object(app.engine._pings, "put") as put:
        app.scheduler.handler("mail", **{"ping": ping} if setup == "own ping" else {})(lambda: None)
        if setup == "namesake":
            app.scheduler.add(print, RARELY, name="mail")
        for name in "ab":
            app.scheduler.put_job(name, "mail", RARELY if setup == "recurs" else At(app.scheduler.store.now()))
            if setup == "recurs":
                app.scheduler.store.run_now(name)
        until(lambda: sum(call.args[0] == "success" for call in put.call_args_list) == 2)
    pings = [call.args for call in put.call_args_list if call.args[0] == "success"]
    urls = sorted(urls.of(job, slot_ms)["success"] for _, job, urls, slot_ms, _ in pings)
    assert urls == [f"https://monitor.invalid{check}" for check in checks]
