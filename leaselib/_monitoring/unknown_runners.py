"""Detect instances that start runs without reporting their presence, as the early builds of release 0.1 do.

Only their runs reveal them. Each call samples one batch of the jobs in code, and the batch changes every minute.
"""

from __future__ import annotations

from leaselib._model.fleet import Fleet
from leaselib._model.records import IMPORT_RUNNER, JobState, Record
from leaselib._model.requests import FindJobs, ListRuns
from leaselib._monitoring.causes import format_utc
from leaselib._util.clock import from_ms, to_ms
from leaselib.stores import DEFAULT_TIMEOUT_S, Store

SAMPLED_JOBS = 50
MAX_EXAMINED_JOBS = 3
EXAMINED_RUNS = 100
MIN_AGE_MS = 5_000
"""A new instance may start a run shortly before its first report."""
MAX_AGE_MS = 180_000


def unknown_runner_warning(store: Store, fleet: Fleet, now_ms: int, timeout: float = DEFAULT_TIMEOUT_S) -> str | None:
    """Return a message if an instance that is not in the fleet has recently started a run."""
    known = {IMPORT_RUNNER, *(instance.name for instance in fleet.instances)}
    # Earlier runs are no evidence, because their instance may have been stopped for the upgrade.
    since_ms = max(now_ms - MAX_AGE_MS, min((to_ms(instance.since) for instance in fleet.running), default=0))

    def is_unknown(run: Record) -> bool:
        return run.runner not in known and run.reason != "manual" and run.started_ms >= since_ms

    suspects = [run.job for run in _sample_newest_runs(store, now_ms, timeout) if is_unknown(run)]
    for job in suspects[:MAX_EXAMINED_JOBS]:
        for run in store.send_request(ListRuns(job, EXAMINED_RUNS), timeout):
            if is_unknown(run) and run.started_ms <= now_ms - MIN_AGE_MS:
                return (
                    f"{run.runner} started job {job!r} at {format_utc(from_ms(run.started_ms))}, but is not a known "
                    "instance. Unless it crashed as it started, it runs leaselib 0.1, which is too old to share this "
                    "store and may ignore pauses. No run starts twice. Stop or upgrade it, then run `leaselib repair`."
                )
    return None


def _sample_newest_runs(store: Store, now_ms: int, timeout: float) -> list[Record]:
    query = FindJobs("code", limit=SAMPLED_JOBS, count_limit=100 * SAMPLED_JOBS)
    found = store.send_request(query, timeout)
    if found.total > SAMPLED_JOBS:
        offset = now_ms // 60_000 * SAMPLED_JOBS % found.total
        found = store.send_request(query._replace(offset=offset), timeout)
    states = store.job_states([member.job for member in found.jobs], 1, timeout=timeout).values()
    return [state.newest for state in states if isinstance(state, JobState) and state.newest is not None]
