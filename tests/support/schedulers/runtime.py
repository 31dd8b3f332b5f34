"""Helpers for tests that run a real, threaded scheduler in the test process."""

import threading
from contextlib import contextmanager
from functools import partial

from leaselib import Every, MemoryStore, Scheduler
from leaselib._engine.runtime.engine import Engine
from leaselib._engine.runtime.settings import RuntimeSettings
from leaselib.events import EVENT_NAMES
from tests.support.waiting import until

RARELY = Every(days=36_500)
WAIT_S = 20.0
RUN_EVENTS = ("start", "success", "failed", "lost", "interrupted")


class BlockingStore(MemoryStore):
    """Blocks batches that contain one of the given request types until `unblock` is set."""

    def __init__(self, *blocked_types):
        super().__init__()
        self.blocked_types = blocked_types
        self.is_blocking = threading.Event()
        self.unblock = threading.Event()

    def execute(self, requests, timeout):
        if any(isinstance(request, self.blocked_types) for request in requests):
            self.is_blocking.set()
            assert self.unblock.wait(2 * WAIT_S)
        return super().execute(requests, timeout)


class EventRecorder:
    """Collects a scheduler's events."""

    def __init__(self, scheduler):
        self.events = []
        for name in EVENT_NAMES:
            scheduler.on(name, self.events.append)

    def named(self, *names):
        return [event for event in self.events if event.name in names]

    def wait(self, *names, count=1):
        """Wait for `count` events with one of these names, and return the last of them."""
        until(lambda: len(self.named(*names)) >= count, f"{count} of the events {names}")
        return self.named(*names)[count - 1]

    def names(self):
        """Return the names of the events that concern runs."""
        return [event.name for event in self.named(*RUN_EVENTS)]


class RunningScheduler(EventRecorder):
    """A started scheduler with its engine and events."""

    def __init__(self, store, settings, options):
        self.scheduler = Scheduler(store, **{"catch_up": 0, **options})
        super().__init__(self.scheduler)
        self.scheduler._internals.launcher.runtime_factory = partial(Engine, settings=RuntimeSettings(**settings))
        self.engine = self.scheduler.start()._internals.launcher.runtime

    def run(self, handler, name="job", **options):
        """Register a job, start it manually and return the claim's outcome."""
        self.scheduler.add(handler, RARELY, name=name, **options)
        return self.scheduler.run_now(name)


@contextmanager
def started(store=None, *, settings=None, **options):
    """Run a scheduler for the duration of the block. `settings` overrides fields of RuntimeSettings."""
    app = RunningScheduler(store or MemoryStore(), settings or {}, options)
    try:
        yield app
    finally:
        if isinstance(store, BlockingStore):
            store.unblock.set()
        app.scheduler.stop()


def run_once(handler, **options):
    """Run a handler on a new scheduler and return its `success` or `failed` event."""
    with started(**options) as app:
        assert app.run(handler) == "won"
        return app.wait("success", "failed")


def refuse_threads(monkeypatch, prefix):
    """Make starting a thread fail if its name begins with `leaselib-<prefix>`."""
    original_start = threading.Thread.start

    def start(thread):
        if thread.name.startswith(f"leaselib-{prefix}"):
            raise RuntimeError("can't start new thread")
        original_start(thread)

    monkeypatch.setattr(threading.Thread, "start", start)


def thread_names(prefix):
    """Return the names of the live threads that begin with `leaselib-<prefix>`."""
    return [thread.name for thread in threading.enumerate() if thread.name.startswith(f"leaselib-{prefix}")]
