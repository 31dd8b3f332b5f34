"""Run schedulers in the test process and record their events."""

import itertools
from contextlib import ExitStack, contextmanager

from leaselib import Scheduler
from leaselib.events import EVENT_NAMES
from tests.support.waiting import until


class EventLog:
    """The events of several schedulers."""

    def __init__(self):
        self.events = []

    @contextmanager
    def running(self, *schedulers):
        """Run the schedulers for the duration of the block."""
        with ExitStack() as stack:
            for scheduler in schedulers:
                for name in EVENT_NAMES:
                    scheduler.on(name, self._record)
                stack.enter_context(scheduler)
            yield self

    def _record(self, event):
        self.events.append(event)

    def find(self, name, **attributes):
        named = [event for event in self.events if event.name == name]
        return [event for event in named if all(getattr(event, key) == value for key, value in attributes.items())]

    def wait_for(self, name, count=1, **attributes):
        until(lambda: len(self.find(name, **attributes)) >= count, f"{count} {name} events with {attributes}", 40)

    def wait_for_more_successes(self, jobs, count):
        targets = {job: len(self.find("success", job=job)) + count for job in jobs}
        for job, target in targets.items():
            self.wait_for("success", target, job=job)

    def started_slots(self, job):
        return sorted(event.slot for event in self.find("start", job=job, attempt=1))

    def assert_no_duplicates(self, job):
        slots = self.started_slots(job)
        assert len(slots) == len(set(slots))

    def assert_ran_every_second(self, job):
        """Assert that each slot from the first start to the last one started exactly once."""
        slots = self.started_slots(job)
        assert {(later - earlier).total_seconds() for earlier, later in itertools.pairwise(slots)} == {1}
        # At startup, an instance may skip the catch-up slot in favor of the next one.
        assert [event for event in self.find("skip", job=job) if event.slot > slots[0]] == []


def ticking_schedulers(url, jobs):
    """Return a context manager that runs two instances with jobs due every second, and yields their EventLog."""
    schedulers = [Scheduler(url, lease=6, heartbeat=1, jitter=0.1, stop_timeout=5) for _ in range(2)]
    for scheduler in schedulers:
        for job in jobs:
            # With overlap="skip", a slow finish would legitimately skip the next slot.
            scheduler.every(seconds=1, name=job, overlap="allow")(lambda: None)
    return EventLog().running(*schedulers)
