"""Write the entries that a running instance would write, without starting one."""

import json

from leaselib._jobs.definitions.registry import newest_registration, registrations_of
from leaselib._jobs.definitions.slots import read_schedule
from leaselib._leases.formats.entries import EntryKind, short_digest
from leaselib._leases.formats.progress import RunKey
from leaselib._leases.requests import PutEntry, UpdateJobMetadata
from leaselib._util.clock import to_ms


def register_instance(store, name, jobs, since_ms, **extra_fields):
    """Store an instance's report and register its jobs. `jobs` maps each name to a schedule text or a definition."""
    definitions = {job: _definition(value) for job, value in jobs.items()}
    group = short_digest(json.dumps(definitions, sort_keys=True))
    related = set()
    for job, state in store.job_states(definitions, 0).items():
        registrations = registrations_of(getattr(state, "metadata", {}))
        related.update(registrations)
        if group not in registrations:
            _register(store, job, definitions[job], group, newest_registration(registrations.values()), since_ms)
    report = {"version": "0.1.0", "workers": 4, "since": since_ms, "jobs": "", "group": group, "job_count": len(jobs)}
    report |= {"related": sorted(related - {group}), **extra_fields}
    store.send_request(PutEntry(EntryKind.INSTANCES, name, json.dumps(report)), 5)


def _definition(value):
    return {"schedule": "custom", **value} if isinstance(value, dict) else {"schedule": value}


def _register(store, job, definition, group, previous, since_ms):
    changes = {f"registered:{group}": [json.dumps(definition, sort_keys=True), since_ms, since_ms]}
    changes |= {"overdue_after": definition.get("max_late_ms", 60_000) + 15_000, "removed": None, "expires": None}
    if previous is None or previous.fields()["schedule"] != definition["schedule"]:
        schedule = read_schedule(definition["schedule"])
        changes |= {"since": since_ms, "due": schedule and schedule.next_ms(since_ms - 1)}
    store.send_request(UpdateJobMetadata.of(job, changes), 5)


def report_progress(store, job, slot, done, total, text="", *, runner_time_ms=0):
    """Store a progress report, as `ctx.progress` does."""
    key = RunKey(job, to_ms(slot)).encode()
    store.send_request(PutEntry(EntryKind.PROGRESS, key, json.dumps([done, total, text, runner_time_ms])), 5)
