"""Write the entries that a running instance would write, without starting one."""

import json

from leaselib._model.metadata import EntryKind, RunKey
from leaselib._model.requests import PutEntry
from leaselib._util.clock import to_ms


def register_instance(store, name, jobs, since_ms, **extra_fields):
    """Store an instance's presence report. `jobs` maps each name to a schedule text or a complete definition."""
    definitions = {job: value if isinstance(value, dict) else {"schedule": value} for job, value in jobs.items()}
    text = json.dumps(definitions, sort_keys=True)  # The text also serves as its own digest.
    report = {"version": "0.1.0", "workers": 4, "since": since_ms, "jobs": text, **extra_fields}
    entries = [PutEntry(EntryKind.JOB_DEFINITIONS, text, text), PutEntry(EntryKind.INSTANCES, name, json.dumps(report))]
    store.send_requests(entries, 5)


def report_progress(store, job, slot, done, total, text="", *, runner_time_ms=0):
    """Store a progress report, as `ctx.progress` does."""
    key = RunKey(job, to_ms(slot)).encode()
    store.send_request(PutEntry(EntryKind.PROGRESS, key, json.dumps([done, total, text, runner_time_ms])), 5)
