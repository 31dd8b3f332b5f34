"""A real scheduler takes over every abandoned run in time, however little it knew about that run.

Each test plays the other instance by claiming directly and then sending no heartbeats. Until the takeover, it does not
read the run, because a read could make the store index a run that it would otherwise miss.
"""

import queue
from contextlib import closing
from datetime import timedelta

import pytest

from leaselib import At, Every, Scheduler, open_store
from leaselib._util.clock import SYSTEM
from tests.support.plugins.deadlines import deadline
from tests.support.stores.claims import due, win
from tests.support.stores.dict_store import DictStore
from tests.support.stores.store_registry import each_store
from tests.support.waiting import until

JOB = "job"
LEASE_S = 0.5
HEARTBEAT_S = 0.2
SCHEDULING_SLACK_S = 1
NEVER = Every(days=100_000)


@pytest.fixture
def store(sut, store_name, tmp_path):
    """The store under test with a running clock. The shared fixture freezes the clock of the local stores."""
    local_urls = {"memory": "memory://", "sqlite": f"sqlite:///{tmp_path}/takeover.db"}
    if store_name in local_urls:
        with closing(open_store(local_urls[store_name])) as local_store:
            yield local_store
    elif store_name == "custom":
        yield DictStore("default", SYSTEM)
    else:
        yield sut.store


class Backup:
    """A running scheduler that records its events."""

    def __init__(self, scheduler):
        self.scheduler = scheduler
        self.successes = queue.SimpleQueue()
        self.skips = queue.SimpleQueue()
        scheduler.on("success", self.successes.put)
        scheduler.on("skip", self.skips.put)

    def register(self, schedule, **options):
        self.scheduler.add(lambda ctx: ctx.resume, schedule, name=JOB, **options)

    def run_once(self):
        """Complete a run, so that start-up recovery is over and cannot be what finds the next one."""
        assert self.scheduler.run_now(JOB) == "won"
        slot = self.successes.get(timeout=10).slot
        until(lambda: self.scheduler.store.now() > slot, "a later slot")

    def assert_takes_over(self, abandoned):
        event = self.successes.get(timeout=10)
        assert (event.slot, event.attempt) == (abandoned.slot, abandoned.attempt + 1)
        run = self.scheduler.store.get(JOB, abandoned.slot)
        assert (run.status, run.runner) == ("success", "backup")
        delay = run.started_at - run.attempts[-2].ended_at
        assert delay >= timedelta(0)
        with deadline():
            assert delay <= timedelta(seconds=2 * HEARTBEAT_S + SCHEDULING_SLACK_S)
        return run


@pytest.fixture
def backup(store):
    with Scheduler(store, runner="backup", lease=10, heartbeat=HEARTBEAT_S, jitter=0) as scheduler:
        yield Backup(scheduler)


@pytest.mark.parametrize(("reason", "overlap"), [("scheduled", "skip"), ("catch-up", "allow"), ("manual", "skip")])
@each_store("memory", others=pytest.mark.slow)
def test_run_that_the_backup_never_claimed_is_taken_over(store, backup, reason, overlap):
    backup.register(NEVER, overlap=overlap)
    backup.run_once()
    abandoned = win(store, store.now(), lease=LEASE_S, reason=reason, overlap=overlap)
    assert backup.assert_takes_over(abandoned).reason == "takeover"


@pytest.mark.slow
@each_store("memory", others=pytest.mark.slow)
def test_slot_that_the_backup_skipped_as_an_overlap_is_taken_over(store, backup):
    previous = win(store, due(store), lease=60)
    slot = due(store, 2)
    backup.register(Every(seconds=slot.timestamp()))  # Intervals count from 1970, so the next slot is decades away.
    skip = backup.skips.get(timeout=10)
    assert (skip.slot, skip.reason) == (slot, "overlap")

    assert store.finish(JOB, previous.slot, previous.token, "success")
    backup.assert_takes_over(win(store, slot, lease=LEASE_S))


def test_released_run_resumes_from_its_checkpoint(store, backup):
    backup.register(NEVER)
    backup.run_once()
    released = win(store, store.now(), lease=60)
    assert store.release(JOB, released.slot, released.token, '{"page": 7}')
    run = backup.assert_takes_over(released)
    assert (run.reason, run.result) == ("hand-over", {"page": 7})


def test_later_attempt_that_began_before_the_backup_had_the_job_is_taken_over(store, backup):
    first = win(store, store.now())
    assert store.release(JOB, first.slot, first.token)
    second = win(store, first.slot, lease=LEASE_S, takeover_of=1)
    backup.register(NEVER)
    backup.assert_takes_over(second)


@each_store("sqlite", others=pytest.mark.slow)
def test_stored_job_runs_once_and_is_taken_over_with_its_original_arguments(store):
    calls = queue.SimpleQueue()

    def send(ctx, user):
        calls.put((ctx.runner, ctx.attempt, user))
        if ctx.attempt == 1:
            ctx.sleep(60)

    first, second = (Scheduler(store, runner=name, heartbeat=HEARTBEAT_S, jitter=0) for name in ("first", "second"))
    for scheduler in (first, second):
        scheduler.handler("send")(send)
    schedule = At(store.now() - timedelta(days=1))
    with first:
        store.put_job(JOB, "send", schedule, kwargs={"user": 1})
        assert calls.get(timeout=10) == ("first", 1, 1)
        store.put_job(JOB, "send", schedule, kwargs={"user": 2})
    with second:
        assert calls.get(timeout=10) == ("second", 2, 1)
        until(lambda: store.runs(JOB)[0].status == "success", "the run to succeed")
    assert len(store.runs(JOB)) == 1
