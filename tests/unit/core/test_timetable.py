"""When slots are claimed, including after stalls and clock steps."""

import itertools

import pytest

from leaselib._jobs.config.options import job_options
from leaselib.schedules import Every
from tests.support.harness import START_MS, JobSpec, Work, World, lost_response, spec
from tests.support.harness.core_scenarios import MINUTE_MS, SLOT_MS, create_dead_run, without_catch_up


@pytest.mark.slow
def test_same_seed_gives_the_same_history():
    def history(seed: int) -> list[tuple[int, str, str]]:
        world = World(seed)
        world.work = lambda instance, attempt: Work(25_000)
        for name in "abc":
            world.instance(spec(jitter=5), name=name, share=None)
        world.advance(300_000)
        return [(request.sent_ms, request.instance, request.kind) for request in world.requests]

    assert history(1) == history(1) != history(2)


@pytest.mark.parametrize(
    ("every", "options", "max_jitter_ms"),
    [(60, {}, 1_000), (5, {}, 500), (0.1, {}, 10), (60, {"jitter": 2.5}, 2_500), (60, {"jitter": 3_600}, 45_000)],
)
@pytest.mark.parametrize("share", [0.0, 1.0])
def test_claim_is_delayed_by_jitter(every, options, max_jitter_ms, share):
    """The default is at most a second or a tenth of the interval. No jitter exceeds three quarters of it."""
    world = World()
    job = JobSpec("job", Every(every), job_options({"catch_up": 0, "max_late": 3_600, **options}))
    world.instance(job, share=share)
    world.advance(round(every * 1000) + max_jitter_ms)
    assert world.sent("claim")[0].sent_ms - START_MS == round(every * 1000 + max_jitter_ms * share)


def test_slots_follow_the_store_clock():
    world = World()
    world.store_offset_ms = -3_600_000 + 250
    a = world.instance(without_catch_up())
    a.wall_offset_ms = 7_200_000
    world.advance(59_749)
    assert world.sent("claim") == []
    world.advance(1)
    assert [event.slot_ms for event in a.events("start")] == [SLOT_MS - 3_600_000]


@pytest.mark.slow
def test_exhausted_schedule_claims_nothing_more():
    class Once(Every):
        __slots__ = ()

        def next_ms(self, after_ms: int) -> int | None:
            return SLOT_MS if after_ms < SLOT_MS else None

        def latest_ms(self, at_ms: int) -> int | None:
            return SLOT_MS if at_ms >= SLOT_MS else None

    world = World()
    a = world.instance(JobSpec("job", Once(60), job_options({"jitter": 0})))
    world.advance(600_000)
    assert [event.slot_ms for event in a.events("start")] == [SLOT_MS]
    assert len(world.sent("claim")) == 1


def test_claim_lateness_is_recorded_except_for_catch_ups():
    world = World()
    world.advance(40_000)
    a = world.instance(spec(jitter=2), share=0.5)
    world.advance(10_000)
    assert (a.summary("start"), a.coordinator.core.last_claim_late_s) == ([("start", "catch-up")], None)
    world.advance(12_000)
    assert a.coordinator.core.last_claim_late_s == 1


@pytest.mark.parametrize(
    ("late_s", "catch_up", "missed", "started"),
    [
        (61, 300, 1, [(2, "scheduled")]),  # the next slot is due, on time
        (50, 300, 0, [(1, "catch-up")]),
        (50, 0, 1, []),
        (650, 300, 10, [(11, "catch-up")]),
        (650, 0, 11, []),
    ],
)
def test_only_the_latest_slot_is_caught_up_after_a_suspension(
    late_s: int, catch_up: int, missed: int, started: list[tuple[int, str]]
):
    world = World()
    a = world.instance(without_catch_up(max_late=20))
    world.advance(59_000)
    a.coordinator.jobs["job"].options = spec(max_late=20, catch_up=catch_up).options
    a.freeze(1_000 + late_s * 1000)
    world.advance(1_000 + late_s * 1000)
    skips = [(event.reason, event.slot_ms, event.count) for event in a.events("skip")]
    assert skips == ([("missed", SLOT_MS, missed)] if missed else [])
    assert [(e.slot_ms, e.reason) for e in a.events("start")] == [
        (START_MS + n * 60_000, reason) for n, reason in started
    ]
    world.advance(60_000)
    assert a.events("start")[-1].reason == "scheduled"


def test_missed_slot_count_is_capped():
    world = World()
    a = world.instance(without_catch_up(every=1))
    world.advance(500)
    world.store_offset_ms = 10 * 86_400_000
    world.advance(5_000)
    assert [(event.reason, event.count) for event in a.events("skip")] == [("missed", 1_000)]


def test_claim_refused_as_early_is_repeated_when_due():
    world = World()
    a = world.instance(without_catch_up())
    world.advance(59_000)
    world.store_offset_ms = -4_000
    world.advance(1_000)
    assert (len(world.sent("claim")), a.events()) == (1, [])
    world.advance(4_000)
    assert [event.slot_ms for event in a.events("start")] == [SLOT_MS]


@pytest.mark.parametrize("won_before", [False, True])
def test_jobs_keep_running_when_the_store_clock_is_set_back(won_before: bool):
    world = World()
    a = world.instance(without_catch_up())
    if won_before:
        world.inject(lost_response(2_000), "claim", times=1)
        world.advance(61_000)
    else:
        world.advance(59_000)
    world.store_offset_ms = -3_602_000
    world.advance(START_MS + 182_500 - world.now_ms)
    slots = [event.slot_ms - START_MS for event in a.events("start")]
    assert slots == [60_000 if won_before else 60_000 - 3_600_000, 120_000 - 3_600_000, 180_000 - 3_600_000]


def test_clock_set_back_starts_no_slot_twice():
    world = World()
    a = world.instance(without_catch_up(every=10))
    world.advance(60_000)
    world.store_offset_ms = -35_000
    world.advance(60_000)
    slots = [event.slot_ms for event in a.events("start")]
    assert slots == sorted(set(slots))
    assert len(slots) >= 8


def test_wall_clock_step_is_detected_within_a_second():
    world = World()
    a = world.instance(without_catch_up(every=3_600))
    world.advance(10_500)
    ping_count = len(world.sent("ping"))
    a.wall_offset_ms = 5_000
    world.advance(1_000)
    assert len(world.sent("ping")) == ping_count + 1


@pytest.mark.slow
@pytest.mark.parametrize(("lease", "heartbeat"), [(30, 5), (600, 5), (30, 14), (600, 200)])
def test_idle_instance_contacts_the_store_twice_per_lease(lease, heartbeat):
    world = World()
    long = without_catch_up("other", every=86_400, lease=1_200, heartbeat=500)
    world.instance(without_catch_up(every=86_400, lease=lease, heartbeat=heartbeat), long, share=1.0)
    world.advance(3_600_000)
    gaps = [later.sent_ms - earlier.sent_ms for earlier, later in itertools.pairwise(world.requests)]
    assert max(gaps) <= lease * 500 + 1_000


def test_removed_jobs_do_not_accumulate_in_the_timetable():
    world = World()
    a = world.instance(spec(catch_up=0))
    for number in range(200):
        a.add(spec(f"job{number}", every=86_400, catch_up=0))
        world.advance(1)
        a.remove(f"job{number}")
    assert len(a.coordinator.core.timetable) <= 2
    world.advance(60_000)
    assert [event.job for event in a.events("success")] == ["job"]


def test_rescheduled_event_names_the_operator_and_both_schedules():
    world = World()
    a = world.instance(spec())
    world.advance(1_000)
    world.store.reschedule("job", "every 2 h", actor="ann")
    a.decide(lambda now_ms: a.coordinator.refresh_job("job"))
    world.advance(10)
    (event,) = a.events("rescheduled")
    assert event.job == "job"
    for fact in ("ann", Every(hours=2).describe(), Every(60).describe()):
        assert fact in event.error


def test_catch_up_after_a_suspension_is_delayed_by_jitter():
    world = World()
    a = world.instance(spec(every=600, jitter=2))
    world.advance(5_000)
    a.freeze(1_300_000)
    world.advance(1_305_000)
    assert world.sent("claim")[-1].sent_ms == a.frozen_until_ms + 1_000


@pytest.mark.parametrize("replaces_dead_run", [False, True])
def test_catch_up_at_the_start_is_delayed_by_jitter(replaces_dead_run):
    world = World()
    if replaces_dead_run:
        create_dead_run(world)
    world.advance(70_000)
    jitter_end_ms = world.now_ms + 1_000  # The instance draws half of the jitter.
    a = world.instance(spec(jitter=2))
    world.advance(2_000)
    starts = [(at_ms, event.slot_ms) for at_ms, event in a.emitted if event.name == "start"]
    assert starts == [(jitter_end_ms, SLOT_MS)]


def test_jitter_that_begins_late_takes_at_most_half_the_time_until_the_next_slot():
    world = World()
    job = without_catch_up(jitter=30, max_late=3_600)
    a = world.instance(job, share=1.0)
    world.advance(80_000)
    a.remove()
    a.add(job)
    world.advance(39_000)
    starts = [(at_ms, event.slot_ms) for at_ms, event in a.emitted if event.name == "start"]
    assert starts == [(SLOT_MS + 40_000, SLOT_MS)]


def test_slot_after_one_that_the_instance_gave_up_is_delayed_by_jitter():
    world = World()
    a = world.instance(without_catch_up(jitter=2, max_late=5))
    world.advance(59_000)
    world.cut("claim")
    world.advance(10_000)
    world.restore()
    world.advance(53_000)
    assert a.summary("skip") == [("skip", "missed")]
    jitter_end_ms = SLOT_MS + MINUTE_MS + 1_000  # The instance draws half of the jitter.
    assert [at_ms for at_ms, event in a.emitted if event.name == "start"] == [jitter_end_ms]


def test_slot_that_runs_long_after_a_freeze_is_a_catch_up():
    world = World()
    a = world.instance(spec(max_late=5))
    world.advance(1_000)
    a.freeze(140_000)
    world.advance(141_000)
    assert [(event.slot_ms - START_MS, event.reason) for event in a.events("start")[1:]] == [(120_000, "catch-up")]


@pytest.mark.slow
def test_stored_job_does_not_keep_other_jobs_from_replanning_after_the_clock_is_set_back():
    world = World()
    a = world.instance()
    a.add_handler()
    world.store.put_job("stored", "send", Every(2))
    world.advance(10_000)
    assert list(a.coordinator.jobs) == ["stored"]
    a.add(without_catch_up(every=600))
    world.advance(1_000)
    world.store_offset_ms = a.wall_offset_ms = -3_600_000
    world.advance(600_000)
    assert [event.slot_ms for event in a.events("start") if event.job == "job"] == [START_MS - 3_000_000]
