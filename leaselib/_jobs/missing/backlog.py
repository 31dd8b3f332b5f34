"""Find a late *run's backlog*: the job's later slots that were already due when the run started.

    slots       :10   :15   :20        :25
    run of :10  ...waits for a thread [=====]

Here the run of :10 starts late, so :15 and :20 are its backlog. With `overlap="skip"`, they wait briefly for the run to
end (see `planner.end_of_wait_ms`), and are given up if it takes longer. If each slot of the job needs its own call (see
`kinds`), they count as lost instead of skipped, because no run was in their way when they came due.

The slot :25 is an ordinary overlap.
"""

from leaselib._jobs.definitions.slots import latest_slot_ms, next_slot_ms
from leaselib._leases.records import IMPORT_RUNNER, JobState, RunRecord
from leaselib._leases.rules import first_start_ms
from leaselib.schedules import Schedule


def backlog_times(run: RunRecord) -> range:
    """Return the times after a run's slot up to its start. The job was not running when their slots came due."""
    first_attempt, runner = (run.past[0].number, run.past[0].runner) if run.past else (run.attempt, run.runner)
    if first_attempt != 1 or runner == IMPORT_RUNNER:
        return range(0)  # The record does not show when the run really started.
    return range(run.slot_ms + 1, first_start_ms(run) + 1)


def end_of_backlog_ms(state: JobState, schedule: Schedule, refused_ms: int, now_ms: int) -> int:
    """Return the last slot to give up together with `refused_ms`, which the store has refused as an overlap.

    Usually that is `refused_ms` itself. But if `refused_ms` is in a live run's backlog, give up the rest of the backlog
    with it, because the job could stay behind for good if those slots waited for the run one after another.
    """
    if state.facts.due_ms != next_slot_ms(schedule, refused_ms):
        return refused_ms  # The job has moved on, or has another schedule.
    for run in state.unfinished:
        times = backlog_times(run)
        if run.live(now_ms) and refused_ms in times:
            last_ms = latest_slot_ms(schedule, min(times[-1], now_ms))
            if last_ms is not None and next_slot_ms(schedule, last_ms) is None:
                # Do not give up the schedule's final slot here. For a stored job, it waits until the run has ended.
                last_ms = latest_slot_ms(schedule, last_ms - 1)
            return max(refused_ms, last_ms or refused_ms)
    return refused_ms
