"""Build the state of a minutely job by hand, for tests of pure functions. `M` is a minute, and `NOW` is minute 10.5."""

import json

from leaselib import At, Every
from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._leases.metadata import QUEUED_DEADLINE_MS
from leaselib._leases.records import JobState, RunRecord
from leaselib._leases.run_input import RunInput
from leaselib._util.clock import from_ms

M = 60_000
NOW = 10 * M + 30_000
MINUTELY = Every(60)
ONE_OFF = At(from_ms(8 * M))


def run(slot_ms, status="success", rerun_of=None, **fields):
    """Return a run that started at its slot. If it is running, its lease is live."""
    reason = "scheduled" if rerun_of is None else "manual"
    record = RunRecord("job", slot_ms, status, 1, 0, "token", "a", 1, M, NOW + M, False, reason, slot_ms)
    return record._replace(run_input=RunInput(rerun_of).encode(), **fields)


def job(*runs, text="every 1 min", **metadata):
    """Return a job in code whose schedule has the description `text`. The newest run comes last."""
    metadata = {key: value for key, value in {"imported_schedule": text, **metadata}.items() if value is not None}
    unfinished = tuple(record for record in runs if record.status == "running")
    return JobState("job", unfinished, metadata, runs[-1] if runs else None)


def stored_job(*runs, text="every 1 min", **metadata):
    definition = StoredDefinition("send", text, {}, {}).encode()
    return job(*runs, text=None, **{"version": "1", "stored": definition, **metadata})


def lost(first, last, reason="missed"):
    """Return the stored range of lost slots between two minutes."""
    entry = [first * M, last * M, reason, last - first + 1]
    return entry if first == last else [*entry, "every 1 min"]


def queued(rerun_of_ms, slot_ms=None):
    """Return the metadata of a queued rerun. With `slot_ms`, it has started."""
    return {f"request:{rerun_of_ms}": [QUEUED_DEADLINE_MS, slot_ms, rerun_of_ms]}


def registered(holder="group", text="every 1 min", at_ms=0, **options):
    """Return the metadata of a registration. Without `text`, the holder has removed the job."""
    definition = text and json.dumps({"schedule": text, **options})
    return {f"registered:{holder}": [definition, at_ms, at_ms]}
