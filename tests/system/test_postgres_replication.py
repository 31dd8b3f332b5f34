"""Streaming replicas: a promoted standby takes over, and with a synchronous one no acknowledged claim is lost."""

from __future__ import annotations

import itertools
import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import datetime, timedelta

import pytest

from leaselib import Every, Scheduler
from leaselib.errors import StoreError
from leaselib.stores.postgres import PostgresStore
from tests.support.postgres_servers import Heard, PostgresServer, postgres_server, server_folder
from tests.support.waiting import until

pytestmark = pytest.mark.system
PRIMARY = {"wal_level": "replica", "max_wal_senders": "5", "hot_standby": "on"}
Pair = tuple[PostgresServer, PostgresServer]


@contextmanager
def streaming() -> Iterator[Pair]:
    """A primary, and a replica of it that streams."""
    with ExitStack() as opened:
        primary = opened.enter_context(postgres_server(options=PRIMARY))
        PostgresStore(primary.url()).create_schema()
        replica = primary.base_backup(opened.enter_context(server_folder()), "standby1")
        replica.start()
        opened.callback(replica.kill)
        streams = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"
        until(lambda: primary.sql(streams), "the replica to stream")
        yield primary, replica


@pytest.fixture
def pair() -> Iterator[Pair]:
    """Two servers to be harmed."""
    with streaming() as own:
        yield own


@pytest.fixture(scope="module")
def lasting() -> Iterator[Pair]:
    """Two servers for all tests that leave them as they are."""
    with streaming() as own:
        yield own


def both_url(pair: Pair) -> str:
    """A URL that names both, the replica first."""
    return f"postgresql://postgres@127.0.0.1:{pair[1].port},127.0.0.1:{pair[0].port}/postgres"


def make_synchronous(primary: PostgresServer, commit: str = "on") -> None:
    """Every commit waits for the standby from now on; `off` is what the role's sessions would have by themselves."""
    primary.sql(
        "ALTER SYSTEM SET synchronous_standby_names = 'standby1'",
        f"ALTER SYSTEM SET synchronous_commit = '{commit}'",
        "SELECT pg_reload_conf()",
    )
    sync = "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"
    until(lambda: primary.sql(sync), "the replica to be in sync")


def promote_alone(replica: PostgresServer) -> None:
    """Makes it a primary that waits for nobody."""
    replica.promote()
    replica.sql("ALTER SYSTEM SET synchronous_standby_names = ''", "SELECT pg_reload_conf()")


def test_a_server_in_recovery_is_never_believed(lasting: Pair) -> None:
    """Its data may be old: alone it is refused, also for reading. Of several hosts the one that takes writes is used.

    Also if the URL would take any of them.
    """
    with closing(PostgresStore(lasting[1].url())) as alone:
        for call in (alone.jobs, alone.ping):
            with pytest.raises(StoreError, match=r"25006.*Name every host in the URL") as caught:
                call()
            assert caught.value.transient
    with closing(PostgresStore(both_url(lasting))) as both:
        assert both.claim("job", both.now().replace(microsecond=0), "t", "r").outcome == "won"
    with closing(PostgresStore(f"{both_url(lasting)}?target_session_attrs=any")) as either:
        assert either.claim("any", either.now().replace(microsecond=0), "t", "r").outcome == "won"


@pytest.mark.long
def test_a_schedulers_jobs_go_on_at_a_promoted_replica(pair: Pair) -> None:
    """The primary is frozen: one store_error, one store_ok, and slots after them run; no slot ever runs twice."""
    primary, replica = pair
    make_synchronous(primary)
    heard, store = Heard(), PostgresStore(both_url(pair))
    scheduler = Scheduler(store, lease=6, heartbeat=0.5, catch_up=0, jitter=0, max_late=30)
    for name in ("start", "success", "store_error", "store_ok"):
        scheduler.on(name, heard.add)
    scheduler.add(lambda ctx: ctx.check(), Every(seconds=0.5), name="job")
    with scheduler:
        heard.wait(lambda: heard.count("success") >= 2)
        primary.freeze()
        heard.wait(lambda: heard.count("store_error") == 1)
        promote_alone(replica)
        heard.wait(lambda: heard.count("store_ok") == 1)
        before = heard.count("success")
        heard.wait(lambda: heard.count("success") >= before + 3)
    store.close()
    slots = [event.slot for event in heard.events if event.name == "success"]
    assert len(slots) == len(set(slots))


def test_with_remote_apply_no_acknowledged_claim_is_lost(pair: Pair) -> None:
    """Claims under load, the primary killed at once, the replica promoted: each `won` is there."""
    primary, replica = pair
    make_synchronous(primary, "remote_apply")
    store = PostgresStore(both_url(pair))
    slot, done, won = store.now().replace(microsecond=0), threading.Event(), []

    def load(number: int) -> None:
        for n in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
            at, token = slot + timedelta(milliseconds=n), f"t{number}-{n}"
            with suppress(StoreError):
                if store.claim(f"job{number}", at, token, "r", overlap="allow", timeout=1).outcome == "won":
                    won.append(token)

    threads = [threading.Thread(target=load, args=(number,)) for number in range(3)]
    for thread in threads:
        thread.start()
    until(lambda: len(won) > 200, "some claims")
    primary.kill()
    before = len(won)
    promote_alone(replica)
    until(lambda: len(won) > before + 50, "claims to go on")
    done.set()
    for thread in threads:
        thread.join(10)
    stored = {run.token for number in range(3) for run in store.runs(f"job{number}", limit=10**6)}
    assert not set(won) - stored
    store.close()


@pytest.mark.long
def test_nothing_is_acknowledged_while_the_standby_is_frozen(lasting: Pair) -> None:
    """Not by the first send, nor by sending it again: the repeated answer waits for the standby too, though the row is
    here; also where the sessions' own setting is not to wait at all."""
    primary, replica = lasting
    make_synchronous(primary, "off")
    store = PostgresStore(primary.url())
    slot = store.now().replace(microsecond=0)
    for job in ("finish", "release", "beat"):
        assert store.claim(job, slot, "t", "r").outcome == "won"
    replica.freeze()
    calls = [
        lambda: store.claim("claim", slot, "t", "r", timeout=0.4),
        lambda: store.heartbeat("beat", slot, "t", 30, timeout=0.4),
        lambda: store.finish("finish", slot, "t", "success", timeout=0.4),
        lambda: store.release("release", slot, "t", timeout=0.4),
    ]
    try:
        for call in calls:
            for sent in ("once", "again", "after its session was ended"):
                began = time.monotonic()
                with pytest.raises(StoreError, match=r"isn't known|lock") as caught:
                    call()  # type: ignore[operator]
                assert caught.value.transient, sent
                assert time.monotonic() - began < 3
                # Ends the wait of whoever still waits: the row is visible on the primary from now on.
                primary.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
        assert primary.sql("SELECT status FROM leaselib.runs WHERE job = 'finish'") == [("success",)]
    finally:
        replica.thaw()
    until(lambda: primary.sql("SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"), "it to stream again")
    assert store.finish("finish", slot, "t", "success")
    assert store.release("release", slot, "t")
    answer = store.claim("claim", slot, "t", "r")
    assert (answer.outcome, answer.run.attempt) == ("won", 1)  # type: ignore[union-attr]
    store.close()


@pytest.mark.parametrize("messages", ["notice", "error"])
def test_a_wait_that_somebody_cancels_is_no_success(lasting: Pair, messages: str) -> None:
    """pg_cancel_backend during the wait for the standby: the server reports success with a warning; we don't.

    Also where the role's sessions aren't sent warnings."""
    primary, replica = lasting
    make_synchronous(primary)
    primary.sql(f"ALTER ROLE postgres SET client_min_messages = {messages}")
    store = PostgresStore(primary.url(namespace=messages))
    slot: datetime = store.now().replace(microsecond=0)
    assert store.claim("job", slot, "t", "r").outcome == "won"
    replica.freeze()
    result: list[object] = []

    def beat() -> None:
        try:
            result.append(store.heartbeat("job", slot, "t", 30, timeout=20))
        except StoreError as error:
            result.append(error)

    thread = threading.Thread(target=beat)
    thread.start()
    try:
        waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        until(lambda: primary.sql(f"SELECT 1 {waiting}"), "the heartbeat to wait for the standby")
        os.kill(primary.sql(f"SELECT pid {waiting}")[0][0], signal.SIGINT)  # what pg_cancel_backend does
        thread.join(10)
    finally:
        replica.thaw()
    (error,) = result
    assert isinstance(error, StoreError), error
    assert (error.transient, "synchronous standby was cancelled" in str(error)) == (True, True)
    assert store.heartbeat("job", slot, "t", 30)
    store.close()
