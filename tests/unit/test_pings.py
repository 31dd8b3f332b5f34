"""Pings to a dead man's switch: which URLs the option means, and what a server of this test's own gets to hear.

Nothing is sent anywhere else: URLs of real services are only read.
"""

from __future__ import annotations

import logging
import os
import socket
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from leaselib import ConfigurationError, Every, MemoryStore, RunContext, Scheduler
from leaselib._config.options import job_options
from leaselib._config.ping_urls import PingURLs, ping_urls
from leaselib._model.requests import ListEntries
from leaselib._runtime import pings as _pings
from leaselib._runtime.pings import Pings
from leaselib.testing import Simulation
from tests.support.waiting import until

RARELY = Every(days=36_500)
ROOT = Path(__file__).parents[2]


class Switch(ThreadingHTTPServer):
    """A dead man's switch on 127.0.0.1.

    `answers` has, by path, what comes next: a status, `hang` until the end, `close`, or a path to redirect to. Then and
    for all others it is 200.
    """

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.heard: list[str] = []
        self.answers: dict[str, list[int | str]] = {}
        self.end = threading.Event()

    def until(self, *paths: str) -> None:
        """Waits for so many requests, and compares all that there were."""
        until(lambda: len(self.heard) >= len(paths), f"{paths}; there were {self.heard}")
        assert self.heard == list(paths)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Whoever asked has gone away."""


class Handler(BaseHTTPRequestHandler):
    """One request."""

    server: Switch

    def do_GET(self) -> None:
        """See Switch."""
        self.server.heard.append(self.path)
        answers = self.server.answers.get(self.path)
        answer = answers.pop(0) if answers else 200
        if answer == "hang":
            self.server.end.wait(60)
        elif answer != "close":
            self.send_response(302 if isinstance(answer, str) else answer)
            if isinstance(answer, str):
                self.send_header("Location", answer)
            self.send_header("Content-Length", "0")
            self.end_headers()

    def log_message(self, *_: Any) -> None:
        """Says nothing."""


@pytest.fixture
def switch(monkeypatch: pytest.MonkeyPatch) -> Iterator[Switch]:
    """A server that is asked without any proxy, and without long pauses."""
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setattr(_pings, "PAUSES_S", (0.01, 0.01, 0.01))
    server = Switch()
    serving = threading.Thread(target=server.serve_forever, args=(0.01,))
    serving.start()
    yield server
    server.end.set()
    server.shutdown()
    serving.join()
    server.server_close()


@pytest.fixture
def scheduler() -> Iterator[Scheduler]:
    """A started one."""
    with Scheduler(MemoryStore(), catch_up=0) as started:
        yield started


def run(scheduler: Scheduler, handler: Any, name: str = "job", **options: Any) -> None:
    """Runs that by hand."""
    scheduler.add(handler, RARELY, name=name, replace=True, **options)
    assert scheduler.run_now(name) == "won"


def fail(_: RunContext) -> None:
    """A handler that fails."""
    raise ValueError("boom")


# ---- what the option means -------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("given", "start", "success", "failed"), [
    ("https://hc-ping.com/1-2", "https://hc-ping.com/1-2/start", "https://hc-ping.com/1-2", "https://hc-ping.com/1-2/fail"),
    ("http://[::1]:8000/ping/1/", "http://[::1]:8000/ping/1/start", "http://[::1]:8000/ping/1",
     "http://[::1]:8000/ping/1/fail"),
    (" 'https://hc-ping.com/KEY/{job}?create=1#x' ", "https://hc-ping.com/KEY/my%2Fjob%20%C3%A9/start?create=1",
     "https://hc-ping.com/KEY/my%2Fjob%20%C3%A9?create=1", "https://hc-ping.com/KEY/my%2Fjob%20%C3%A9/fail?create=1"),
    ("https://cronitor.link/p/KEY/nightly", "https://cronitor.link/p/KEY/nightly?state=run",
     "https://cronitor.link/p/KEY/nightly?state=complete", "https://cronitor.link/p/KEY/nightly?state=fail"),
    ("https://cronitor.link/p/KEY/{job}?state=run&env=eu", "https://cronitor.link/p/KEY/my%2Fjob%20%C3%A9?env=eu&state=run",
     "https://cronitor.link/p/KEY/my%2Fjob%20%C3%A9?env=eu&state=complete",
     "https://cronitor.link/p/KEY/my%2Fjob%20%C3%A9?env=eu&state=fail"),
])  # fmt: skip
def test_a_plain_url_means_what_its_service_takes(given: str, start: str, success: str, failed: str) -> None:
    urls = ping_urls(given)
    assert urls is not None
    assert urls.of("my/job é") == {"start": start, "success": success, "failed": failed}


def test_a_mapping_says_anything_and_may_leave_something_out() -> None:
    urls = ping_urls({"success": "https://kuma.example/api/push/1?status=up", "failed": None})
    assert urls is not None
    assert urls.of("job") == {"success": "https://kuma.example/api/push/1?status=up"}
    assert ping_urls(None) is None
    assert ping_urls(urls) is urls


@pytest.mark.parametrize(("given", "words"), [
    ("", "is no URL that begins with https://"),
    ("hc-ping.com/SECRET", "is no URL that begins with https://"),
    ("ftp://host/SECRET", "is no URL that begins with https://"),
    ("https://", "has no host"),
    ("https:///SECRET", "has no host"),
    ("https://user:SECRET@host/1", "a user name and a password can't stand before it"),
    ("https://host:SECRET/1", "is no URL"),
    ("https://host:70000/SECRET", "is no URL"),
    ("https://{job}/SECRET", "has no host"),
    ("https://host", "names a host, but no check"),
    ("https://host/?SECRET", "names a host, but no check"),
    ("https://host/SECRET x", "must be written as %20"),
    ("https://host/SECRET\nx", "must be written as %20"),
    ("https://host/SECRETé", "must be written as %20"),
    ("https://host/SECRET/{name}", "only {job} stands for the job's name"),
    ({"failure": "https://host/SECRET"}, "a mapping with other keys"),
    ({}, "a mapping with other keys"),
    ({"failed": "SECRET"}, "ping's 'failed' is no URL"),
    ({"failed": 5}, "ping's 'failed' is no URL"),
    (b"https://host/SECRET", "of type bytes"),
    (["https://host/SECRET"], "of type list"),
])  # fmt: skip
def test_what_cant_be_asked_for_is_refused_with_what_to_write_and_never_shown(given: Any, words: str) -> None:
    with pytest.raises(ConfigurationError) as caught:
        Scheduler(MemoryStore()).every(minutes=5, ping=given)
    assert words in str(caught.value)
    assert "ping='https://hc-ping.com/your-uuid'" in str(caught.value)
    assert "SECRET" not in str(caught.value)


def test_no_url_is_shown_nor_told_to_the_store(switch: Switch) -> None:
    url = f"{switch.url}/SECRET"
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


# ---- what is sent ----------------------------------------------------------------------------------------------------


def test_each_run_tells_its_start_and_its_end_and_the_job_may_say_otherwise(switch: Switch) -> None:
    with Scheduler(MemoryStore(), catch_up=0, ping=f"{switch.url}/{{job}}") as scheduler:
        run(scheduler, lambda ctx: None, "good")
        switch.until("/good/start", "/good")
        run(scheduler, fail, "bad")
        switch.until("/good/start", "/good", "/bad/start", "/bad/fail")
        run(scheduler, fail, "silent", ping=None)
        run(scheduler, fail, "partly", ping={"failed": f"{switch.url}/oh-no?x=1"})
        switch.until("/good/start", "/good", "/bad/start", "/bad/fail", "/oh-no?x=1")


def test_a_refused_attempt_and_one_that_is_handed_over_tell_no_end(switch: Switch, scheduler: Scheduler) -> None:
    running = threading.Event()

    def wait(ctx: RunContext) -> None:
        running.set()
        ctx.sleep(60)

    run(scheduler, wait, ping=f"{switch.url}/1")
    assert running.wait(20)
    assert scheduler.run_now("job") == "overlap"
    scheduler.stop()
    assert switch.heard == ["/1/start"]


def test_a_run_that_was_lost_tells_no_end(switch: Switch, scheduler: Scheduler) -> None:
    """Somebody else ended it meanwhile."""
    lost = threading.Event()
    scheduler.on("lost", lambda event: lost.set())

    def work(ctx: RunContext) -> None:
        assert scheduler.store.finish(ctx.job, ctx.slot, ctx.token, "failed")

    run(scheduler, work, ping=f"{switch.url}/1")
    assert lost.wait(20)
    scheduler.stop()
    assert switch.heard == ["/1/start"]


def test_a_cancelled_run_has_failed(switch: Switch, scheduler: Scheduler) -> None:
    run(scheduler, lambda ctx: ctx.sleep(60), ping=f"{switch.url}/1", lease=6, heartbeat=0.05)
    assert scheduler.cancel("job")
    switch.until("/1/start", "/1/fail")


def test_a_simulation_tells_nobody(switch: Switch) -> None:
    scheduler = Scheduler(MemoryStore(), ping=f"{switch.url}/1")
    scheduler.add(lambda ctx: None, Every(minutes=1), name="job")
    with Simulation(scheduler) as simulation:
        simulation.advance(minutes=5)
        assert len(simulation.store.runs("job")) == 5
    assert switch.heard == []


# ---- servers that are unwell -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("answer", [500, 503, 429, 408, "close"])
def test_a_ping_is_tried_again_before_the_next_one_is_sent(
    answer: int | str, switch: Switch, scheduler: Scheduler
) -> None:
    switch.answers["/1/start"] = [answer, answer]
    run(scheduler, lambda ctx: None, ping=f"{switch.url}/1")
    switch.until("/1/start", "/1/start", "/1/start", "/1")


def test_a_redirect_is_followed(switch: Switch, scheduler: Scheduler) -> None:
    switch.answers["/1"] = ["/2"]
    run(scheduler, lambda ctx: None, ping={"success": f"{switch.url}/1"})
    switch.until("/1", "/2")


def test_what_does_not_arrive_is_told_once_without_its_url(
    switch: Switch, scheduler: Scheduler, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "leaselib.pings")
    switch.answers["/SECRET"] = [404, 404]
    for _ in range(3):
        run(scheduler, lambda ctx: None, ping={"success": f"{switch.url}/SECRET"})
        until(lambda: not scheduler.store.unfinished(["job"]))
    scheduler.stop()
    assert Counter(switch.heard) == {"/SECRET": 3}
    told = [record.getMessage() for record in caplog.records if record.name == "leaselib.pings"]
    assert len(told) == 2, told
    assert told[0].startswith(f"job 'job': its ping (success) did not arrive at {switch.url[7:]}: HTTP status 404")
    assert told[1].endswith("again")
    assert "SECRET" not in caplog.text


def test_a_host_that_refuses_is_told_and_harms_nobody(
    switch: Switch, scheduler: Scheduler, caplog: pytest.LogCaptureFixture
) -> None:
    with socket.socket() as refusing:  # it is never listened to
        refusing.bind(("127.0.0.1", 0))
        run(scheduler, lambda ctx: None, ping={"start": f"http://127.0.0.1:{refusing.getsockname()[1]}/SECRET",
                                               "success": f"{switch.url}/1"})  # fmt: skip
        switch.until("/1")
        until(lambda: "Connection refused" in caplog.text)
    assert "SECRET" not in caplog.text


def test_a_host_that_hangs_delays_no_run_no_other_host_and_stop_only_for_a_moment(
    switch: Switch, scheduler: Scheduler, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("leaselib._runtime.engine.LAST_WORDS_MS", 100)
    switch.answers["/1/start"] = ["hang"]
    ended = threading.Semaphore(0)
    scheduler.on("success", lambda event: ended.release())
    for number in range(3):
        run(scheduler, lambda ctx: None, f"job{number}", ping=f"{switch.url}/1")
        assert ended.acquire(timeout=20)
    run(scheduler, lambda ctx: None, ping={"success": f"http://localhost:{switch.server_port}/2"})
    switch.until("/1/start", "/2")
    assert scheduler.stop()
    assert "5 pings to 127.0.0.1" in caplog.text
    switch.end.set()
    assert switch.heard == ["/1/start", "/2"]


def test_a_hanging_request_ends_by_itself(
    switch: Switch, scheduler: Scheduler, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_pings, "TIMEOUT_S", 0.05)
    switch.answers["/1"] = ["hang"]
    run(scheduler, lambda ctx: None, ping={"success": f"{switch.url}/1"})
    switch.until("/1", "/1")


def test_of_too_many_the_oldest_are_dropped_which_is_told_once(
    switch: Switch, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(_pings, "QUEUE_SIZE", 2)
    switch.answers["/0"] = ["hang"]
    pings = Pings()
    for number in range(6):
        pings.put("success", "job", PingURLs(success=f"{switch.url}/{number}"))
        until(lambda: switch.heard)
    switch.end.set()
    pings.close(20_000)
    assert switch.heard[-2:] == ["/4", "/5"]
    assert {"/1", "/2", "/3"}.isdisjoint(switch.heard)
    assert caplog.text.count("too slow") == 1


def test_a_ping_after_the_end_is_sent_too(switch: Switch) -> None:
    """Of a handler that outlasted stop()."""
    pings = Pings()
    for number in range(3):
        pings.put("success", "job", PingURLs(success=f"{switch.url}/{number}"))
        pings.close(20_000)
    switch.until("/0", "/1", "/2")


def test_without_threads_runs_go_on(scheduler: Scheduler, switch: Switch, monkeypatch: pytest.MonkeyPatch) -> None:
    start = threading.Thread.start

    def refuse(thread: threading.Thread) -> None:
        if thread.name == "leaselib-pings":
            raise RuntimeError("can't start new thread")
        start(thread)

    ended = threading.Event()
    scheduler.on("success", lambda event: ended.set())
    monkeypatch.setattr(threading.Thread, "start", refuse)
    run(scheduler, lambda ctx: None, ping=f"{switch.url}/1")
    assert ended.wait(20)
    monkeypatch.undo()
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    run(scheduler, lambda ctx: None, ping=f"{switch.url}/1")
    switch.until("/1/start", "/1", "/1/start", "/1")


# ---- processes that end, or fork -------------------------------------------------------------------------------------

ENDS = """
import sys
from leaselib import MemoryStore, Scheduler

scheduler = Scheduler(MemoryStore(), catch_up=0, ping={"success": sys.argv[1] + "/last"})
scheduler.every(days=36500, name="job")(lambda ctx: None)
scheduler.start()
scheduler.run_now("job")
"""
FORKS = """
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

IMPORTS = """
import ssl, sys
from leaselib import MemoryStore, Scheduler
from leaselib._runtime import pings as _pings

Scheduler(MemoryStore(), ping=sys.argv[1] + "/1")
before = set(sys.modules)
ssl.SSLContext = None
assert _pings._ask(sys.argv[1] + "/1") == (None, False)
assert set(sys.modules) == before, set(sys.modules) - before
"""


def ends_well(program: str, switch: Switch) -> None:
    """Runs that program."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program, switch.url]
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stderr) == (0, "")


@pytest.mark.system
def test_the_last_ping_of_a_program_that_ends_right_after_its_run_is_sent(switch: Switch) -> None:
    ends_well(ENDS, switch)
    assert switch.heard == ["/last"]


@pytest.mark.system
def test_a_ping_imports_nothing_and_makes_no_context_of_openssl(switch: Switch) -> None:
    """A child that is forked meanwhile could never do so, and its own pings would hang."""
    ends_well(IMPORTS, switch)


@pytest.mark.system
@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_forked_child_sends_its_own_and_none_of_its_parents(switch: Switch) -> None:
    ends_well(FORKS, switch)
    assert Counter(switch.heard) == dict.fromkeys(("/parent/start", "/parent", "/child/start", "/child"), 1)
