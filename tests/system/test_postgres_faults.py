"""PostgresStore when its server is killed, frozen, read-only or full, and when the way to it is bad."""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from datetime import timedelta
from typing import Any

import psycopg
import pytest

from leaselib import Every, Scheduler
from leaselib.errors import StoreError
from leaselib.stores.postgres import PostgresStore
from leaselib.stores.postgres._schema import grants_sql
from tests.support.claims import due
from tests.support.postgres_servers import Heard, PostgresServer, pgbouncer, postgres_server
from tests.support.proxy import Proxy
from tests.support.waiting import until

pytestmark = pytest.mark.system
numbers = itertools.count(1)
LATE_S = 2.0
"""So much later than its time-out may a call return on a machine with other load."""


@pytest.fixture(scope="module")
def server() -> Iterator[PostgresServer]:
    """A server that these tests harm in turn; each leaves it running."""
    with postgres_server(options={"superuser_reserved_connections": "3"}) as own:
        yield own


@pytest.fixture
def store(server: PostgresServer) -> Iterator[PostgresStore]:
    """A store in a namespace of its own, with a warm connection."""
    with closing(PostgresStore(server.url(namespace=f"n{next(numbers)}"))) as own:
        own.now()
        yield own


@pytest.fixture
def proxy(server: PostgresServer) -> Iterator[Proxy]:
    """A proxy in front of the server."""
    with Proxy(("127.0.0.1", server.port)) as own:
        yield own


@pytest.fixture
def far(proxy: Proxy) -> Iterator[PostgresStore]:
    """A store behind the proxy."""
    url = f"postgresql://postgres@127.0.0.1:{proxy.port}/postgres?namespace=n{next(numbers)}"
    with closing(PostgresStore(url)) as own:
        yield own


def until_done(call: Callable[[], object], timeout: float = 20.0) -> object:
    """Sends the same again until it is answered, as an instance does."""
    end, pause = time.monotonic() + timeout, threading.Event()
    while True:
        try:
            return call()
        except StoreError as error:
            if not error.transient or time.monotonic() > end:
                raise
        pause.wait(0.05)


def ends_in_time(call: Callable[[float], object], timeout: float) -> StoreError:
    """A call that must fail for now, at its time-out and no later."""
    began = time.monotonic()
    with pytest.raises(StoreError) as caught:
        call(timeout)
    took = time.monotonic() - began
    assert took < timeout + LATE_S, f"{took:.2f} s instead of {timeout}"
    assert caught.value.transient, caught.value
    return caught.value


def terminate(server: PostgresServer) -> None:
    """Ends every session of leaselib's, and waits until they are gone."""
    query = "FROM pg_stat_activity WHERE application_name = 'leaselib'"
    pids = server.sql(f"SELECT pid, pg_terminate_backend(pid) {query}")
    gone = " OR ".join(f"pid = {pid}" for pid, _ in pids) or "false"
    until(lambda: not server.sql(f"SELECT 1 FROM pg_stat_activity WHERE {gone}"), "the sessions to end")


# ---- the server ------------------------------------------------------------------------------------------------------


def test_a_killed_server_comes_back_with_all_that_it_acknowledged(server: PostgresServer, store: PostgresStore) -> None:
    """kill -9 of all its processes under load: what was won is there, and the same finish gets through later."""
    slot, done, won = due(store), threading.Event(), []
    assert store.claim("job", slot, "t", "r").outcome == "won"

    def load() -> None:
        for n in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            at, token = slot + timedelta(milliseconds=n), f"t{n}"
            with suppress(StoreError):
                if store.claim("load", at, token, "r", overlap="allow", timeout=1).outcome == "won":
                    won.append((at, token))

    thread = threading.Thread(target=load)
    thread.start()
    until(lambda: len(won) > 50, "some claims")
    server.kill()
    ends_in_time(lambda t: store.heartbeat("job", slot, "t", 30, timeout=t), 1)
    server.start()
    assert until_done(lambda: store.finish("job", slot, "t", "success")) is True
    done.set()
    thread.join(10)
    stored = {run.slot: run.token for run in store.runs("load", limit=100_000)}
    assert not [pair for pair in won if stored.get(pair[0]) != pair[1]]


def test_a_frozen_server_holds_no_call_beyond_its_time_out(server: PostgresServer, store: PostgresStore) -> None:
    """Warm connections, new ones, and the schema's creation; afterwards each is answered as if sent once."""
    slot = due(store)
    won = store.claim("job", slot, "t", "r")
    fresh = PostgresStore(server.url(namespace="fresh"))
    server.freeze()
    try:
        calls: list[Callable[[float], object]] = [
            lambda t: store.heartbeat("job", slot, "t", 30, timeout=t),
            lambda t: store.claim("job2", slot, "t2", "r", timeout=t),
            lambda t: fresh.now(timeout=t),
            lambda t: fresh.create_schema(timeout=t),
            lambda t: fresh.examine(timeout=t),
        ]
        for call in calls:
            for timeout in (0.05, 0.4):
                assert "within" in str(ends_in_time(call, timeout))
    finally:
        server.thaw()
    assert store.claim("job2", slot, "t2", "r").outcome == "won"
    again = store.claim("job", slot, "t", "r")
    assert (again.outcome, again.run.fence) == ("won", won.run.fence)  # type: ignore[union-attr]


def test_ended_idle_sessions_are_not_even_noticed(server: PostgresServer, store: PostgresStore) -> None:
    """pg_terminate_backend on all: a connection that was hung up is replaced before it is used."""
    slot = due(store)
    assert store.claim("job", slot, "t", "r").outcome == "won"
    for _ in range(5):
        terminate(server)
        assert store.heartbeat("job", slot, "t", 30)


def test_sessions_ended_in_mid_run_and_in_mid_commit_lose_nothing(server: PostgresServer, store: PostgresStore) -> None:
    """Again and again under load: each life is carried through by sending the same, and happened once."""
    slot, done, lives, failures = due(store), threading.Event(), [0, 0, 0], []

    def live(number: int) -> None:
        job = f"job{number}"
        try:
            while not done.is_set():
                at, token = slot + timedelta(milliseconds=lives[number]), f"t{lives[number]}"
                answer = until_done(lambda at=at, token=token: store.claim(job, at, token, "r"))
                assert (answer.outcome, answer.run.attempt) == ("won", 1)  # type: ignore[attr-defined]
                assert until_done(lambda at=at, token=token: store.heartbeat(job, at, token, 30))
                assert until_done(lambda at=at, token=token: store.finish(job, at, token, "success"))
                lives[number] += 1
        except BaseException as error:
            failures.append(error)

    threads = [threading.Thread(target=live, args=(number,)) for number in range(3)]
    for thread in threads:
        thread.start()
    for _ in range(15):
        terminate(server)
        before = sum(lives)
        until(lambda before=before: failures or sum(lives) > before + 3, "lives to go on")
    done.set()
    for thread in threads:
        thread.join(30)
    assert not failures, failures
    for number in range(3):
        assert {(run.status, run.attempt) for run in store.runs(f"job{number}", limit=100_000)} == {("success", 1)}


@pytest.mark.long
def test_a_schedulers_jobs_go_on_while_sessions_end_and_a_job_is_held(
    server: PostgresServer, store: PostgresStore
) -> None:
    """What somebody's transaction holds is told of that job alone, and the other's slots start in time."""
    heard = Heard()
    scheduler = Scheduler(store, lease=15, heartbeat=0.5, catch_up=0, jitter=0, max_late=30)
    for name in ("start", "success", "failed", "lost", "store_error", "store_ok"):
        scheduler.on(name, heard.add)
    for job in ("free", "held"):
        scheduler.add(lambda ctx: ctx.check(), Every(seconds=0.5), name=job)
    with scheduler:
        heard.wait(lambda: bool(heard.starts("held")))
        terminate(server)
        with server.admin() as other, other.transaction():
            held_rows = "SELECT FROM leaselib.jobs WHERE namespace = %s AND job = 'held' FOR UPDATE"
            other.execute(held_rows, (store.namespace,))
            before = len(heard.starts("free"))
            heard.wait(lambda: len(heard.starts("free")) >= before + 6)
            heard.wait(lambda: any(event.name == "store_error" and event.job == "held" for event in heard.events))
            locked = heard.starts("free")[before:]
        held = len(heard.starts("held"))
        heard.wait(lambda: len(heard.starts("held")) > held)
    late_s = sorted((event.at - event.slot).total_seconds() for event in locked if event.slot is not None)
    assert late_s[len(late_s) // 2] < 0.5
    assert (heard.count("failed"), heard.count("lost")) == (0, 0)


def test_a_read_only_server_is_waited_for(server: PostgresServer, store: PostgresStore) -> None:
    """Restarted with default_transaction_read_only: transient, reads go on; then as if nothing had been."""
    slot = due(store)
    assert store.claim("job", slot, "t", "r").outcome == "won"
    server.stop()
    server.options["default_transaction_read_only"] = "on"
    server.start()
    try:
        for call in (lambda: store.heartbeat("job", slot, "t", 30), store.probe):
            with pytest.raises(StoreError, match=r"25006.*Name every host") as caught:
                call()  # type: ignore[operator]
            assert caught.value.transient
        assert [run.token for run in store.unfinished(["job"])] == ["t"]
    finally:
        server.stop()
        server.options["default_transaction_read_only"] = "off"
        server.start()
    assert store.finish("job", slot, "t", "success")


def test_writes_that_hang_are_told_and_leave_no_sessions_behind(server: PostgresServer) -> None:
    """The namespace's row is locked, as by another instance's probe that hangs in its commit."""
    with closing(PostgresStore(server.url(namespace="probed", application_name="probing"))) as store:
        store.ping()
        with server.admin() as other, other.transaction():
            other.execute("SELECT 1 FROM leaselib.namespaces FOR UPDATE")
            for _ in range(4):
                with pytest.raises(StoreError, match="55P03") as caught:
                    store.probe()
                assert caught.value.transient
            assert server.sql("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'probing'") == [(1,)]
        assert store.probe().epoch == store.ping().epoch


# ---- how many connections ------------------------------------------------------------------------------------------


def connections(server: PostgresServer, program: str) -> int:
    """How many it has."""
    return int(server.sql(f"SELECT count(*) FROM pg_stat_activity WHERE application_name = '{program}'")[0][0])


def test_an_instance_has_one_connection_and_a_second_while_handlers_run(server: PostgresServer) -> None:
    """However many workers it has: twenty idle ones with twenty, and one with forty jobs with two."""
    with ExitStack() as started:
        for _ in range(20):
            idle = Scheduler(server.url(application_name="idle"))
            idle.add(lambda: None, Every(days=300), name="rare")
            started.enter_context(idle)
            until(lambda idle=idle: idle.health().store_reachable, "its first answer")
        assert connections(server, "idle") == 20
    until(lambda: connections(server, "idle") == 0, "them to be closed")
    heard, most = Heard(), 0
    busy = Scheduler(server.url(application_name="busy"), max_workers=32, heartbeat=0.2, jitter=0)
    busy.on("success", heard.add)
    for number in range(40):
        busy.add(lambda ctx: ctx.signal.wait(0.5), Every(seconds=0.5), name=f"busy{number}")
    with busy:
        while heard.count("success") < 100:
            most = max(most, connections(server, "busy"))
    assert most == 2


def test_what_a_program_asks_of_a_store_itself_shares_a_few_connections(server: PostgresServer) -> None:
    """The others wait for one, as long as their time-out lets them."""
    with closing(PostgresStore(server.url(application_name="asking"), max_connections=2)) as store:
        done = threading.Event()

        def ask() -> None:
            while not done.is_set():
                store.probe()

        with ThreadPoolExecutor(12) as pool:
            asking = [pool.submit(ask) for _ in range(12)]
            until(lambda: connections(server, "asking") == 2, "both to be used")
            most = max(connections(server, "asking") for _ in range(20))
            done.set()
        assert (most, [future.result() for future in asking]) == (2, [None] * 12)
        server.freeze()
        try:
            with ThreadPoolExecutor(2) as pool:
                hanging = [pool.submit(store.ping, timeout=60) for _ in range(2)]
                until(lambda: "raise max_connections" in str(ends_in_time(lambda t: store.ping(timeout=t), 0.05)))
                server.thaw()
                assert len({future.result().epoch for future in hanging}) == 1
        finally:
            server.thaw()


@pytest.fixture
def plain(server: PostgresServer) -> str:
    """A role that may use leaselib's schema, and none of the connections that are kept for superusers."""
    role = f"plain{next(numbers)}"
    PostgresStore(server.url()).create_schema()
    server.sql(f"CREATE ROLE {role} LOGIN", grants_sql("leaselib", role))
    return role


@pytest.fixture
def others(server: PostgresServer, plain: str) -> Iterator[list[psycopg.Connection[Any]]]:
    """All the connections that there are; one that is closed is free."""
    with ExitStack() as opened:
        taken: list[psycopg.Connection[Any]] = []
        with suppress(psycopg.OperationalError):
            while True:
                taken.append(opened.enter_context(closing(psycopg.connect(server.url(plain)))))
        yield taken


def test_a_full_server_is_transient(server: PostgresServer, plain: str, others: list[psycopg.Connection[Any]]) -> None:
    assert others
    with pytest.raises(StoreError, match=r"too many clients|connection slots") as caught:
        PostgresStore(server.url(plain)).now()
    assert caught.value.transient


def test_a_full_server_is_one_trouble_for_each_instance_until_it_has_room(
    server: PostgresServer, plain: str, others: list[psycopg.Connection[Any]]
) -> None:
    """Also for those that have a connection, and lack the second one for their heartbeats."""
    for connection in others[:3]:
        connection.close()
    heard = [Heard() for _ in range(6)]
    instances = [Scheduler(server.url(plain), lease=30, heartbeat=0.2, jitter=0) for _ in heard]
    with ExitStack() as started:
        for scheduler, own in zip(instances, heard, strict=True):
            for name in ("success", "store_error", "store_ok"):
                scheduler.on(name, own.add)
            scheduler.add(lambda: None, Every(days=300), name="rare")
            started.enter_context(scheduler)
        until(lambda: sum(scheduler.health().store_reachable for scheduler in instances) == 3, "three to connect")
        for scheduler, number in itertools.product(instances, range(6)):
            scheduler.add(lambda ctx: ctx.signal.wait(0.5), Every(seconds=1), name=f"full{number}")
        for own in heard:
            own.wait(lambda own=own: own.count("store_error") == 1)
        until(lambda: sum(own.count("success") for own in heard) >= 12, "jobs to go on where there is a connection")
        assert [(own.count("store_error"), own.count("store_ok")) for own in heard] == [(1, 0)] * 6
        for connection in others:
            connection.close()
        for own in heard:
            own.wait(lambda own=own: own.count("store_ok") == 1)
    assert [(own.count("store_error"), own.count("store_ok")) for own in heard] == [(1, 1)] * 6


def test_pgbouncer_paused_and_restarted(server: PostgresServer) -> None:
    """PAUSE: the call ends at its deadline. Gone: transient. Back again: goes on, by itself."""
    with pgbouncer(server) as bouncer, closing(PostgresStore(bouncer.url(namespace="paused"))) as store:
        slot = due(store)
        assert store.claim("job", slot, "t", "r").outcome == "won"
        bouncer.console("PAUSE")
        assert "no answer" in str(ends_in_time(lambda t: store.heartbeat("job", slot, "t", 30, timeout=t), 0.5))
        bouncer.console("RESUME")
        assert store.heartbeat("job", slot, "t", 30)
        bouncer.stop()
        ends_in_time(lambda t: store.heartbeat("job", slot, "t", 30, timeout=t), 1)
        bouncer.start()
        assert store.finish("job", slot, "t", "success")


# ---- the way to it ---------------------------------------------------------------------------------------------------


def test_an_answer_that_is_lost_changes_nothing(proxy: Proxy, far: PostgresStore) -> None:
    """Each operation once: the server did it, the caller never learnt; sent again, it is answered as the first time."""
    slot = due(far)

    def twice(call: Callable[[], object]) -> object:
        proxy.drop_answer()
        with pytest.raises(StoreError) as caught:
            call()
        assert caught.value.transient
        return call()

    first = twice(lambda: far.claim("job", slot, "t1", "r"))
    assert (first.outcome, first.run.attempt) == ("won", 1)  # type: ignore[attr-defined]
    assert twice(lambda: far.heartbeat("job", slot, "t1", 30, "[1]")) is True
    assert twice(lambda: far.release("job", slot, "t1")) is True
    second = twice(lambda: far.claim("job", slot, "t2", "r", takeover_of=1))
    assert (second.outcome, second.run.attempt, second.run.handovers) == ("won", 2, 1)  # type: ignore[attr-defined]
    assert twice(lambda: far.finish("job", slot, "t2", "failed", "why")) is True
    assert twice(lambda: far.purge("job")) == 0, "the first one had purged it"


def test_a_dead_way_and_a_trickle_end_at_the_time_out(proxy: Proxy, far: PostgresStore) -> None:
    """Nothing gets through and nothing is closed, also while connecting; or bytes come one by one."""
    slot = due(far)
    proxy.hold()
    for _ in range(2):
        ends_in_time(lambda t: far.claim("job", slot, "t", "r", timeout=t), 0.3)
    proxy.go_on()
    assert until_done(lambda: far.claim("job", slot, "t", "r")).run.attempt == 1  # type: ignore[attr-defined]
    proxy.answers.slice_size, proxy.answers.slice_pause = 1, 0.02
    ends_in_time(lambda t: far.claim("job", slot, "t", "r", timeout=t), 0.5)
    proxy.answers.slice_size, proxy.answers.slice_pause = 0, 0.0
    assert far.claim("job", slot, "t", "r").outcome == "won"
