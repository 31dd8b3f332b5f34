"""Sequences of store decisions that violate invariants. In each example only the last decision is wrong."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from leaselib._model.records import ClaimResponse, PastAttempt, Record
from tests.support.history.base import Entry
from tests.support.values import replace
from tests.unit.history.decision_builder import JOB, T0, Decisions, record, request

Build = Callable[[Decisions], object]
INVALID_DECISIONS: dict[str, tuple[frozenset[str], Build]] = {}


def violates(*invariants: str) -> Callable[[Build], Build]:
    """Register an example that violates exactly these invariants."""

    def add(build: Build) -> Build:
        INVALID_DECISIONS[build.__name__] = frozenset(invariants), build
        return build

    return add


def next_attempt(run: Record, token: str = "b", now_ms: int = T0 + 20_000, **fields: Any) -> Record:
    return record(run.slot_ms, token, now_ms, **{"attempt": run.attempt + 1, **fields})


@violates("S1")
def two_slots_are_live(history: Decisions) -> None:
    history.won(T0)
    history.won(T0 + 5_000, "b")


@violates("S1")
def dead_run_is_renewed_beside_a_newer_one(history: Decisions) -> None:
    old = history.won(T0)
    history.won(T0 + 20_000, "b")
    history.op("heartbeat", old, T0 + 21_000, lease_end_ms=T0 + 31_000)


@violates("S1")
def skip_claim_starts_beside_a_live_allow_run(history: Decisions) -> None:
    history.claim(record(T0), T0, overlap="allow")
    history.claim(record(T0 + 5_000, "b", T0 + 5_000), T0 + 5_000)


@violates("S2")
def attempt_number_is_skipped(history: Decisions) -> None:
    history.claim(next_attempt(history.won(), attempt=3), T0 + 20_000)


@violates("S2", "S9")
def attempt_number_repeats(history: Decisions) -> None:
    history.claim(next_attempt(history.won(), attempt=1), T0 + 20_000)


@violates("S2", "S14")
def token_starts_runs_of_two_slots(history: Decisions) -> None:
    history.ended(T0)
    history.won(T0 + 5_000, "a")


@violates("S2")
def heartbeat_starts_an_attempt(history: Decisions) -> None:
    run = history.won()
    history.op(
        "heartbeat",
        run,
        T0 + 1000,
        attempt=2,
        past=(PastAttempt(number=1, runner="r", started_ms=T0, ended_ms=T0, outcome="expired"),),
    )


@violates("S2")
def second_attempt_without_a_first(history: Decisions) -> None:
    history.claim(record(attempt=2), T0)


@violates("S3")
def takeover_comes_a_millisecond_too_soon(history: Decisions) -> None:
    history.claim(next_attempt(history.won(), now_ms=T0 + 9_999), T0 + 9_999)


@violates("S3")
def takeover_overlooks_a_heartbeat(history: Decisions) -> None:
    run = history.op("heartbeat", history.won(), T0 + 5_000, lease_end_ms=T0 + 15_000)
    history.claim(next_attempt(run, now_ms=T0 + 12_000), T0 + 12_000)


@violates("S4")
def heartbeat_of_a_lost_token_is_accepted(history: Decisions) -> None:
    run = history.claim(next_attempt(history.won()), T0 + 20_000)
    history.op("heartbeat", run, T0 + 21_000, by="a", lease_end_ms=T0 + 31_000)


@violates("S4")
def finish_of_a_lost_token_is_accepted_without_a_write(history: Decisions) -> None:
    run = history.claim(next_attempt(history.won()), T0 + 20_000)
    history.op("finish", run, T0 + 21_000, by="a", sent_status="success")


@violates("S4")
def finish_with_a_different_status_is_accepted(history: Decisions) -> None:
    history.op("finish", history.ended(), T0 + 2_000, sent_status="failed")


@violates("S4")
def finish_after_release_is_accepted(history: Decisions) -> None:
    history.op("finish", history.released(), T0 + 2_000, sent_status="success", status="success", ended_ms=T0 + 2_000)


@violates("S4", "S21")
def refused_heartbeat_leaves_a_checkpoint(history: Decisions) -> None:
    history.op("heartbeat", history.released(), T0 + 2_000, response=False, sent_checkpoint="1", checkpoint="1")


@violates("S4", "S6")
def repeated_finish_moves_the_end(history: Decisions) -> None:
    history.op("finish", history.ended(), T0 + 2_000, sent_status="success", ended_ms=T0 + 2_000)


@violates("S4")
def release_of_an_unknown_run_is_accepted(history: Decisions) -> None:
    history.op("release", record(), T0)


@violates("S5", "S4")
def heartbeat_undoes_a_release(history: Decisions) -> None:
    history.op("heartbeat", history.released(), T0 + 2_000, released=False, lease_end_ms=T0 + 12_000)


@violates("S5")
def claim_is_won_again_after_the_release(history: Decisions) -> None:
    run = history.released()
    history.claim(run, T0 + 2_000, put=False)


@violates("S5")
def resent_claim_undoes_a_release(history: Decisions) -> None:
    run = history.released()
    history.claim(replace(run, released=False, lease_end_ms=T0 + 12_000), T0 + 2_000, outcome="running")


@violates("S6", "S4")
def ended_run_changes_status(history: Decisions) -> None:
    history.op("finish", history.ended(), T0 + 2_000, sent_status="failed", status="failed")


@violates("S6")
def ended_run_starts_again(history: Decisions) -> None:
    history.claim(next_attempt(history.ended()), T0 + 20_000)


@violates("S6")
def heartbeat_ends_a_run(history: Decisions) -> None:
    history.op("heartbeat", history.won(), T0 + 1_000, status="success", ended_ms=T0 + 1_000)


@violates("S6")
def finish_interrupts_a_run(history: Decisions) -> None:
    history.op("finish", history.won(), T0 + 20_000, sent_status="failed", status="interrupted", ended_ms=T0)


@violates("S7")
def older_slot_starts_after_a_newer_one(history: Decisions) -> None:
    history.ended(T0)
    history.won(T0 - 5_000, "b", T0 + 2_000)


@violates("S7")
def older_slot_starts_after_a_newer_one_was_purged(history: Decisions) -> None:
    history.ended(T0)
    history.entries.append(Entry("purge", JOB, T0 + 1_500, response=1, drops=((JOB, T0),)))
    history.won(T0 - 5_000, "b", T0 + 2_000)


@violates("S8")
def older_run_is_taken_over_after_a_newer_one_started(history: Decisions) -> None:
    old = history.won(T0)
    history.ended(T0 + 20_000, "b")
    history.claim(next_attempt(old, "c", T0 + 30_000), T0 + 30_000)


@violates("S8")
def released_run_is_taken_over_after_a_newer_one_started(history: Decisions) -> None:
    old = history.released()
    history.ended(T0 + 5_000, "b")
    history.claim(next_attempt(old, "c", T0 + 7_000), T0 + 7_000)


@violates("S9")
def purged_slot_starts_again(history: Decisions) -> None:
    history.ended(T0)
    history.entries.append(Entry("purge", JOB, T0 + 1_500, response=1, drops=((JOB, T0),)))
    history.won(T0, "b", T0 + 2_000)


@violates("S9")
def trimmed_slot_starts_again_after_the_clock_stepped_back(history: Decisions) -> None:
    history.ended(T0)
    late = history.claim(record(T0 + 900_000, "b", T0 + 900_000), T0 + 900_000, drops=(T0,), history_size=0)
    history.op("finish", late, T0 + 900_001, sent_status="success", status="success", ended_ms=T0 + 900_001)
    history.won(T0, "c", T0, fence=T0 + 900_001)


@violates("S10")
def start_exceeds_max_attempts(history: Decisions) -> None:
    run = history.claim(next_attempt(history.won()), T0 + 20_000)
    history.claim(next_attempt(run, "c", T0 + 40_000), T0 + 40_000)


@violates("S10")
def start_exceeds_max_attempts_after_a_hand_over(history: Decisions) -> None:
    run = history.claim(next_attempt(history.released(), handovers=1), T0 + 20_000)
    run = history.claim(next_attempt(run, "c", T0 + 40_000), T0 + 40_000)
    history.claim(next_attempt(run, "d", T0 + 60_000), T0 + 60_000)


@violates("S11")
def new_run_starts_a_millisecond_too_late(history: Decisions) -> None:
    history.won(T0, now_ms=T0 + 70_001)


@violates("S11")
def new_run_that_may_not_be_late_starts_after_the_tolerance(history: Decisions) -> None:
    history.claim(record(now_ms=T0 + 10_001), T0 + 10_001, max_late_ms=0)


@violates("S12")
def new_run_starts_an_hour_early(history: Decisions) -> None:
    history.ended(T0)
    history.won(T0 + 3_600_000, "b", T0 + 5_000)


@violates("S12")
def new_run_starts_a_millisecond_too_early(history: Decisions) -> None:
    history.won(T0, now_ms=T0 - 1_001)


@violates("S13")
def live_run_is_interrupted(history: Decisions) -> None:
    old = history.claim(record(T0), T0, overlap="allow")
    interrupted = replace(old, status="interrupted", ended_ms=T0)
    history.claim(record(T0 + 5_000, "b", T0 + 5_000), T0 + 5_000, interrupted, overlap="allow")


@violates("S13")
def run_with_an_attempt_left_is_interrupted(history: Decisions) -> None:
    old = history.won()
    history.claim(replace(old, status="interrupted", ended_ms=T0), T0 + 20_000, outcome="interrupted")


@violates("S13")
def released_run_is_interrupted_for_max_attempts(history: Decisions) -> None:
    old = history.claim(next_attempt(history.won()), T0 + 20_000)
    old = history.op("release", old, T0 + 21_000, released=True, handovers=1, lease_end_ms=T0 + 21_000)
    history.claim(replace(old, status="interrupted", ended_ms=T0), T0 + 30_000, outcome="interrupted")


@violates("S13")
def newer_run_is_interrupted_by_an_older_one(history: Decisions) -> None:
    new = history.claim(record(T0), T0, overlap="allow")
    interrupted = replace(new, status="interrupted", ended_ms=T0)
    history.claim(record(T0 - 5_000, "b", T0 + 20_000), T0 + 20_000, interrupted, overlap="allow")


@violates("S14", "S2")
def resent_claim_starts_another_attempt(history: Decisions) -> None:
    history.claim(next_attempt(history.won(), "a"), T0 + 20_000)


@violates("S14")
def resent_claim_gets_a_different_fence(history: Decisions) -> None:
    run = history.won()
    history.claim(replace(run, fence=run.fence + 1), T0 + 1_000, put=False)


@violates("S14")
def claim_is_won_and_nothing_was_started(history: Decisions) -> None:
    history.claim(record(), T0, put=False)


@violates("S14")
def won_response_contains_a_foreign_attempt(history: Decisions) -> None:
    run = history.won()
    response = ClaimResponse(outcome="won", token="b", now_ms=T0 + 1_000, epoch="1-0", record=run)
    history.entries.append(
        Entry(
            "claim",
            JOB,
            T0 + 1_000,
            response=response,
            puts=(),
            drops=(),
            slot_ms=T0,
            token="b",
            request=request(T0, "b"),
        )
    )


@violates("S18")
def finish_is_accepted_after_a_heartbeat_was_refused(history: Decisions) -> None:
    run = history.op("heartbeat", history.won(), T0 + 1_000, response=False)
    history.op("finish", run, T0 + 2_000, sent_status="success", status="success", ended_ms=T0 + 2_000)


@violates("S18")
def heartbeat_is_accepted_after_one_was_refused(history: Decisions) -> None:
    run = history.op("heartbeat", history.won(), T0 + 1_000, response=False)
    history.op("heartbeat", run, T0 + 2_000, lease_end_ms=T0 + 12_000)


@violates("S20")
def fence_repeats(history: Decisions) -> None:
    history.ended(T0)
    history.won(T0 + 5_000, "b", fence=T0)


@violates("S20")
def fence_goes_back_with_the_clock(history: Decisions) -> None:
    old = history.released()
    history.claim(next_attempt(old, "b", T0 - 5_000), T0 - 5_000)


@violates("S20")
def heartbeat_changes_the_fence(history: Decisions) -> None:
    history.op("heartbeat", history.won(), T0 + 1_000, fence=T0 + 1_000)


@violates("S21")
def the_checkpoint_is_lost(history: Decisions) -> None:
    run = history.op(
        "heartbeat", history.won(), T0 + 1_000, sent_checkpoint="1", checkpoint="1", lease_end_ms=T0 + 11_000
    )
    history.claim(next_attempt(run), T0 + 20_000)


@violates("S21")
def older_checkpoint_comes_back(history: Decisions) -> None:
    run = history.op("heartbeat", history.won(), T0 + 1_000, sent_checkpoint="1", checkpoint="1")
    run = history.op("heartbeat", run, T0 + 2_000, sent_checkpoint="2", checkpoint="2")
    history.claim(next_attempt(run, checkpoint="1"), T0 + 20_000)


@violates("S21")
def new_run_has_a_checkpoint(history: Decisions) -> None:
    history.won(checkpoint="1")


@violates("S30")
def daily_job_runs_twice_by_two_versions_of_the_time_zone_data(history: Decisions) -> None:
    for hour in (0, 1):
        run = record(T0 + hour * 3_600_000, f"t{hour}", T0 + hour * 3_600_000)
        history.claim(run, run.slot_ms, local="2026-11-05T06:00:00 America/Vancouver")


@violates("S30")
def slot_that_comes_early_repeats_yesterdays_local_time(history: Decisions) -> None:
    for n, local in enumerate(("06:00:00", "06:30:00", "06:00:00")):
        run = record(T0 + n * 1_800_000, f"t{n}", T0 + n * 1_800_000)
        history.claim(run, run.slot_ms, local=f"2026-11-05T{local} America/Vancouver")


def _overlap(history: Decisions, slot_ms: int, run: Record) -> None:
    """Add a claim that is refused because `run` is live."""
    response = ClaimResponse(outcome="overlap", token="x", now_ms=slot_ms, epoch="1-0", record=run)
    history.entries.append(
        Entry(
            "claim",
            JOB,
            slot_ms,
            response=response,
            puts=(),
            drops=(),
            slot_ms=slot_ms,
            token="x",
            request=request(slot_ms, "x"),
        )
    )


@violates("S31")
def refused_slot_ends_the_run_that_was_handed_over(history: Decisions) -> None:
    run = history.won()
    _overlap(history, T0 + 5_000, run)
    run = history.op("release", run, T0 + 6_000, released=True, handovers=1, lease_end_ms=T0 + 6_000)
    ended = replace(run, status="interrupted", ended_ms=T0 + 7_000)
    history.claim(record(T0 + 5_000, "b", T0 + 7_000, reason="catch-up"), T0 + 7_000, ended, reason="catch-up")


@violates("S31")
def refused_slot_is_caught_up_after_the_blocking_run_ends(history: Decisions) -> None:
    run = history.won()
    _overlap(history, T0 + 5_000, run)
    history.op("finish", run, T0 + 6_000, sent_status="success", status="success", ended_ms=T0 + 6_000)
    history.claim(record(T0 + 5_000, "b", T0 + 7_000, reason="catch-up"), T0 + 7_000, reason="catch-up")


@violates("S22")
def running_run_is_trimmed(history: Decisions) -> None:
    history.won(T0)
    history.claim(record(T0 + 900_000, "b", T0 + 900_000), T0 + 900_000, drops=(T0,), history_size=0)


@violates("S22")
def run_within_history_size_is_trimmed(history: Decisions) -> None:
    history.ended(T0)
    history.claim(record(T0 + 900_000, "b", T0 + 900_000), T0 + 900_000, drops=(T0,), history_size=1)


@violates("S22")
def run_within_the_late_claim_window_is_trimmed(history: Decisions) -> None:
    history.ended(T0)
    history.claim(record(T0 + 129_999, "b", T0 + 129_999), T0 + 129_999, drops=(T0,), history_size=0)


@violates("S22")
def heartbeat_removes_a_run(history: Decisions) -> None:
    history.ended(T0)
    history.won(T0 + 900_000, "b")
    history.entries.append(
        Entry(
            "heartbeat", JOB, T0 + 900_001, response=False, puts=(), drops=((JOB, T0),), slot_ms=T0 + 900_000, token="b"
        )
    )


@violates("S22")
def purge_deletes_a_running_run_without_force(history: Decisions) -> None:
    history.won()
    history.entries.append(Entry("purge", JOB, T0 + 900_000, response=1, drops=((JOB, T0),)))


@violates("S24")
def claim_writes_to_another_job(history: Decisions) -> None:
    history.claim(record(), T0, record(job="job*"))


@violates("S24")
def purge_removes_another_jobs_run(history: Decisions) -> None:
    history.entries.append(Entry("purge", JOB, T0, response=1, drops=(("job*", T0),)))


@violates("S24")
def finish_changes_another_namespace(history: Decisions) -> None:
    history.entries.append(Entry("finish", JOB, T0, response=False, slot_ms=T0, token="a", elsewhere=("other",)))


@violates("S28")
def response_has_the_wrong_token(history: Decisions) -> None:
    response = ClaimResponse(outcome="early", token="b", now_ms=T0, epoch="1-0")
    history.entries.append(
        Entry(
            "claim",
            JOB,
            T0,
            response=response,
            puts=(),
            drops=(),
            slot_ms=T0 + 5_000,
            token="a",
            request=request(T0 + 5_000),
        )
    )


@violates("S28")
def refusal_has_the_token_of_the_blocking_run(history: Decisions) -> None:
    run = history.won()
    response = ClaimResponse(outcome="running", token=run.token, now_ms=T0 + 1_000, epoch="1-0", record=run)
    history.entries.append(
        Entry(
            "claim",
            JOB,
            T0 + 1_000,
            response=response,
            puts=(),
            drops=(),
            slot_ms=T0,
            token="b",
            request=request(T0, "b"),
        )
    )


@violates("S27")
def finished_run_has_no_end(history: Decisions) -> None:
    history.op("finish", history.won(), T0 + 1_000, sent_status="success", status="success")


@violates("S27")
def released_run_was_never_handed_over(history: Decisions) -> None:
    history.op("release", history.won(), T0 + 1_000, released=True, lease_end_ms=T0 + 1_000)


@violates("S27")
def takeover_forgets_the_attempt_before(history: Decisions) -> None:
    history.claim(next_attempt(history.won(), past=()), T0 + 20_000)


def _refused(outcome: str, late_ms: int = 0, **options: Any) -> Build:
    """Return an example in which the first claim of a due slot gets this outcome."""

    def build(history: Decisions) -> None:
        now_ms = T0 + late_ms
        claim_request = request(**options)
        response = ClaimResponse(outcome=outcome, token="a", now_ms=now_ms, epoch="1-0")
        history.entries.append(
            Entry(
                "claim", JOB, now_ms, response=response, puts=(), drops=(), slot_ms=T0, token="a", request=claim_request
            )
        )

    return build


def _refused_while_live(outcome: str, **options: Any) -> Build:
    """Return an example in which a claim for a live run gets this outcome."""

    def build(history: Decisions) -> None:
        run = history.won()
        claim_request = request(T0, "b", **options)
        response = ClaimResponse(outcome=outcome, token="b", now_ms=T0 + 1, epoch="1-0", record=run)
        history.entries.append(
            Entry(
                "claim", JOB, T0 + 1, response=response, puts=(), drops=(), slot_ms=T0, token="b", request=claim_request
            )
        )

    return build


def _update_metadata(history: Decisions, now_ms: int, **metadata: Any) -> None:
    history.entries.append(Entry("update_metadata", JOB, now_ms, response=True, metadata=metadata))


def _cancelled(history: Decisions, run: Record, now_ms: int) -> Record:
    cancelled = replace(run, error="by ann")
    history.entries.append(
        Entry("cancel", JOB, now_ms, response=True, puts=(cancelled,), slot_ms=run.slot_ms, error="by ann")
    )
    return cancelled


@violates("S32")
def slot_starts_while_the_job_is_paused(history: Decisions) -> None:
    _update_metadata(history, T0, paused=[None, T0, "ann", ""])
    history.won(T0 + 5_000)


@violates("S32")
def slot_due_during_a_pause_starts_after_resume(history: Decisions) -> None:
    _update_metadata(history, T0, paused=[None, T0, "ann", ""])
    _update_metadata(history, T0 + 9_000, paused=[T0 + 9_000, T0 + 9_000, "ann", ""])
    history.won(T0 + 8_999, now_ms=T0 + 9_001)


@violates("S32")
def pause_ends_a_run(history: Decisions) -> None:
    run = replace(history.won(), released=True, handovers=1, lease_end_ms=T0 + 1)
    history.entries.append(
        Entry("update_metadata", JOB, T0 + 1, response=True, puts=(run,), metadata={"paused": [None, T0, "ann", ""]})
    )


@violates("S33")
def slot_due_before_a_schedule_change_starts(history: Decisions) -> None:
    _update_metadata(history, T0, schedule=[None, T0, "ann", ""])
    history.won(T0 - 1, now_ms=T0 + 1)


@violates("S33")
def slot_of_another_schedule_starts(history: Decisions) -> None:
    _update_metadata(history, T0, schedule=["every 1 h", T0, "ann", ""])
    history.claim(record(T0 + 5_000, now_ms=T0 + 5_000), T0 + 5_000, schedule="every 5 s")


@violates("S34")
def cancelled_run_is_taken_over(history: Decisions) -> None:
    run = _cancelled(history, history.won(), T0 + 1)
    history.claim(next_attempt(run), T0 + 20_000, takeover_of=1)


@violates("S34")
def cancelled_run_is_taken_over_after_its_release(history: Decisions) -> None:
    run = _cancelled(history, history.won(), T0 + 1)
    run = history.op("release", run, T0 + 1000, released=True, handovers=1, lease_end_ms=T0 + 1000)
    history.claim(next_attempt(run, now_ms=T0 + 2_000, handovers=1), T0 + 2_000, takeover_of=1)


def _paused_after_its_end(history: Decisions) -> None:
    _update_metadata(history, T0 - 1, paused=[T0, T0 - 1, "ann", ""])
    _refused("paused", late_ms=0)(history)


def _rescheduled_with_the_current_schedule(history: Decisions) -> None:
    _update_metadata(history, T0 - 1, schedule=["every 1 h", T0 - 1, "ann", ""])
    _refused("rescheduled", late_ms=0, schedule="every 1 h")(history)


def _overlap_with_a_dead_run(history: Decisions) -> None:
    run = history.won()
    claim_request = request(T0 + 20_000, "b")
    response = ClaimResponse(outcome="overlap", token="b", now_ms=T0 + 20_000, epoch="1-0", record=run)
    history.entries.append(
        Entry(
            "claim",
            JOB,
            T0 + 20_000,
            response=response,
            puts=(),
            drops=(),
            slot_ms=T0 + 20_000,
            token="b",
            request=claim_request,
        )
    )


def _running_after_the_end(history: Decisions) -> None:
    run = history.ended()
    response = ClaimResponse(outcome="running", token="b", now_ms=T0 + 2_000, epoch="1-0", record=run)
    history.entries.append(
        Entry(
            "claim",
            JOB,
            T0 + 2_000,
            response=response,
            puts=(),
            drops=(),
            slot_ms=T0,
            token="b",
            request=request(T0, "b"),
        )
    )


def _repeated_at_the_next_local_time(history: Decisions) -> None:
    history.claim(record(), local="2026-11-05T06:00:00 America/Vancouver")
    claim_request = request(T0 + 20_000, "b", local="2026-11-05T06:00:20 America/Vancouver")
    response = ClaimResponse(outcome="repeated", token="b", now_ms=T0 + 20_000, epoch="1-0")
    history.entries.append(
        Entry(
            "claim",
            JOB,
            T0 + 20_000,
            response=response,
            puts=(),
            drops=(),
            slot_ms=T0 + 20_000,
            token="b",
            request=claim_request,
        )
    )


def _set_metadata(history: Decisions, **changes: Any) -> None:
    history.entries.append(Entry("update_metadata", JOB, T0, response=True, metadata=changes))


@violates("S36")
def run_starts_under_a_replaced_definition(history: Decisions) -> None:
    _set_metadata(history, version="new")
    history.claim(record(), version="old")


@violates("S36")
def takeover_changes_the_input(history: Decisions) -> None:
    run = history.claim(record(run_input="old"), run_input="old")
    history.claim(next_attempt(run, run_input="new"), T0 + 20_000, takeover_of=1)


@violates("S35")
def request_starts_a_second_run(history: Decisions) -> None:
    _set_metadata(history, **{"request:1": [T0 + 30_000, None, None]})
    for offset_ms, token in ((0, "a"), (1, "b")):
        history.claim(record(T0 + offset_ms, token, T0 + offset_ms), T0 + offset_ms, request_id="1", overlap="allow")


def _manual_run_interrupts(overlap: str) -> Build:
    def build(history: Decisions) -> None:
        now_ms = T0 + 20_000
        closed = replace(history.won(), status="interrupted", ended_ms=now_ms, error="superseded")
        history.claim(record(now_ms, "b", now_ms), now_ms, closed, reason="manual", overlap=overlap)

    return build


@violates("S38")
def start_leaves_its_slot_due(history: Decisions) -> None:
    _set_metadata(history, due=T0)
    history.claim(record(), sets_due=True, next_slot_ms=T0 + 1)
    history.entries[-1].metadata_after = {"due": T0}


@violates("S38")
def paused_one_off_is_no_longer_due(history: Decisions) -> None:
    _set_metadata(history, version="1", due=T0, paused=[None, T0, "ann", ""])
    history.claim(record(), outcome="paused", put=False, version="1", sets_due=True)
    history.entries[-1].metadata_after = {}


@violates("S39")
def one_off_supersedes_a_dead_run(history: Decisions) -> None:
    _set_metadata(history, version="1")
    now_ms = T0 + 20_000
    closed = replace(history.claim(record(), version="1"), status="interrupted", ended_ms=now_ms, error="superseded")
    history.claim(record(now_ms, "b", now_ms), now_ms, closed, version="1", sets_due=True)


@violates("S39")
def one_off_starts_beside_a_live_run(history: Decisions) -> None:
    _set_metadata(history, version="1")
    history.claim(record(), version="1", overlap="allow")
    history.claim(record(T0 + 1, "b", T0 + 1), T0 + 1, version="1", sets_due=True, overlap="allow")


@violates("S22")
def job_is_deleted_before_it_expires(history: Decisions) -> None:
    _set_metadata(history, version="1", expires=T0 + 1)
    history.entries.append(Entry("expire", JOB, T0, response=True))


INVALID_DECISIONS |= {
    "manual run interrupts a dead run": (frozenset({"S37"}), _manual_run_interrupts("skip")),
    "manual run interrupts a dead run that it may overlap": (frozenset({"S37"}), _manual_run_interrupts("allow")),
    "rescheduled although the version is current": (frozenset({"L1"}), _refused("rescheduled")),
    "late within max_late": (frozenset({"L1"}), _refused("late", late_ms=60_000)),
    "early although due": (frozenset({"L1"}), _refused("early")),
    "superseded by nothing": (frozenset({"L1"}), _refused("superseded")),
    "finished without a run": (frozenset({"L1"}), _refused("finished")),
    "finished while it is alive": (frozenset({"L1"}), _refused_while_live("finished")),
    "gone although the attempt exists": (frozenset({"L1"}), _refused_while_live("gone", takeover_of=1)),
    "overlap with a dead run": (frozenset({"L1"}), _overlap_with_a_dead_run),
    "overlap although overlaps are allowed": (frozenset({"L1"}), _refused("overlap", overlap="allow")),
    "paused after the pause's end": (frozenset({"L1"}), _paused_after_its_end),
    "rescheduled although the claim uses the new schedule": (frozenset({"L1"}), _rescheduled_with_the_current_schedule),
    "paused although the run has started": (frozenset({"L1"}), _refused_while_live("paused", takeover_of=1)),
    "repeated at the next local time": (frozenset({"L1"}), _repeated_at_the_next_local_time),
    "running after its end": (frozenset({"L1"}), _running_after_the_end),
}
