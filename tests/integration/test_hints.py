"""A dedicated worker starts a web request's jobs when it gets their hint, and hints never harm the web process."""

import os
import time
from contextlib import ExitStack, closing
from datetime import timedelta
from urllib.parse import urlsplit

import pytest
from flask import Flask

from leaselib import At, Scheduler, open_store
from leaselib._engine.runtime.hint_thread import HintThread
from leaselib._leases.formats.hints import Hint, decode_hints
from leaselib.stores import _hints
from tests.support.plugins.deadlines import deadline
from tests.support.schedulers.hints import (
    RARE_POLLS,
    dedicated_worker,
    enqueue_in_request,
    leaselib_threads,
    request,
    web_process,
)
from tests.support.servers import postgres_servers, redis_servers
from tests.support.servers.proxy import Proxy
from tests.support.waiting import until

pytestmark = pytest.mark.system

FOREIGN_TEXTS = [
    b"",
    b"hello",
    b"\xff\xfe",
    b"null",
    b"{}",
    b'"abc"',
    b"[" * 7_000,
    b"9" * 7_000,
    b'["mail","job"]',
    b'["mail",["job"],1]',
    b'[{},"job",1]',
    b'["mail","job",NaN]',
    b'["mail","job",1,2]',
    b'["mail","job",1]\n' * 1_000,
]


@pytest.fixture(scope="module")
def cluster():
    with redis_servers.RedisCluster() as cluster:
        yield cluster


@pytest.fixture(params=["redis", pytest.param("cluster", marks=pytest.mark.slow), "postgres"])
def url(request, tmp_path):
    if request.param == "postgres":
        with postgres_servers.place(tmp_path) as url:
            yield url
    elif request.param == "cluster":
        cluster = request.getfixturevalue("cluster")
        cluster.reset()
        with open_store(cluster.url()) as store:
            store.ping()  # The first use of a namespace takes further connections.
        yield cluster.url()
    else:
        with redis_servers.RedisServer() as server:
            yield server.url()


@pytest.fixture
def proxy(request, url):
    """A proxy for the server that holds the namespace."""
    if "+cluster" in url:
        cluster = request.getfixturevalue("cluster")
        own = cluster.node_of()
        with redis_servers.node_proxies(node.port for node in cluster.nodes) as proxies:
            proxy = proxies[own.port]
            proxy.url = f"redis+cluster://127.0.0.1:{proxies[cluster.other_node(own).port].port}"
            yield proxy
        return
    with Proxy((urlsplit(url).hostname, urlsplit(url).port)) as proxy:
        proxy.url = url.replace(f"{proxy.target[0]}:{proxy.target[1]}", f"127.0.0.1:{proxy.port}")
        yield proxy


@pytest.mark.parametrize("text", FOREIGN_TEXTS, ids=range(len(FOREIGN_TEXTS)))
def test_foreign_text_is_no_hint(text):
    assert decode_hints(text) == []


@pytest.mark.slow
def test_worker_starts_the_jobs_of_a_closed_response_without_a_poll(url):
    with web_process(url) as web, dedicated_worker(url, **RARE_POLLS) as worker:
        app = Flask(__name__)
        long_handler = "😀" * 160  # Five of its hints need several messages.
        worker.scheduler.handler(long_handler)(lambda ctx: worker.ran.append(ctx.job))
        long_names = []

        @app.get("/")
        def view():
            web.enqueue("mail", delay="1h")
            web.enqueue("handled_elsewhere")
            long_names.extend(web.enqueue(long_handler) for _ in range(5))
            return iter([web.enqueue("mail")])

        worker.wait_until_listening(web)
        with app.test_client().get("/") as response:
            assert set(worker.hinted) == {"probe"}
            names = {*long_names, response.text}
        until(lambda: set(worker.ran) == names == set(worker.hinted) - {"probe"})


def test_hint_omits_a_name_that_the_application_has_chosen(url):
    with web_process(url) as web, closing(web.store._open_hint_listener()) as listener:
        listener.subscribe(10)
        now = At(web.store.now())
        with request():
            web.put_job("reset:ann@example.com", "mail", now)
        assert decode_hints(until(lambda: listener.receive(0.1))) == [Hint("mail", "", now.slot_ms)]


@pytest.mark.slow
def test_worker_ends_the_jitter_of_named_jobs_unless_another_job_has_their_time(url):
    with web_process(url) as web, dedicated_worker(url, **RARE_POLLS) as worker:
        worker.wait_until_listening(web)
        now = web.store.now()
        earlier = At(now - timedelta(milliseconds=1))
        web.put_job("of an open request", "mail", earlier)
        with request():
            web.put_job("sync:6", "mail", earlier)
            web.put_job("sync:7", "mail", At(now))
            web.put_job("sync:8", "mail", At(now))
        until(lambda: len(worker.ran) == 4)
        assert set(worker.hinted) - {"probe"} == {"sync:7", "sync:8"}


@pytest.mark.slow
def test_false_hints_start_nothing(url):
    with web_process(url) as web, dedicated_worker(url, **RARE_POLLS) as worker:
        worker.wait_until_listening(web)
        later = At("2090-01-01T00:00Z")
        web.put_job("later", "mail", later)
        due = At(web.store.now())
        web.put_job("paused", "mail", due, paused=True)
        web.put_job("foreign", "other", due)
        false_hints = [("later", later.slot_ms), ("paused", due.slot_ms), ("foreign", due.slot_ms)]
        false_hints += [("", -1), ("", 10**100), ("\0\ud800", 10**100)]
        web.store._send_hints(["junk", *(Hint("mail", *hint).encode() for hint in false_hints)])
        worker.assert_prompt(web)
        assert len(worker.ran) == 1
        health = worker.scheduler.health()
        assert (health.internal_errors, health.store_reachable) == (0, True)


def test_worker_without_a_running_instance_does_not_listen_and_ignores_a_late_hint(url):
    with web_process(url) as scheduler:
        scheduler.handler("mail")(lambda: None)
        with closing(HintThread(scheduler._internals.launcher, scheduler._internals.application)) as hint_thread:
            hint_thread.start_if_useful()
            hint_thread._apply([Hint("mail", "job", 0)])
            assert leaselib_threads() == []


def test_worker_does_not_listen_on_a_store_without_hints():
    scheduler = Scheduler("memory://")
    scheduler.handler("mail")(lambda: None)
    with scheduler, closing(HintThread(scheduler._internals.launcher, scheduler._internals.application)) as hint_thread:
        hint_thread.start_if_useful()
        assert "leaselib-hints" not in leaselib_threads()


def test_web_process_gets_no_thread_or_connection(proxy):
    with web_process(proxy.url) as web:
        for _ in range(10):
            name = enqueue_in_request(web)
            assert web.view(name).name == name
            assert (proxy.accepted, leaselib_threads()) == (1, [])


@pytest.mark.parametrize("fault", ["hold", "refuse"])
def test_outage_does_not_delay_the_end_of_a_request(proxy, fault):
    with web_process(proxy.url) as web:
        with ExitStack() as open_request:
            open_request.enter_context(request())
            name = web.enqueue("mail")
            getattr(proxy, fault)()
            began_s = time.monotonic()
        with deadline():
            assert time.monotonic() - began_s < 0.1
        until(lambda: not leaselib_threads())
        proxy.go_on()
        proxy.refuse(False)
        assert web.view(name).name == name


@pytest.mark.slow
def test_unanswered_hint_costs_one_connection_and_pauses_hints(proxy, monkeypatch):
    monkeypatch.setattr(_hints, "FIRST_PAUSE_MS", 60_000)
    with web_process(proxy.url) as web:
        proxy.requests.rewrite = lambda data: b"" if b"PUBLISH" in data or b"pg_notify" in data else data
        for _ in range(5):
            assert web.view(enqueue_in_request(web)) is not None
        assert proxy.accepted == 2


@pytest.mark.slow
def test_hints_do_not_wait_for_the_replies_to_earlier_ones(url, proxy, monkeypatch):
    monkeypatch.setattr(_hints, "MIN_REPLY_MS", 60_000)
    with web_process(proxy.url) as web, dedicated_worker(url, **RARE_POLLS) as worker:
        worker.wait_until_listening(web)
        proxy.answers.hold()
        for name in "abc":
            web.store._send_hints([Hint("mail", name, 0).encode()])
        until(lambda: worker.hinted[-3:] == list("abc"))
        proxy.go_on()
        worker.assert_prompt(web)
        assert proxy.accepted == 1


@pytest.mark.slow
def test_both_sides_reconnect_although_the_web_process_makes_no_call(proxy):
    with web_process(proxy.url) as web, dedicated_worker(proxy.url) as worker:
        worker.wait_until_listening(web)
        proxy.reset_all()
        worker.assert_prompt(web)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_child_leaves_the_unanswered_hints_of_its_parent_alone(proxy, monkeypatch):
    monkeypatch.setattr(_hints, "MIN_REPLY_MS", 60_000)
    with web_process(proxy.url) as web:
        name = enqueue_in_request(web)
        if (pid := os.fork()) == 0:
            try:
                os._exit(web.view(enqueue_in_request(web)) is None)
            finally:
                os._exit(2)
        assert os.waitpid(pid, 0)[1] == 0
        assert web.view(name).name == name
        assert proxy.accepted == 2
