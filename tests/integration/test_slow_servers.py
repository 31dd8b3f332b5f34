"""Requests to a real server that is slow: each reply is within the limit, but a handshake or a search is not."""

import threading
from contextlib import closing

import pytest

from leaselib import At, PostgresStore, RedisStore, Scheduler, StoreError
from leaselib._engine.core import Timing
from leaselib._leases import requests
from leaselib._util.patience import Patience
from tests.support.schedulers.runtime import RARELY, started
from tests.support.servers.postgres_servers import postgres_server
from tests.support.servers.proxy import Proxy
from tests.support.servers.redis_servers import RedisServer
from tests.support.stores.redis_data import find, put_due_job
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

REPLY_S = 0.7
LIMIT_S = 2.0
EVICTING = {"maxmemory": "1gb", "maxmemory-policy": "allkeys-lru"}


@pytest.fixture(scope="module")
def postgres():
    with postgres_server() as server:
        with closing(PostgresStore(server.url())) as store:
            store.create_schema()
        yield server


@pytest.fixture(params=["postgres", "redis"])
def slow(request):
    """Yield a proxy, and a store behind it whose first request takes at least three round trips."""
    if request.param == "postgres":
        with Proxy(("127.0.0.1", request.getfixturevalue("postgres").port)) as proxy:
            proxy.answers.delay = REPLY_S
            with closing(PostgresStore(f"postgresql://postgres@127.0.0.1:{proxy.port}/postgres")) as store:
                yield proxy, store
    else:
        with RedisServer() as server, Proxy(("127.0.0.1", server.port)) as proxy:
            proxy.answers.delay = REPLY_S
            with closing(RedisStore(f"redis://127.0.0.1:{proxy.port}/1")) as store:  # SELECT, EVALSHA and EVAL.
                yield proxy, store


def test_instance_connects_although_that_takes_longer_than_the_limit(slow):
    _, store = slow
    with Patience():
        assert store.ping(timeout=LIMIT_S).epoch


def test_timeout_of_an_applications_call_includes_connecting(slow):
    _, store = slow
    with pytest.raises(StoreError):
        store.ping(timeout=LIMIT_S)


def test_instance_still_gives_up_on_a_silent_server(slow):
    proxy, store = slow
    proxy.hold()
    with Patience(), pytest.raises(StoreError):
        store.ping(timeout=0.05)


def test_redis_tells_a_long_run_from_a_dead_one_in_two_round_trips():
    round_trips = []
    with (
        RedisServer() as server,
        Proxy(("127.0.0.1", server.port)) as proxy,
        closing(RedisStore(f"redis://127.0.0.1:{proxy.port}")) as store,
    ):
        long, dead = (put_due_job(store, name)._replace(lease_ms=1) for name in ("long", "dead"))
        store.send_requests([long, dead])
        assert store.send_request(requests.Heartbeat("long", long.slot_ms, long.token, 60_000)).renewed
        lease_end = store.unfinished(["dead"])[0].lease_end
        until(lambda: store.now() > lease_end, "the first leases to end")
        find(store, "running")  # The first search of a process also looks for jobs without entries.
        proxy.requests.rewrite = lambda piece: round_trips.append(piece) or piece
        assert find(store, "abandoned") == ["dead"]
    assert len(round_trips) == 2


def test_start_check_delays_no_claim_and_is_repeated(caplog):
    is_checking, may_fail = threading.Event(), threading.Event()

    def fail_first_check(piece):
        if b"INFO" in piece[:20] and not is_checking.is_set():
            is_checking.set()
            may_fail.wait()
            proxy.drop_answer_to_this_request()
        return piece

    with RedisServer(EVICTING) as server, Proxy(("127.0.0.1", server.port)) as proxy:
        proxy.requests.rewrite = fail_first_check
        store = RedisStore(f"redis://127.0.0.1:{proxy.port}")
        with closing(store), started(store, settings={"timing": Timing(request_timeout_ms=1_000)}) as app:
            try:
                until(is_checking.is_set, "the check to begin")
                assert app.run(lambda: None) == "won"
                app.wait("success")
            finally:
                may_fail.set()
            until(lambda: "stored jobs then never run" in caplog.text, "the warning about eviction")
    assert caplog.text.count("stored jobs then never run") == 1


@pytest.mark.parametrize("fault", ["slow", "silent"])
def test_alert_of_a_shutdown_leaves_before_the_stop_timeout(postgres, fault):
    subjects = []
    with Proxy(("127.0.0.1", postgres.port)) as proxy:
        scheduler = Scheduler(f"postgresql://postgres@127.0.0.1:{proxy.port}/postgres?namespace={fault}")
        scheduler.on_problem(lambda subject, text: subjects.append(subject))
        has_failed = threading.Event()

        def fail():
            proxy.answers.delay = 1.0  # The ledger needs about 20 round trips before it lets an alert leave.
            raise ValueError("broken")

        def on_failed(event):
            if fault == "silent":
                proxy.hold()
            has_failed.set()

        scheduler.add(fail, RARELY, name="report", catch_up=0)
        scheduler.on("failed", on_failed)
        with scheduler:
            scheduler.run_now("report")
            until(has_failed.is_set, "the failure")
        assert subjects == ["report failed (ValueError)"]
        scheduler.store.close()


def test_success_after_a_late_commit_announces_no_further_try(postgres):
    store = PostgresStore(postgres.url(), namespace="late-commit")
    with closing(store), postgres.admin() as connection, started(store, jitter=0) as app:
        connection.autocommit = False

        @app.scheduler.handler("remind")
        def remind(ctx):
            with ctx.retry_later(on=TimeoutError, tries=3, delay=60):
                ctx.finish(connection)
                threading.Timer(2, connection.commit).start()
                raise TimeoutError("no reply to the commit")

        app.scheduler.put_job("remind:1", "remind", At(store.now()))
        assert app.wait("success").error == "TimeoutError: no reply to the commit"
