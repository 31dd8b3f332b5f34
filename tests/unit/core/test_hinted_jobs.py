"""A hint costs one worker's work, and a worker that cannot start the job costs only time."""

from collections import Counter

import pytest

from leaselib import At
from leaselib._engine.core import InstanceSettings, Timing, WorkerCapacity
from leaselib._engine.core.stored_poll.hinted_jobs import MAX_WAITING_HINTS, REFRESH_MS
from leaselib._jobs.one_offs import generated_names
from leaselib._leases.formats.hints import Hint
from leaselib._util.clock import from_ms
from tests.support.harness import World


class Site:
    """Dedicated workers that all get each hint."""

    def __init__(self, count, poll_ms=1_000, **handler_options):
        self.world = World()
        self.enqueued_ms = {}
        timing, names = Timing(stored_poll_interval_ms=poll_ms), [f"worker{number}" for number in range(count)]
        self.workers = [
            self.world.instance(name=name, workers=InstanceSettings(name, WorkerCapacity(4), timing)) for name in names
        ]
        for worker in self.workers:
            worker.coordinator.core.is_listening = True
            worker.add_handler("send", jitter=None, **handler_options)
        self.listeners = list(self.workers)
        self.world.advance(2_000)
        self.stream(1)  # The first hint makes them read each other's reports.
        self.world.advance(1_000)
        self.enqueued_ms.clear()

    def stream(self, count, gap_ms=50, *, is_named=True):
        world = self.world
        for _ in range(count):
            name = generated_names.build("send", world.now_ms, "0" * 18)
            self.enqueued_ms[name] = world.now_ms
            world.store.put_job(name, "send", At(from_ms(world.store_ms)))
            hint = Hint("send", name if is_named else "", world.store_ms)
            for worker in self.listeners:
                worker.decide(lambda now_ms, one=worker, hint=hint: one.coordinator.hinted_jobs.add([hint], now_ms))
            world.advance(gap_ms)

    def starts(self):
        """Return the worker and the delay of each job, after checking that each has started once."""
        self.world.advance(3_000)
        starts = [
            (event.job, worker.name, at_ms - self.enqueued_ms[event.job])
            for worker in self.workers
            for at_ms, event in worker.emitted
            if event.name == "start" and event.job in self.enqueued_ms
        ]
        assert sorted(job for job, _, _ in starts) == sorted(self.enqueued_ms)
        return [(worker, delay_ms) for _, worker, delay_ms in starts]

    def longest_delay_ms(self):
        return max(delay_ms for _, delay_ms in self.starts())


@pytest.mark.parametrize("is_named", [True, False])
@pytest.mark.parametrize("count", [1, 2, 8])
def test_workers_share_the_jobs_and_rarely_compete_for_one(count, is_named):
    site = Site(count)
    claims_before = len(site.world.sent("claim"))
    site.stream(80, is_named=is_named)
    starts = site.starts()
    assert max(delay_ms for _, delay_ms in starts) < 25
    assert len(Counter(worker for worker, _ in starts)) == count
    assert len(site.world.sent("claim")) - claims_before < 1.25 * 80


@pytest.mark.parametrize(("prefix", "is_loaded"), [("send", True), ("other", False), ("\0\ud800", False)])
def test_only_a_name_that_fits_the_handler_is_loaded_with_the_scan(prefix, is_loaded):
    site, name = Site(1), generated_names.build(prefix, 1, "0" * 18)
    (worker,) = site.workers
    worker.decide(lambda now_ms: worker.coordinator.hinted_jobs.add([Hint("send", name, 0)], now_ms))
    site.world.advance(10)
    assert any(name in sent.body.jobs for sent in site.world.sent("states")) == is_loaded


def test_second_worker_starts_the_jobs_of_a_frozen_one_within_a_moment():
    site = Site(4)
    site.listeners.pop().freeze(60_000)
    site.stream(40, gap_ms=200)
    assert 100 <= site.longest_delay_ms() < 125


def test_poll_starts_the_jobs_of_several_dead_workers_until_their_reports_are_overdue():
    site = Site(6)
    while len(site.listeners) > 1:
        site.listeners.pop().freeze(600_000)
    site.stream(20, gap_ms=300)
    assert 125 < site.longest_delay_ms() < 1_300
    site.stream(45, gap_ms=1_000)
    site.enqueued_ms.clear()
    site.stream(20)
    assert site.longest_delay_ms() < 25


@pytest.mark.parametrize("change", ["stops", "loses its subscription", "is full"])
def test_worker_that_reports_that_it_takes_no_hints_is_left_out(change):
    site = Site(2)
    other = site.listeners.pop()
    core = other.coordinator.core
    if change == "stops":
        other.stop()
    elif change == "is full":
        core.capacity.reserved = core.capacity.size
    else:
        core.is_listening = False
    other.decide(lambda _: core.on_report_changed())
    site.stream(REFRESH_MS // 500 + 1, gap_ms=500)
    site.enqueued_ms.clear()
    site.stream(20)
    assert site.longest_delay_ms() < 25


def test_free_worker_does_not_wait_for_a_rare_poll_when_the_others_have_just_filled_up():
    site = Site(4, poll_ms=60_000, heartbeat=60, lease=300)
    for worker in site.workers[1:]:
        worker.coordinator.core.capacity.reserved = 4
    site.stream(4, gap_ms=2_000)
    assert 125 < site.longest_delay_ms() < 1_025


def test_rare_hints_cause_one_claim_each():
    site = Site(8)
    claims_before = len(site.world.sent("claim"))
    site.stream(5, gap_ms=3 * REFRESH_MS)
    assert site.longest_delay_ms() < 25
    assert len(site.world.sent("claim")) - claims_before < 10


def test_flood_of_foreign_hints_causes_a_limited_number_of_queries():
    site = Site(1)
    (worker,), before = site.workers, len(site.world.sent("find_jobs"))
    hints = [Hint("send", "", slot_ms) for slot_ms in range(10 * MAX_WAITING_HINTS)]
    worker.decide(lambda now_ms: [worker.coordinator.hinted_jobs.add(hints, now_ms) for _ in range(2)])
    site.world.advance(100)
    assert len(site.world.sent("find_jobs")) - before < MAX_WAITING_HINTS + 10


def test_first_hint_after_a_quiet_time_hardly_waits_for_workers_that_have_gone():
    site = Site(6)
    while len(site.listeners) > 1:
        site.listeners.pop().stop()
    site.world.advance(2 * REFRESH_MS)
    site.stream(1)
    assert site.longest_delay_ms() < 125


def test_workers_that_lack_the_handler_are_left_out():
    site = Site(1)
    for number in range(4):
        other = site.world.instance(name=f"other{number}")
        other.coordinator.core.is_listening = True
        other.add_handler("export")
    site.world.advance(REFRESH_MS)
    site.stream(20)
    assert site.longest_delay_ms() < 25


@pytest.mark.parametrize("limits", [{"rate": "100/s"}, {"concurrency": 2, "limited_queue": "mail"}])
def test_worker_with_the_turn_of_a_limited_handler_takes_every_hint(limits):
    site = Site(4, limits=limits)
    site.stream(60, gap_ms=100)
    delays_ms = sorted(delay_ms for _, delay_ms in site.starts())
    assert delays_ms[len(delays_ms) * 9 // 10] < 25
