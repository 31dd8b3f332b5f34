"""Write the presence reports and job records that instances and `put_job` would write, on a clock that tests set."""

import json
from datetime import UTC, datetime, timedelta

from leaselib import MemoryStore
from leaselib._engine.runtime.housekeeping.overdue import find_overdue
from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._jobs.definitions.slots import read_schedule
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.metadata import Pause
from leaselib._leases.requests import PutEntry, UpdateJobMetadata
from leaselib._monitoring.listing import JobListing
from leaselib._util.clock import from_ms, to_ms

START = datetime(2026, 3, 2, tzinfo=UTC)
HOUR = timedelta(hours=1)
HOURLY = "every 1 h"


def job_page(store, job_filter="all", *, search="", offset=0, limit=100):
    """Return one page of the job list, as the CLI and the dashboard read it."""
    return JobListing(store._bind(10), None).page(job_filter, search, offset, limit)


class Records:
    """A store with simulated instances. By default it is a memory store, and this object is its clock."""

    def __init__(self, store=None):
        self.now = START + timedelta(seconds=1) if store is None else store.now()
        self.store = MemoryStore(clock=self) if store is None else store
        self.running = {}

    def wall_ms(self):
        return to_ms(self.now)

    def set_time(self, hour, minute=0, second=0):
        """Set the clock, and let the running instances report. Hours above 23 fall on later days."""
        self.now = START + timedelta(hours=hour, minutes=minute, seconds=second)
        for info in self.running.values():
            self._report(info)

    def start(self, name, group="v1", **fields):
        self.running[name] = InstanceInfo(name, "1", 4, self.wall_ms(), group=group, **fields)
        self._report(self.running[name])
        return self.running[name]

    def stop(self, name):
        self._report(self.running.pop(name)._replace(stopped=True))

    def crash(self, name):
        del self.running[name]

    def _report(self, info):
        self.store.send_request(PutEntry(EntryKind.INSTANCES, info.entry_name, info.encode()))

    def register(self, job, schedule=HOURLY, holder="v1", **fields):
        now_ms = self.wall_ms()
        definition = json.dumps({"schedule": schedule, "function": "app.work", **fields})
        self.update(job, **{f"registered:{holder}": [definition, now_ms, now_ms]}, removed=None, expires=None)
        if "since" not in self.metadata(job):
            parsed = read_schedule(schedule)
            self.update(job, since=now_ms, due=parsed and parsed.next_ms(now_ms), overdue_after=75_000)

    def put(self, job, schedule, handler="remind", **kwargs):
        now_ms = self.wall_ms()
        stored = StoredDefinition(handler, schedule.describe(), kwargs, {}).encode()
        due_ms = schedule.next_ms(now_ms) or schedule.latest_ms(now_ms)
        times = {"since": now_ms, "due": due_ms, "overdue_after": 75_000 + max(0, now_ms - due_ms)}
        self.update(job, stored=stored, version="1", handler=handler, retention=3_600_000, **times)

    def lose(self, job, slot, reason="missed"):
        self.update(job, lost=[[to_ms(slot), to_ms(slot), reason, 1]], lost_at=self.wall_ms())

    def pause_handler(self, handler, until=None):
        pause = Pause(until and to_ms(until), self.wall_ms(), "ann", "")
        self.store.send_request(PutEntry(EntryKind.HANDLER_PAUSES, handler, pause.encode()))

    def update(self, job, **changes):
        self.store.send_request(UpdateJobMetadata.of(job, changes))

    def metadata(self, job):
        return self.store.job_states([job], 0)[job].metadata

    def run(self, job, status="success", lease=30, error=None):
        """Start a run now without moving the due slot. None leaves it unfinished."""
        token = f"{job} {self.now}"
        assert self.store.claim(job, self.now, token, "a", lease=lease).outcome == "won"
        if status is not None:
            assert self.store.finish(job, self.now, token, status, error)
        return job, self.now, token

    def scan(self):
        """Return the reason for each overdue slot, keyed by the job and the time since START."""
        slots = find_overdue(self.store, lambda: True)
        return {f"{slot.job} {from_ms(slot.slot_ms) - START}": slot.reason for slot in slots}
