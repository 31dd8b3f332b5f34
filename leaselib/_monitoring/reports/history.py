"""Read one job's history, as `leaselib runs` and the dashboard show it."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from leaselib._leases.requests import GetRun
from leaselib._leases.views import Run
from leaselib._monitoring.outcomes import Gap, GapKind
from leaselib._monitoring.reports.display import last_harmless_skip
from leaselib._monitoring.reports.gaps import CONTEXT_RUNS, find_gaps
from leaselib._monitoring.views import JobView
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from leaselib.stores import Store


class History(NamedTuple):
    """A job's latest runs and its *gaps*, which are ranges of slots with no run to show. Both are newest first.

    A gap can be older than all these runs if the job lists it as missing or in doubt.
    """

    runs: Sequence[Run]
    gaps: Sequence[Gap] = ()

    def entries(self) -> list[Run | Gap]:
        """Return the runs and the gaps in one list, newest first."""
        entries: list[Run | Gap] = [*self.runs, *self.gaps]
        return sorted(entries, key=lambda entry: entry.slot if isinstance(entry, Run) else entry.last, reverse=True)


def read_history(store: Store, job: JobView, limit: int, now: datetime, timeout: float) -> History:
    """Return up to `limit` runs with the gaps among them, and all ranges that are listed as missing."""
    state = store.job_states([job.name], 1, timeout)[job.name]
    if isinstance(state, StoreError):
        raise state
    # Read the runs after the record. Otherwise a slot that starts between the two reads would look like a gap.
    runs = store.runs(job.name, limit + CONTEXT_RUNS, timeout=timeout)
    gaps = find_gaps(state, runs, to_ms(now))
    skip = last_harmless_skip(job)
    # Add the last recorded skip if `find_gaps` could not derive it, for example because the schedule is custom.
    if skip is not None and not _is_accounted_for(skip.slot, runs, gaps):
        kind: GapKind = "overlap" if skip.reason == "overlap" else "skipped"
        gaps.append(Gap(skip.slot, skip.slot, 1, kind, skip.reason, skip.count))
    if len(runs) > limit:  # The older runs were read only as context, so their gaps are not shown.
        gaps = [gap for gap in gaps if gap.is_listed or gap.kind == "doubt" or gap.last > runs[limit - 1].slot]
    return History(runs[:limit], sorted(gaps, reverse=True))


def _is_accounted_for(slot: datetime, runs: Sequence[Run], gaps: Sequence[Gap]) -> bool:
    """Return whether the history already shows a slot: as a run, as a successful rerun, or in a gap."""
    for run in runs:
        if run.slot == slot:
            return True
        if run.rerun_of == slot and run.status == "success":
            return True
    return any(gap.first <= slot <= gap.last for gap in gaps)


def runs_at(store: Store, job: str, slots: Iterable[datetime], timeout: float) -> list[Run]:
    """Return the runs of these slots. Omit a slot if it has no run, or if its run cannot be read."""
    requests = [GetRun(job, to_ms(slot)) for slot in slots]
    if not requests:
        return []
    runs = []
    for response in store.send_batch(requests, timeout):
        if isinstance(response, StoreError):
            if response.job is None:  # The store has failed, and not just one record.
                raise response
        elif response is not None:
            runs.append(response.to_run())
    return runs


def failed_runs(store: Store, job: JobView, recent: Iterable[Run], timeout: float) -> list[Run]:
    """Return the unsuccessful runs in `recent`, and the older ones that `job.failures` names, newest first."""
    runs = {run.slot: run for run in recent if run.status in ("failed", "interrupted")}
    older = runs_at(store, job.name, [slot for slot in job.failures if slot not in runs], timeout)
    return sorted([*runs.values(), *older], key=lambda run: run.slot, reverse=True)


def reruns_by_slot(runs: Sequence[Run]) -> defaultdict[datetime, list[Run]]:
    """Group the reruns among some runs by the slot that they repeat, oldest first."""
    reruns = defaultdict(list)
    for _, run in sorted({run.slot: run for run in runs}.items()):
        if run.rerun_of is not None:
            reruns[run.rerun_of].append(run)
    return reruns
