"""Replicas: `wait_replicas`, failovers that lose a claim, and a real sentinel that moves the jobs to another server."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import timedelta

import pytest

from leaselib.errors import StoreError
from leaselib.stores.redis import RedisStore
from tests.support.claims import assert_transient, claim, due, tokens, win
from tests.support.ports import free_port
from tests.support.proxy import Proxy
from tests.support.redis_servers import LABELS, RedisServer, in_sync, knows_replica, program, replica_of, sentinel
from tests.support.waiting import until

pytestmark = pytest.mark.system


@pytest.fixture(params=LABELS)
def primary(request: pytest.FixtureRequest) -> Iterator[RedisServer]:
    """A server of each program, for one test."""
    with RedisServer(program=program(request.param)) as it:
        yield it


class Link:
    """A replica that follows its primary through a proxy: its lag is the test's."""

    def __init__(self, primary: RedisServer) -> None:
        self.proxy = Proxy(("127.0.0.1", primary.port))
        self.replica = replica_of(primary, port=self.proxy.port)

    def __enter__(self) -> Link:
        return self

    def __exit__(self, *_: object) -> None:
        self.proxy.close()
        self.replica.close()

    def cut(self) -> None:
        """Nothing of what the primary writes arrives any more; nobody notices yet."""
        self.proxy.answers.hold()

    def mend(self) -> None:
        """What was held arrives."""
        self.proxy.answers.go_on()


@pytest.fixture
def link(primary: RedisServer) -> Iterator[Link]:
    """The primary's replica behind a proxy."""
    with Link(primary) as it:
        yield it


def test_with_a_replica_every_win_and_finish_is_on_it(primary: RedisServer, link: Link) -> None:
    """In one round trip: the replica has the run as soon as the caller knows of it."""
    waiting = RedisStore(primary.url(), wait_replicas=1, wait_timeout=5)
    on_replica = RedisStore(link.replica.url())
    for number in range(20):
        slot = due(waiting) + timedelta(milliseconds=number)
        run = win(waiting, slot)
        assert on_replica.get("job", slot) == run
        assert waiting.finish("job", slot, run.token, "success")
        ended = on_replica.get("job", slot)
        assert ended is not None
        assert ended.status == "success"
    waiting.close()
    on_replica.close()


def test_without_a_replica_no_win_is_acted_on(primary: RedisServer) -> None:
    """Its fate is unknown: the same claim, sent again once a replica is there, is won, as the same attempt."""
    waiting = RedisStore(primary.url(), wait_replicas=1, wait_timeout=0.1)
    slot = due(waiting)
    with pytest.raises(StoreError, match="0 instead of 1 replicas") as caught:
        claim(waiting, slot, token="mine", max_attempts=1)
    assert caught.value.transient, caught.value
    assert (caught.value.unreplicated, caught.value.job) == (True, None)
    with replica_of(primary):
        answer = claim(waiting, slot, token="mine", max_attempts=1)
        assert (answer.outcome, answer.run and answer.run.attempt) == ("won", 1)
    waiting.close()


def test_refusals_wait_for_no_replica(primary: RedisServer) -> None:
    """Only what was written has to be on replicas: without one, refusals of each kind come at once."""
    plain, waiting = RedisStore(primary.url()), RedisStore(primary.url(), wait_replicas=1, wait_timeout=5)
    slot = due(plain)
    run = win(plain, slot)
    assert plain.finish("ended", slot, win(plain, slot, "ended").token, "success")
    began = time.monotonic()
    assert claim(waiting, slot).outcome == "running"
    assert claim(waiting, slot + timedelta(milliseconds=1)).outcome == "overlap"
    assert claim(waiting, slot, "ended").outcome == "finished"
    assert not waiting.finish("job", slot, "another token", "success")
    assert not waiting.release("job", slot, "another token")
    assert waiting.heartbeat("job", slot, run.token, 30)
    assert time.monotonic() - began < 4
    plain.close()
    waiting.close()


@pytest.mark.long
def test_a_cut_off_replica_stops_wins_and_finishes_until_it_is_back(primary: RedisServer, link: Link) -> None:
    """Also the same finish and the same claim sent again, on another connection: nothing is taken for replicated."""
    waiting = RedisStore(primary.url(), wait_replicas=1, wait_timeout=0.15)
    patient = RedisStore(primary.url(), wait_replicas=1, wait_timeout=5)
    slot = due(waiting)
    run, ending = win(patient, slot), win(patient, slot, "ending")
    link.cut()
    for _ in range(3):
        with pytest.raises(StoreError, match="0 instead of 1 replicas") as caught:
            waiting.finish("ending", slot, ending.token, "success")
        assert caught.value.transient, caught.value
        with pytest.raises(StoreError, match="0 instead of 1 replicas"):
            claim(waiting, slot, token=run.token)  # "won again" is a write too
        waiting.close()
        with pytest.raises(StoreError, match="0 instead of 1 replicas"):
            claim(waiting, slot, "other" + next(tokens))
        assert waiting.heartbeat("job", slot, run.token, 30), "heartbeats wait for nobody"
    link.mend()

    def finished() -> bool:
        try:
            return waiting.finish("ending", slot, ending.token, "success")
        except StoreError:
            return False

    until(finished, "the replica to catch up")
    assert win(patient, slot, "later").attempt == 1
    waiting.close()
    patient.close()


def test_a_ping_that_writes_waits_for_replicas(primary: RedisServer, link: Link) -> None:
    """What is answered then tells that the trouble is over. Refused claims are answered all the while."""
    plain, waiting = RedisStore(primary.url()), RedisStore(primary.url(), wait_replicas=1, wait_timeout=0.15)
    slot = due(waiting)
    run = win(plain, slot)

    def answers() -> bool:
        with contextlib.suppress(StoreError):
            return bool(waiting.probe())
        return False

    assert answers()
    link.cut()
    ended = win(plain, slot, "ended")
    with pytest.raises(StoreError, match="0 instead of 1 replicas"):
        waiting.finish("ended", slot, ended.token, "success")
    for _ in range(2):
        with pytest.raises(StoreError, match="0 instead of 1 replicas") as caught:
            waiting.probe()
        assert (caught.value.transient, caught.value.unreplicated) == (True, True)
        assert claim(waiting, slot).outcome == "running"
    assert waiting.heartbeat("job", slot, run.token, 30)
    assert waiting.runs("job")
    assert waiting.unfinished(["job"])
    assert waiting.ping(), "which writes nothing"
    link.mend()
    until(answers, "the replica to catch up")
    plain.close()
    waiting.close()


@pytest.mark.long
def test_wait_timeouts_stay_within_the_time_out_of_the_call(primary: RedisServer) -> None:
    """A long wait_timeout is cut to what the call has, and the error says how long it was."""
    waiting = RedisStore(primary.url(), wait_replicas=1, wait_timeout=60)
    slot = due(waiting)
    started = time.monotonic()
    with pytest.raises(StoreError, match=r"0 instead of 1 replicas had it after [23](\.\d+)? s"):
        claim(waiting, slot, timeout=5)
    assert time.monotonic() - started < 5
    waiting.close()


def test_what_a_replica_would_refuse_is_an_unknown_outcome(primary: RedisServer, link: Link) -> None:
    """A replica that lags behind knows nothing of the latest runs: no refusal of its is believed, of any operation.

    An address may lead to one (a virtual IP, a DNS name, an old connection), and a good finish would else be lost.
    """
    with closing(RedisStore(primary.url())) as store, closing(RedisStore(link.replica.url())) as behind:
        slot = due(store)
        known, ended = win(store, slot, "known"), win(store, slot, "ended")
        assert store.finish("ended", slot, ended.token, "success")
        freed = win(store, slot, "freed")
        assert store.release("freed", slot, freed.token)
        until(lambda: behind.runs("freed") and behind.runs("freed")[0].released, "the replica to know of these")
        link.cut()
        lost = win(store, slot, "lost")
        refused: list[Callable[[], object]] = [
            lambda: behind.heartbeat("lost", slot, lost.token, 30),
            lambda: behind.finish("lost", slot, lost.token, "success"),
            lambda: behind.release("lost", slot, lost.token),
            lambda: claim(behind, slot, "lost", takeover_of=1),
            lambda: claim(behind, slot, "known"),
            lambda: claim(behind, slot + timedelta(milliseconds=1), "known"),
            lambda: claim(behind, slot, "ended"),
            lambda: claim(behind, slot - timedelta(days=1), "ended"),
            lambda: claim(behind, slot + timedelta(days=1), "ended"),
            lambda: claim(behind, slot - timedelta(milliseconds=1), "ended"),
            lambda: claim(behind, slot, "freed", token=freed.token),
            lambda: behind.heartbeat("known", slot, "another token", 30),
            lambda: behind.finish("known", slot, "another token", "success"),
            lambda: behind.finish("ended", slot, ended.token, "failed"),
            lambda: behind.release("known", slot, "another token"),
            lambda: behind.release("freed", slot, freed.token),
            lambda: behind.purge("lost"),
            lambda: behind.purge("known"),
        ]
        for number, call in enumerate(refused):
            with pytest.raises(StoreError, match="read only replica") as caught:
                call()
            assert caught.value.transient, caught.value
            assert caught.value.job is None, number
        assert behind.get("known", slot) == known, "what only reads may be asked of a replica"


def test_a_refusal_is_not_sent_to_replicas(primary: RedisServer) -> None:
    """That it could not have come from a replica costs nothing."""
    store, admin = RedisStore(primary.url()), primary.client()
    with replica_of(primary):
        slot = due(store)
        win(store, slot)
        assert claim(store, slot).outcome == "running"  # the first that is told of a run has others look after it
        admin.config_set("repl-ping-replica-period", "3600")

        def quiet() -> bool:
            before = offset()
            threading.Event().wait(0.05)
            return offset() == before

        def offset() -> int:
            return int(admin.info("replication")["master_repl_offset"])

        until(quiet, "the replication stream to rest")
        before = offset()
        for _ in range(20):
            assert claim(store, slot).outcome == "running"
            assert not store.heartbeat("job", slot, "another token", 30)
            assert not store.finish("job", slot, "another token", "success")
            assert not store.release("job", slot, "another token")
            assert store.purge("job") == 0
        # Redis 6.2 sends an empty transaction, of 29 bytes.
        most = 29 * 100 if primary.program.version.startswith("6.") else 0
        assert offset() - before <= most
    store.close()


def fail_over(primary: RedisServer, watch: RedisServer, how: str) -> None:
    """The sentinel has another primary; the old one is there as well, with its data, and takes writes for 10 s yet."""
    before = watch.client().sentinel_get_master_addr_by_name("jobs")
    if how == "planned":
        watch.client().execute_command("SENTINEL", "FAILOVER", "jobs")
    elif how == "frozen":
        primary.freeze()
    else:
        primary.kill()
    until(lambda: watch.client().sentinel_get_master_addr_by_name("jobs") != before, "the failover", 40)
    if how == "killed":
        primary.start()
    primary.thaw()
    assert primary.client().info("replication")["role"] == "master"


@pytest.mark.parametrize("how", ["planned", "frozen", pytest.param("killed", marks=pytest.mark.long)])
def test_an_instance_that_was_idle_over_a_failover_claims_from_the_new_primary(how: str) -> None:
    """Without an error. The old one would let it win what others win from the new one."""
    with (
        RedisServer({"appendonly": "yes"}) as primary, replica_of(primary) as replica, sentinel(primary) as watch,
        closing(RedisStore(f"redis+sentinel://127.0.0.1:{watch.port}/jobs")) as store,
    ):  # fmt: skip
        knows_replica(watch)
        slot = due(store)
        run = win(store, slot)
        in_sync(primary, replica)
        fail_over(primary, watch, how)
        assert win(store, slot, "other") == RedisStore(replica.url()).get("other", slot)
        assert store.heartbeat("job", slot, run.token, 30)


@pytest.mark.long
@pytest.mark.parametrize("wait_replicas", [0, 1])
def test_an_instance_cut_off_together_with_the_old_primary_leaves_it_as_soon_as_it_can(wait_replicas: int) -> None:
    """No win there counts: the server refuses it (`min-replicas-to-write`), or WAIT tells that no replica has it."""
    with (
        RedisServer() as primary, replica_of(primary) as replica, sentinel(primary) as watch,
        Proxy(("127.0.0.1", watch.port)) as way,
        closing(RedisStore(f"redis+sentinel://127.0.0.1:{way.port}/jobs", wait_replicas=wait_replicas)) as store,
    ):  # fmt: skip
        knows_replica(watch)
        primary.client().config_set("min-replicas-to-write", 1 - wait_replicas)
        slot = due(store)
        win(store, slot)
        way.refuse()
        fail_over(primary, watch, "frozen")
        assert_transient(lambda: claim(store, slot, "other", token="mine"), "0 instead of 1|NOREPLICAS")
        assert_transient(lambda: claim(store, slot, "other", token="mine"), "Connection")
        way.refuse(False)
        with contextlib.suppress(StoreError):  # the new primary has no replica yet
            claim(store, slot, "other", token="mine")
        assert RedisStore(replica.url()).get("other", slot)


def test_a_replica_that_sentinels_take_for_the_primary_is_not_believed(primary: RedisServer) -> None:
    """Also not by whoever only reads: its data may be old."""
    with sentinel(primary, down_after_ms=60_000) as watch, RedisServer(program=primary.program) as successor:
        url = f"redis+sentinel://127.0.0.1:{watch.port}/jobs"
        with closing(RedisStore(url)) as store:
            assert store.jobs() == []
        primary.client().replicaof("127.0.0.1", successor.port)
        with closing(RedisStore(url)) as store:
            assert_transient(store.jobs, "is a replica")
        primary.client().replicaof("NO", "ONE")


def test_sentinels_that_do_not_know_the_name_or_are_away_are_transient(primary: RedisServer) -> None:
    """They may be told about it yet."""
    with sentinel(primary) as watch:
        nobody = f"127.0.0.1:{free_port()},127.0.0.1:{free_port()}"
        for place in (f"127.0.0.1:{watch.port}/other", f"{nobody}/jobs"):
            store = RedisStore(f"redis+sentinel://{place}")
            with pytest.raises(StoreError, match="can't be used for now") as caught:
                store.ping(timeout=1)
            assert caught.value.transient, caught.value
            store.close()


@pytest.mark.long
def test_a_frozen_sentinel_leaves_time_for_the_next_one(primary: RedisServer) -> None:
    """Each gets a share of the call's time, and the one that answered is asked first from then on.

    The frozen one would take a third of that time.
    """
    with sentinel(primary) as frozen, sentinel(primary) as watch:
        frozen.freeze()
        store = RedisStore(f"redis+sentinel://127.0.0.1:{frozen.port},127.0.0.1:{watch.port}/jobs")
        assert store.ping(timeout=6)
        store.close()
        began = time.monotonic()
        assert store.ping(timeout=30)
        assert time.monotonic() - began < 5
        store.close()
