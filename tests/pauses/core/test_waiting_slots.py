"""A pause first settles the slots that were waiting, so that it hides none of them."""

import pytest

from leaselib import Every, Schedule
from leaselib._engine.runtime.housekeeping.overdue import find_overdue
from leaselib._monitoring.reports.gaps import CONTEXT_RUNS, find_gaps
from leaselib._util.clock import from_ms, to_ms
from tests.support.harness import START_MS, Delivery, Work, World, spec
from tests.support.harness.core_scenarios import MINUTE_MS, locked
from tests.support.records.stored_runs import state_of


class EveryMinute(Schedule):
    """A custom schedule, whose slots only instances can compute."""

    next_ms, latest_ms, count_ms = Every(60).next_ms, Every(60).latest_ms, Every(60).count_ms

    def describe(self):
        return "EveryMinute()"


class Program:
    """An application whose job is due every minute, and which has one worker."""

    def __init__(self, kind, **options):
        self.world = World()
        self.store = self.world.store
        self._jobs = [spec(**options)._replace(schedule=EveryMinute() if kind == "custom" else Every(60))]
        self.advance_to(0.5)
        if kind == "stored":
            self._jobs = []
            self.store.put_job("job", "send", Every(60), **options)
        self.start()
        self.advance_to(1.5)

    def start(self):
        self.instance = self.world.instance(*self._jobs, name=f"i{len(self.world.instances)}", workers=1)
        self.instance.add_handler()
        self.world.advance(2_000)

    def advance_to(self, minute):
        self.world.advance(START_MS + round(minute * MINUTE_MS) - self.world.store_ms)

    def pause(self, start, end, target="job"):
        self.advance_to(start)
        self.store.pause(target)
        self.advance_to(end)
        self.store.resume(target)

    def lost(self):
        entries = state_of(self.store, "job").facts.missing_ranges
        return [minute for lost in entries for minute in range(minute_of(lost.first_ms), minute_of(lost.last_ms) + 1)]

    def gaps(self, limit=100):
        gaps = find_gaps(state_of(self.store, "job"), self.store.runs("job", limit), self.world.store_ms)
        return [(minute_of(to_ms(gap.first)), minute_of(to_ms(gap.last)), gap.kind) for gap in reversed(gaps)]


def minute_of(slot_ms):
    return (slot_ms - START_MS) // MINUTE_MS


every_kind = pytest.mark.parametrize("kind", ["code", "stored", "custom"])
built_in = pytest.mark.parametrize("kind", ["code", "stored"])
every_target = pytest.mark.parametrize("target", ["job", None], ids=["by name", "all jobs"])


@pytest.mark.slow
@every_kind
@every_target
def test_backlog_is_lost_if_a_worker_becomes_free_just_after_the_pause(kind, target, caplog):
    program = Program(kind, max_late=600)
    program.world.work = lambda _, attempt: Work(4 * MINUTE_MS + 1 if attempt.job.name == "long" else 0)
    program.instance.add(spec("long", every=3_600, catch_up=3_600))
    program.pause(5.5, 7.5, target)
    program.advance_to(9.5)
    assert program.lost() == [2, 3, 4, 5] + ([] if target else [6])  # After a pause of all jobs, 7 is caught up.
    assert "now listed as lost" in caplog.text or (kind, target) == ("custom", None)  # Only an instance lists those.


@pytest.mark.slow
@every_kind
@every_target
@pytest.mark.parametrize("seconds", [1, 5, 9])
def test_pause_lists_a_slot_whose_jitter_has_passed(kind, target, seconds):
    program = Program(kind)
    program.instance.kill()
    program.pause(2 + seconds / 60, 3.5, target)
    program.start()
    assert program.lost() == [2]


@pytest.mark.slow
@pytest.mark.parametrize("selection", [{"job": "job"}, {"handler": "send"}], ids=["by name", "handler"])
@pytest.mark.parametrize(("seconds", "is_lost"), [(5, False), (9, True)])
def test_pause_knows_the_jitter_that_a_stored_job_inherits(selection, seconds, is_lost):
    world = World()
    instance = world.instance()
    instance.add_handler(jitter=7)
    world.advance(30_000)
    world.store.put_job("job", "send", Every(60))
    world.advance(20_000)
    instance.freeze(60_000)
    world.advance(10_000 + seconds * 1_000)
    world.store.pause(**selection)
    world.advance(60_000)
    world.store.resume(**selection)
    world.advance(10_000)
    assert ("lost" in world.metadata()) == is_lost


@every_kind
def test_pause_covers_a_slot_within_its_jitter(kind, caplog):
    program = Program(kind)
    program.instance.kill()
    program.pause(2.005, 3.5)
    program.start()
    assert (program.lost(), caplog.messages) == ([], [])


@pytest.mark.slow
@every_kind
@every_target
def test_slots_between_two_pauses_in_one_downtime_are_lost(kind, target):
    program = Program(kind)
    program.instance.kill()
    program.pause(3.5, 5.5, target)
    program.pause(8.5, 9.5, target)
    program.advance_to(11.5)
    program.start()
    in_doubt = [4, 5] if kind == "custom" else []
    assert program.lost() == ([2, 3, *in_doubt, 6, 7, 8, 10] if target else [*range(2, 11)])


@pytest.mark.slow
def test_backlog_behind_a_run_is_lost_if_only_the_handler_allows_overlaps():
    program = Program("stored", max_late=600)
    program.instance.add_handler(overlap="allow")
    program.world.work = lambda _, attempt: Work(60 * MINUTE_MS)
    program.pause(5.5, 6.5)
    assert program.lost() == [3, 4, 5]


def test_second_pause_invents_no_slot_of_a_custom_schedule():
    program = Program("custom")
    program.instance.kill()
    program.pause(2.5, 2.6)
    assert program.store.dismiss("job") == 1
    program.pause(2.7, 2.8)
    assert program.lost() == []


@built_in
def test_another_programs_housekeeping_leaves_the_slots_before_a_pause(kind):
    program = Program(kind)
    program.instance.kill()
    program.pause(5.5, 6.5)
    program.advance_to(9.5)
    list(find_overdue(program.store, lambda: True))
    program.start()
    assert program.lost() == [2, 3, 4, 5, 7, 8]


@pytest.mark.slow
@built_in
def test_history_shows_every_slot(kind):
    program = Program(kind)
    program.world.work = lambda _, attempt: Work(150_000 if minute_of(attempt.record.slot_ms) == 2 else 0)
    program.pause(5.5, 7.5)
    program.advance_to(8.5)
    program.instance.kill()
    program.advance_to(12.5)
    assert program.gaps() == [(3, 4, "overlap"), (6, 7, "skipped")]  # The others may still run.
    program.start()
    program.store.dismiss("job", from_ms(START_MS + 9 * MINUTE_MS))
    program.store.pause("job")
    program.advance_to(14.5)
    expected = [(3, 4, "overlap"), (6, 7, "skipped"), (9, 9, "skipped"), (10, 11, "lost"), (13, 14, "skipped")]
    assert program.gaps() == expected


@pytest.mark.slow
@built_in
@pytest.mark.parametrize(
    "failing",
    [
        {3},
        set(range(2, 60, 2)),
        set(range(3, 70)),
    ],
    ids=["one", "many", "all"],
)
def test_deleted_runs_are_no_gap(kind, failing):
    program = Program(kind, history_size=30)
    program.world.work = lambda _, one: Work(error="Error") if minute_of(one.record.slot_ms) in failing else Work()

    def other_gaps(*limit):
        """Failed slots stay listed after their runs have been deleted."""
        return [gap for gap in program.gaps(*limit) if gap[2] != "failed" or set(range(gap[0], gap[1] + 1)) - failing]

    for minute in range(2, 75):
        program.advance_to(minute + 0.5)
        assert other_gaps() == []
    program.pause(75.5, 76.5)
    program.advance_to(77.5)
    assert other_gaps(2 + CONTEXT_RUNS) == [(76, 76, "skipped")]


def test_slot_whose_claim_has_won_before_a_pause_runs_although_the_response_was_lost():
    program = Program("code")
    world = program.world
    world.inject(Delivery(error=locked(), executed=True, affects=lambda sent: sent.kind == "claim"), "claim", times=1)
    program.advance_to(2.005)
    program.store.pause("job")
    program.instance.decide(lambda _: program.instance.coordinator.refresh_job("job"))
    program.advance_to(2.9)
    run = world.run(START_MS + 2 * MINUTE_MS)
    assert (run.status, run.attempt) == ("success", 1)
