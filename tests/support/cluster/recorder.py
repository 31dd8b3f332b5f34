"""Record the events of a scheduler that runs in the test's own process."""

import contextlib
import threading
import time

from leaselib import open_store
from leaselib._jobs.config.options import job_options
from leaselib._util.clock import to_ms
from leaselib.events import EVENT_NAMES
from tests.support import history
from tests.support.cluster.journal import matches
from tests.support.cluster.stores import all_runs
from tests.support.cluster.timing import LEASE_S, SLACK_S
from tests.support.history import audit, processes
from tests.support.waiting import until


class Recorder:
    """A thread-safe listener for all events. `facts` holds them in the journal's format."""

    def __init__(self, scheduler):
        self.scheduler = scheduler
        self.facts = []
        self._events = []
        self._changed = threading.Condition()
        for name in EVENT_NAMES:
            scheduler.on(name, self._record)

    def _record(self, event):
        fact = {
            "t": time.monotonic(),
            "fact": "event",
            "pid": event.runner,
            "event": event.name,
            "job": event.job,
            "slot": None if event.slot is None else to_ms(event.slot),
            "attempt": event.attempt,
            "token": event.token,
            "reason": event.reason,
        }
        with self._changed:
            self.facts.append(fact)
            self._events.append(event)
            self._changed.notify_all()

    def events(self, name, **filters):
        """Return the events with this name whose attributes pass the filters."""
        with self._changed:
            named = [event for event in self._events if event.name == name]
        return [event for event in named if matches({field: getattr(event, field) for field in filters}, filters)]

    def wait(self, name, within_s=8, count=1, **filters):
        """Wait for `count` matching events and return the last of them."""
        with self._changed:
            arrived = self._changed.wait_for(lambda: len(self.events(name, **filters)) >= count, within_s)
            assert arrived, f"Expected {count} x {name} {filters} within {within_s} s, got {self._events}"
        return self.events(name, **filters)[count - 1]

    def all_attempts_ended(self):
        with self._changed:
            started = {event.token for event in self._events if event.name == "start"}
            ended = {event.token for event in self._events if event.name in processes.LAST}
        return started <= ended


def recorded_history(recorders, url, store_audit):
    """Build the history of stopped schedulers from their events and their store."""
    # A handler can outlive stop(). If its final event never comes, the invariants report that.
    with contextlib.suppress(AssertionError):
        until(lambda: all(recorder.all_attempts_ended() for recorder in recorders), "final events", SLACK_S + LEASE_S)

    facts = []
    options_by_job = {}
    for recorder in recorders:
        facts += recorder.facts
        for job in recorder.scheduler.jobs.values():
            options_by_job.setdefault(job.name, []).append(job_options(job.options))
    facts += [{**fact, "fact": "main-end"} for fact in facts if fact["event"] == "stopped"]
    profiles = {name: history.JobProfile.of(options) for name, options in options_by_job.items()}

    tokens = {fact["token"] for fact in facts}
    with contextlib.closing(open_store(url)) as store:
        runs = [run for run in all_runs(store) if run.status == "running" or run.token in tokens]
        decisions = [] if store_audit is None else audit.decisions(store_audit.changes(), profiles, store.namespace)
    return history.History(decisions, facts, runs, profiles)
