"""What an instance makes of what people do to its jobs, and of answers that come at odd moments."""

from __future__ import annotations

from leaselib._core import Crew
from leaselib._util.clock import from_ms
from leaselib.stores import _admin
from tests.support.harness import START_MS, Fate, Instance, Trip, Work, World, away, lost_answer, spec

MINUTE_MS = 60_000


def hearing(world: World, name: str = "a", **options: object) -> Instance:
    """An instance that asks every three seconds what people did."""
    return world.instance(spec(catch_up=0, **options), name=name, workers=Crew(4, news_ms=3_000))


def test_a_run_that_was_cancelled_before_its_claim_was_answered_never_starts() -> None:
    """The first answer was lost, and the claim is sent again: the run is this instance's, and nobody's to run."""
    world = World()
    a = hearing(world)
    world.hit(lost_answer(1_000), "claim", times=1)
    world.advance(MINUTE_MS + 500)
    (run,) = world.store.cancel("job", by="ann", why="paid by hand")
    world.advance(5_000)
    assert a.summary("start", "failed") == [("failed", "cancelled")]
    ended = world.store.get("job", run.slot)
    assert (ended.status, ended.error, ended.attempt) == ("failed", "cancelled by ann: paid by hand", 1)
    assert a.core.crew.free == 4


def test_an_instance_that_stops_takes_up_no_request() -> None:
    """It may hear of one with an answer that was under way."""
    world = World()
    a = hearing(world)
    world.work = lambda instance, attempt: Work(20_000)
    world.advance(MINUTE_MS + 500)
    world.fate = lambda trip: Fate(back_ms=300 if any(call.kind == "board" for call in trip.calls) else 0)
    slot_ms = world.now_ms
    _admin._tell(world.store, "job", _admin._act("run", "ann", "", slot_ms=slot_ms), 1)
    while not any(call.kind == "board" and call.sent_ms >= slot_ms for call in world.calls):
        world.advance(1)
    a.stop()
    claims = len(world.sent("claim"))
    world.advance(30_000)
    assert len(world.sent("claim")) == claims
    assert world.store.get("job", from_ms(slot_ms)) is None


def test_the_trouble_of_a_place_is_not_told_of_a_job_that_was_removed_while_its_claim_waited() -> None:
    """Nobody would tell that it is over."""
    world = World()
    a = world.instance(spec(catch_up=0), spec("other", catch_up=0), workers=1, place="node")
    world.work = lambda instance, attempt: Work(20_000)
    world.advance(MINUTE_MS + 500)  # one of them runs, the other one's claim waits
    (waiting,) = {"job", "other"} - {attempt.record.job for attempt in a.core.attempts.values()}
    world.fate = lambda trip: Fate(back_ms=10, error=away("timed out"), place=True)
    while not world.sent("heartbeat"):
        world.advance(1)
    a.remove(waiting)
    world.advance(30_000)
    assert waiting not in {event.job for event in a.events("store_error")}


def test_an_instance_hears_that_a_schedule_was_taken_back_also_if_its_first_question_failed() -> None:
    """Its jobs may have been loaded before that."""
    world = World()
    world.instance(spec(every=7), name="first")
    world.advance(8_000)
    world.store.reschedule("job", "every 5 s", by="ann")

    def first_question_fails(trip: Trip) -> Fate:
        early = world.now_ms < START_MS + 9_000
        error = away("timed out") if early else None
        return Fate(error=error, alone=lambda call: call.kind == "board")

    world.fate = first_question_fails
    a = hearing(world, "second")
    world.advance(1_500)
    assert a.core.jobs["job"].text == "every 5 s"
    world.store.reschedule("job", None, by="ann")
    world.advance(10_000)
    assert a.core.jobs["job"].text != "every 5 s"


def test_a_schedule_that_the_store_has_lost_is_forgotten_by_all() -> None:
    """Else those that start later would run the job by another one than the others."""
    world = World()
    a = hearing(world)
    world.advance(MINUTE_MS + 500)
    world.store.reschedule("job", "every 7 s", by="ann")
    world.advance(10_000)
    assert a.core.jobs["job"].text == "every 7 s"
    world.reset_store()
    world.advance(10_000)
    assert a.core.jobs["job"].text == "every 1 min"


def test_an_instance_that_is_stopped_before_it_heard_anything_ends() -> None:
    """It had nothing to tell of itself yet."""
    world = World()
    world.cut()
    crew = Crew(4, card={"version": "1", "workers": 4, "since": 0}, news_ms=3_000)
    a = world.instance(spec(), workers=crew)
    a.stop()
    world.advance(1_000)
    world.mend()
    world.advance(10_000)
    assert a.core.quiet(a.core.contact.runs)


def test_an_instance_that_was_frozen_before_it_read_an_answer_hears_what_people_did_meanwhile() -> None:
    world = World()
    a = hearing(world, every=3_600)
    world.store.claim("job", from_ms(START_MS - 1), "token", "another", lease=600)
    world.fate = lambda trip: Fate(back_ms=10)
    while len(world.sent("board")) < 3:
        world.advance(1)
    a.freeze(20_000)
    world.advance(1_000)
    world.store.reschedule("job", "every 7 s", by="ann")
    world.advance(19_000 + 4_000)
    assert a.core.jobs["job"].text == "every 7 s"


def test_one_trip_every_few_seconds_tells_an_idle_instance_the_clock_the_epoch_and_what_people_did() -> None:
    """However long its leases are."""
    world = World()
    a = hearing(world, every=3_600, lease=900, heartbeat=300)
    world.advance(1_000)
    before = world.trips
    world.advance(30_000)
    assert world.trips - before == 10
    world.store_offset_ms += 5_000
    world.reset_store()
    world.advance(3_000)
    assert a.core.contact.clock.store_ms(a.boot_ms) == world.store_ms
    assert a.summary("store_error") == [("store_error", "reset")]


def test_the_first_slot_of_a_new_schedule_runs_also_if_it_comes_before_anybody_has_heard() -> None:
    world = World()
    hearing(world, every=7)
    world.advance(MINUTE_MS - 1)
    world.store.reschedule("job", "every 1 min", by="ann")
    world.advance(10_000)
    assert world.store.get("job", from_ms(START_MS + MINUTE_MS)) is not None


def test_a_request_waits_for_a_worker_as_long_as_whoever_asked() -> None:
    world = World()
    world.instance(spec(every=10**9), spec("long", every=10**9), workers=Crew(1, news_ms=3_000))
    world.work = lambda instance, attempt: Work(2 * MINUTE_MS)
    for job in ("long", "job"):
        world.advance(5_000)
        act = _admin._act("run", "ann", "", slot_ms=world.now_ms, wanted_ms=world.now_ms + 10 * MINUTE_MS)
        _admin._tell(world.store, job, act, 1)
    world.advance(3 * MINUTE_MS)
    assert [run.reason for run in world.store.runs("job")] == ["manual"]
