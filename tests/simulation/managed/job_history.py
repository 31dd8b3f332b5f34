"""What was asked of a job and what happened to it over time, read from the store's decisions."""

import json
import math
from collections import defaultdict
from dataclasses import dataclass
from functools import cached_property

from leaselib import At
from leaselib.schedules import parse_schedule
from tests.simulation.managed.generator import MAX_LATE_S

OVERDUE_GRACE_MS = 15_000
DEFAULT_MAX_LATE_MS = 60_000


@dataclass
class Phase:
    """A period in which a job's definition, override and pause stay the same. `schedule` is None without a job."""

    since_ms: int
    until_ms: float
    schedule_text: str | None
    definition: dict | None
    paused_until_ms: float

    @cached_property
    def schedule(self):
        return None if self.schedule_text is None else parse_schedule(self.schedule_text)

    @property
    def is_one_off(self):
        return isinstance(self.schedule, At)

    @property
    def allowance_ms(self):
        """How long after a slot the job is overdue."""
        is_limited = self.definition is None or "max_late" in self.definition["options"]
        return OVERDUE_GRACE_MS + (MAX_LATE_S * 1_000 if is_limited else DEFAULT_MAX_LATE_MS)


class JobHistory:
    """The phases, claims and runs of one job.

    Attributes:
        starts: The claims that started a new run.
    """

    def __init__(self, plan, name, entries):
        self.name = name
        self.plan = plan.job(name)
        self.entries = entries
        self.claims = [entry for entry in entries if entry.op == "claim"]
        self.starts = [entry for entry in self.claims if _starts_a_run(entry)]
        self.phases = []
        previous = None
        for entry in entries:
            settings = self._settings(entry.metadata_after)
            if settings != previous:
                if self.phases:
                    self.phases[-1].until_ms = entry.now_ms
                self.phases.append(Phase(entry.now_ms, math.inf, *settings))
                previous = settings

    def _settings(self, metadata):
        definition = json.loads(metadata["stored"]) if "stored" in metadata else None
        schedule = None
        if "since" in metadata:
            defined = f"every {self.plan.interval_ms // 1_000} s" if definition is None else definition["schedule"]
            schedule = metadata.get("schedule", [None])[0] or defined
        paused_until_ms = metadata.get("paused", [0])[0]
        return schedule, definition, math.inf if paused_until_ms is None else paused_until_ms

    def phases_between(self, since_ms, until_ms):
        return [phase for phase in self.phases if phase.since_ms <= until_ms and phase.until_ms >= since_ms]

    def leased_periods(self):
        """Return the periods during which a run held a lease."""
        periods = {}
        for entry in self.entries:
            for record in entry.puts:
                ended_ms = record.ended_ms if record.status in ("success", "failed") else record.lease_end_ms
                periods[record.token] = (record.started_ms, ended_ms)
        return list(periods.values())


def _starts_a_run(entry):
    record = entry.response.record
    is_first_attempt = entry.response.outcome == "won" and record.attempt == 1
    return is_first_attempt and record.started_ms == entry.now_ms


def job_histories(cluster):
    entries = defaultdict(list)
    for entry in cluster.entries:
        entries[entry.job].append(entry)
    return {name: JobHistory(cluster.plan, name, entries[name]) for name in sorted(entries)}
