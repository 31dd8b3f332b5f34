"""What a store remembers of a job beside its runs: refused slots, local times, and what was trimmed."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from leaselib import Store
from leaselib._model.views import Skip
from tests.contract.bench import JOB, Bench, run_in

SIX = "2026-11-05T06:00:00 America/Vancouver"


def skipped(bench: Bench, job: str = JOB) -> Skip | None:
    (status,) = bench.store.status([job])
    return status.skipped


# ---- local times -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("overlap", ["skip", "allow"])
@pytest.mark.parametrize("first", [0, 3600], ids=["the earlier slot first", "the later slot first"])
def test_a_job_has_one_run_for_a_local_time(bench: Bench, overlap: str, first: int) -> None:
    """Whichever of two instances with different time zone data comes first, at either of its slots."""
    options: dict[str, Any] = {"overlap": overlap, "max_late": 9_999, "local": SIX}
    bench.clock.advance(3600)
    bench.ended(first, **options)
    other = bench.claim(3600 - first, **options)
    assert other.outcome == "repeated"
    assert bench.slots() == [first]


def test_what_repeats_a_local_time_names_the_run_in_hand(bench: Bench) -> None:
    """So that its claimer takes over, if the runner is dead."""
    run = bench.win(0, local=SIX, lease=1)
    bench.clock.advance(3600)
    answer = bench.claim(3600, local=SIX)
    assert (answer.outcome, run_in(answer).slot) == ("repeated", run_in(run).slot)
    assert bench.claim(0, takeover_of=1, local=SIX).outcome == "won"


@pytest.mark.parametrize("later", ["2026-11-05T06:30:00 America/Vancouver", "2026-11-04T09:00:00 Europe/Paris", None])
def test_another_local_time_zone_or_none_is_no_repetition(bench: Bench, later: str | None) -> None:
    """A schedule, or its zone, may be changed at any time."""
    bench.ended(0, local=SIX)
    bench.clock.advance(3600)
    assert bench.claim(3600, local=later).outcome == "won"


def test_a_local_time_is_remembered_after_its_run_was_trimmed(bench: Bench) -> None:
    """And through runs that stand for none."""
    options: dict[str, Any] = {"history_size": 0, "max_late": 0}
    bench.ended(0, local=SIX, **options)
    for at in (600, 1200, 1800):
        bench.clock.advance(600)
        bench.ended(at, reason="manual", **options)
    assert 0 not in bench.slots()
    bench.clock.advance(1800)
    assert bench.claim(3600, local=SIX, **options).outcome == "repeated"


# ---- refused slots ---------------------------------------------------------------------------------------------------


def test_the_latest_refused_slot_is_told_with_its_reason_and_how_many_there_were_in_a_row(bench: Bench) -> None:
    """By whoever asks the store, without an instance. A claim that is sent again, or by others, counts once."""
    assert skipped(bench) is None
    long = bench.win(0, lease=100)
    for now, at in ((10, 10), (20, 20), (20, 20), (20, 10), (30, 30)):
        bench.set_now(bench.slot(now))
        assert bench.claim(at).outcome == "overlap"
    assert skipped(bench) == Skip(bench.slot(30), "overlap", 3)
    assert bench.finish(long)
    bench.set_now(bench.slot(40))
    bench.ended(40)
    assert skipped(bench) == Skip(bench.slot(30), "overlap", 3)
    bench.set_now(bench.slot(200))
    assert bench.claim(50, max_late=0).outcome == "late"
    assert skipped(bench) == Skip(bench.slot(50), "late", 1)


def test_a_slot_that_another_claim_wins_after_all_was_not_skipped(bench: Bench) -> None:
    long = bench.win(0)
    assert bench.claim(0.5).outcome == "overlap"
    assert bench.finish(long)
    assert bench.claim(0.5).outcome == "won"
    assert skipped(bench) is None


def test_what_is_no_slot_of_a_schedule_is_no_skip(bench: Bench) -> None:
    """Claims by hand, checks, and claims of jobs that never ran."""
    bench.win(0)
    assert bench.claim(0.5, reason="manual").outcome == "overlap"
    assert bench.claim(0.5, takeover_of=1).outcome == "gone"
    assert skipped(bench) is None
    assert bench.claim(-999, job="new").outcome == "late"
    assert skipped(bench, "new") is None


def test_a_slot_that_was_refused_as_an_overlap_is_not_caught_up(bench: Bench) -> None:
    """It was asked for. The run that was in its way is named as long as it isn't over."""
    long = bench.win(0)
    bench.clock.advance(60)
    assert bench.beat(long)
    assert bench.claim(60).outcome == "overlap"
    assert bench.release(long, "8")
    answer = bench.claim(60, reason="catch-up", max_late=300)
    assert (answer.outcome, run_in(answer).slot) == ("overlap", bench.base)
    taken = bench.win(0, takeover_of=1)
    assert run_in(taken).checkpoint == 8
    assert bench.finish(taken)
    answer = bench.claim(60, reason="catch-up", max_late=300)
    assert (answer.outcome, answer.run) == ("overlap", None)
    bench.clock.advance(60)
    assert bench.claim(120, reason="catch-up", max_late=300).outcome == "won"


@pytest.mark.parametrize("first", ["catch-up", "an overlap"])
def test_a_slot_that_was_refused_while_the_clock_ran_ahead_counts_no_more_once_that_is_right(
    bench: Bench, first: str
) -> None:
    """Else no missed slot would be caught up, and no refused one told, until that time comes again."""
    bench.clock.step(3600)
    long = bench.win(3600)
    bench.clock.advance(60)
    assert bench.beat(long)
    assert bench.claim(3660).outcome == "overlap"
    assert bench.finish(long)
    bench.set_now(bench.slot(60))
    if first == "an overlap":
        long = bench.win(60, reason="manual")
        assert bench.claim(60.5).outcome == "overlap"
        assert skipped(bench) == Skip(bench.slot(60.5), "overlap", 1)
        assert bench.finish(long)
        bench.clock.advance(60)
    assert bench.claim(61, reason="catch-up", max_late=300).outcome == "won"
    bench.set_now(bench.slot(3700))
    assert skipped(bench) in (None, Skip(bench.slot(60.5), "overlap", 1))


# ---- what was trimmed, or ended --------------------------------------------------------------------------------------


@pytest.mark.parametrize("before", [0, 3], ids=["a new job", "a job with a history"])
def test_a_job_goes_on_after_the_clock_ran_ahead_and_was_set_right(bench: Bench, before: int) -> None:
    """What ran meanwhile doesn't run again, once its time comes."""
    options: dict[str, Any] = {"history_size": 0, "max_late": 0}
    for n in range(before):
        bench.set_now(bench.slot(n * 100))
        bench.ended(n * 100, **options)
    bench.clock.step(86_400)
    ahead = [before * 100 + 86_400 + n * 100 for n in range(5)]
    for at in ahead:
        bench.set_now(bench.slot(at))
        bench.ended(at, **options)
    assert ahead[0] not in bench.slots()
    bench.clock.step(-86_400)
    now = before * 100 + 500
    bench.set_now(bench.slot(now))
    bench.ended(now, **options)
    bench.set_now(bench.slot(ahead[0]))
    assert bench.claim(ahead[0], **options).outcome != "won"


def test_a_checkpoint_goes_with_the_runs_end(bench: Bench) -> None:
    """Nobody can resume it: neither a run that ended, nor one that was closed."""
    for at, end in enumerate((bench.finish, lambda answer: bench.finish(answer, "failed", "no"))):
        answer = bench.win(at / 10)
        assert bench.beat(answer, 30, '"much"')
        assert end(answer)
        assert bench.run_of(answer).checkpoint is None
    dead = bench.win(0.5)
    assert bench.beat(dead, 1, '"much"')
    bench.clock.advance(10)
    assert bench.run_of(dead).checkpoint == "much"
    assert len(bench.win(10).interrupted) == 1
    assert bench.run_of(dead).checkpoint is None


def test_of_a_purged_job_nothing_is_left_once_no_claim_can_ask_for_its_runs(bench: Bench) -> None:
    """Whether it is purged then or was before."""
    for job in ("before", "then"):
        bench.ended(job=job, max_late=0, keep=200)
    assert bench.store.purge("before") == 1
    assert bench.store.jobs() == ["before", "then"]
    bench.clock.advance(200 + 70 + 1)
    scattered = bench.store.scattered  # a cluster's list of jobs has a node of its own
    assert bench.store.jobs() == ["before", "then"][not scattered :]
    assert bench.store.purge("then", force=True) == 1
    assert bench.store.purge("before") == 0
    assert bench.store.jobs() == []


def test_a_purged_job_is_remembered_for_what_people_set_only_while_that_counts(bench: Bench) -> None:
    """A pause counts until no claim can ask for a slot in it."""
    store, jobs = bench.store, ["just resumed", "paused", "rescheduled", "resumed", "taken back"]
    for job in jobs:
        bench.ended(job=job, max_late=0, keep=200)
    for job in ("just resumed", "paused", "resumed"):
        store.pause(job)
    for job, schedule in (("rescheduled", "every 5 min"), ("taken back", "every 5 min"), ("taken back", None)):
        store.reschedule(job, schedule)
    store.resume("resumed")
    bench.clock.advance(200 + 70 + 1)
    store.resume("just resumed")
    assert [store.purge(job) for job in jobs] == [1] * 5
    assert store.jobs() == jobs[:3]
    assert bench.claim(200, job="just resumed", max_late=200).outcome == "paused"


def test_a_pause_until_the_last_year_that_is_allowed_can_be_ended(bench: Bench) -> None:
    bench.ended()
    bench.store.pause(JOB, until=bench.base.replace(year=9998, day=1))
    assert bench.store.resume(JOB) == [JOB]


def test_after_a_crash_of_thousands_of_runs_the_job_goes_on(bench: Bench) -> None:
    """A claim looks at a thousand of them at most, so that none takes long."""
    many, start = 1_100, bench.base
    bench.clock.advance(3)
    calls = [(start + timedelta(milliseconds=n), f"dead-{n}") for n in range(many)]
    for slot, token in calls:
        assert bench.store.claim(JOB, slot, token, "dead", lease=100, overlap="allow").outcome == "won"
    last, token = calls[-1]  # the run that is asked for is seen, wherever it lies
    assert bench.store.claim(JOB, last, "another", "backup", overlap="allow").outcome == "running"
    assert bench.store.release(JOB, last, token)
    assert bench.store.claim(JOB, last, "next", "backup", overlap="allow", takeover_of=1).outcome == "won"
    bench.clock.advance(200)
    outcomes = []
    for at in range(201, 206):
        bench.set_now(bench.slot(at))
        outcomes.append(bench.claim(at, max_late=0).outcome)
    assert outcomes == ["overlap", "won"] + ["overlap"] * 3
    assert len(bench.store.unfinished([JOB])) == 1


def test_questions_that_are_none_say_so(store: Store) -> None:
    """A text is no list of names, and half a run can't be asked for."""
    for ask in (lambda: store.unfinished("report"), lambda: store.status("report"), lambda: store.runs("job", 1.5)):
        with pytest.raises(ValueError, match="this is"):
            ask()
