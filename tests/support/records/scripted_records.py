"""`Records` on a store whose requests can fail or be overtaken by a rival, and whose waits take virtual time."""

from dataclasses import dataclass
from datetime import timedelta

import pytest

from leaselib import MemoryStore, StoreError
from leaselib._leases.requests import GetJobStates
from leaselib._leases.run_input import RunInput
from leaselib._util import clock
from tests.support.records import stored_runs
from tests.support.records.job_records import START, Records

ALWAYS = 10**9


def malformed(job="job"):
    return StoreError("A run is malformed.", job=job)


def outage(job=None):
    """Return the error of an unreachable store or, with `job`, a transient error of that job alone."""
    return StoreError("The store is down.", transient=True, job=job)


@dataclass
class _Step:
    kind: type
    action: object
    skip: int
    times: int


class ScriptedStore(MemoryStore):
    """`unreadable` has the error of each job whose state cannot be read, and `sent` has all requests."""

    def __init__(self, clock):
        super().__init__(clock=clock)
        self.unreadable = {}
        self.sent = []
        self._steps = []

    def damage(self, *jobs):
        self.unreadable |= {job: malformed(job) for job in jobs}

    def before(self, kind, action, *, skip=0, times=1):
        """Call `action(request)` before the next requests of a class. A StoreError from it becomes the response."""
        self._steps.append(_Step(kind, action, skip, times))

    def fail(self, kind, error, **options):
        def raise_error(_):
            raise error

        self.before(kind, raise_error, **options)

    def send_batch(self, requests, timeout=10):
        return [self._respond(request, timeout) for request in requests]

    def _respond(self, request, timeout):
        self.sent.append(request)
        try:
            self._take_steps(request)
        except StoreError as error:
            return error
        (response,) = super().send_batch([request], timeout)
        if isinstance(request, GetJobStates):
            return [self.unreadable.get(state.job, state) for state in response]
        return response

    def _take_steps(self, request):
        steps, self._steps = self._steps, []  # An action's own requests take no steps.
        try:
            for step in steps:
                if not isinstance(request, step.kind):
                    continue
                if step.skip:
                    step.skip -= 1
                elif step.times:
                    step.times -= 1
                    step.action(request)
        finally:
            self._steps += steps


class ScriptedRecords(Records):
    """Each wait of a caller advances the clock, and then calls the first of the remaining `on_wait`."""

    def __init__(self):
        super().__init__()
        self.store = ScriptedStore(self)
        self.on_wait = []

    def sleep(self, seconds):
        self.set_time(0, 0, (self.now - START + timedelta(seconds=seconds)).total_seconds())
        if self.on_wait:
            self.on_wait.pop(0)()

    def rerun(self, job, slot, status, **fields):
        """Start a rerun of a slot now, and return its own slot."""
        fields |= {"reason": "manual", "sets_due": False, "run_input": RunInput(clock.to_ms(slot)).encode()}
        return stored_runs.run(self.store, job, status, slot_ms=self.wall_ms(), **fields)


@pytest.fixture
def scripted(monkeypatch):
    """Return a store with one running instance, `a`, of the group `v1`. It has the handler `remind`."""
    records = ScriptedRecords()
    monkeypatch.setattr(clock.SYSTEM, "boot_ms", records.wall_ms)
    monkeypatch.setattr(clock, "sleep", records.sleep)
    records.start("a", handlers=("remind",))
    return records
