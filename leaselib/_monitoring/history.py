"""Read one job's history, as `leaselib runs` and the dashboard show it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from datetime import datetime

from leaselib._model.requests import GetRun
from leaselib._model.views import Run
from leaselib._monitoring.views import JobView
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from leaselib.stores import Store


def runs_at(store: Store, job: str, slots: Iterable[datetime], timeout: float) -> list[Run]:
    """Return the runs for those of the slots that have a readable one."""
    requests = [GetRun(job, to_ms(slot)) for slot in slots]
    runs = []
    for response in store.send_batch(requests, timeout) if requests else []:
        if isinstance(response, StoreError):
            if response.job is None:
                raise response
        elif response is not None:
            runs.append(response.to_run())
    return runs


def failed_runs(store: Store, job: JobView, recent: Iterable[Run], timeout: float) -> list[Run]:
    """Return the unsuccessful runs among the recent ones and those that the store has retained, newest first."""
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
