"""Bring a job's record up to date with its ended runs: send the requests from `reads`, then call `review`.

The record lags behind between the end of a run and the update that records its effect. `review` computes that update.
An instance stores it, and code that shows, reruns or exports the job applies it to its own copy.
"""

from collections.abc import Iterable
from typing import Any

from leaselib._jobs.missing import discards, successes
from leaselib._jobs.missing.covering import done_until_ms
from leaselib._jobs.missing.failed_runs import find_open_failures, kept_failure_slots
from leaselib._jobs.missing.kinds import is_one_off
from leaselib._jobs.missing.known_runs import KnownRuns, RunsResponse
from leaselib._jobs.missing.review import Review
from leaselib._jobs.one_offs import withdrawals
from leaselib._leases import rules
from leaselib._leases.metadata import LAST_REQUEST_KEY
from leaselib._leases.records import JobState
from leaselib._leases.requests import GetRun, ListRuns, Request
from leaselib._leases.rules.jobs import with_changes
from leaselib.schedules import Schedule

REVIEWED_RUNS = 100
"""How much of the history a frequent review reads, as after each rerun. It is the default `history_size`."""


def reads(state: JobState, searched_runs: int) -> list[Request[Any]]:
    """Return the requests for the runs that `review` needs: those of ended reruns, and the failures in the record.

    In three cases, the history's latest `searched_runs` may be needed too, because only the history shows a success:

    - The job has failures and has had a manual run. Another run, older or newer than a failure, may have done its work.
    - The function may lack `ctx`. All its calls then do the same work, so a success makes up for earlier slots.
    - The newest run was discarded. The job still counts as failed if it has an earlier failure, and no success since.
    """
    run_slots = {run_ms for run_ms, _ in successes.ended_reruns(state)}
    run_slots.update(state.facts.failure_slots)
    has_manual_run = LAST_REQUEST_KEY in state.metadata or bool(state.facts.run_requests)  # An import omits that key.
    if state.newest is not None:
        run_slots.discard(state.newest.slot_ms)  # The state has that run already.
        has_manual_run |= state.newest.is_extra  # A caller that claims the run itself stores no run request.

    requests: list[Request[Any]] = [GetRun(state.job, slot_ms) for slot_ms in sorted(run_slots)]
    may_be_repaired = has_manual_run and bool(state.facts.failure_slots)
    may_stay_failed = discards.is_newest_listed(state) and not discards.closes_all_failures(state)
    if may_be_repaired or may_stay_failed or _may_have_succeeded_since(state):
        requests.append(ListRuns(state.job, searched_runs))
    return requests


def _may_have_succeeded_since(state: JobState) -> bool:
    """Return whether a run before the newest one may have done the missing work of a function without `ctx`."""
    facts, newest = state.facts, state.newest
    if newest is None or newest.status == "success":
        return False  # There is no earlier run, or the state shows the last success.
    if newest.slot_ms in facts.failure_slots:
        return False  # The newest run has failed, and no earlier success makes up for that.
    if not facts.failure_slots and not facts.missing_ranges:
        return False
    may_lack_ctx = facts.ignores_slot or facts.is_stored  # Only the instances know the function of a stored job.
    return may_lack_ctx and not is_one_off(state)


def review(state: JobState, responses: Iterable[RunsResponse], custom: Schedule | None = None) -> Review:
    """Apply the effects of a job's ended runs, given the responses to `reads`. An instance passes its schedule."""
    runs = KnownRuns([state.newest, *responses])
    changes = discards.record_discards(state, runs, custom)
    changes |= successes.record_successes(with_changes(state, changes), runs, custom)
    after = with_changes(state, changes)
    failures = [runs.by_slot[slot_ms] for slot_ms in kept_failure_slots(after) if slot_ms in runs.by_slot]
    failures = [withdrawals.with_cancellation(after, run) for run in failures]
    open_failures = find_open_failures(after, failures, runs.last_success)

    # For a function without `ctx`, find the time before which all work is done. Include the time in the record, because
    # the history can lack a success. For example, a call may return after the store has ended its run as unsuccessful.
    done_ms = state.facts.done_until_ms or rules.MIN_TIME_MS
    for success in runs.successes:
        done_ms = max(done_ms, done_until_ms(success))
    return Review(after, failures, open_failures, changes, done_ms)
