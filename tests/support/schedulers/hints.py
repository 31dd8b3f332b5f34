"""A web process and a dedicated worker, which share a store and pass hints."""

import threading
from contextlib import contextmanager
from unittest import mock

from leaselib import Scheduler
from leaselib._engine.core.stored_poll import hinted_jobs
from leaselib._leases.formats.hints import Hint
from leaselib._system.hosts import web_requests
from tests.support.waiting import until

RARE_POLLS = {"poll_interval": "1h", "heartbeat": "1h", "lease": "3h"}
"""With these options, only a hint makes a worker find a new job during a test."""


@contextmanager
def request():
    """Let the block be a web request."""
    web_requests.begin()
    try:
        yield
    finally:
        web_requests._end()


def enqueue_in_request(web):
    with request():
        return web.enqueue("mail")


def leaselib_threads():
    return [thread.name for thread in threading.enumerate() if thread.name.startswith("leaselib-")]


class Worker:
    """A scheduler with the handler `mail`. `ran` has the jobs that have run, and `hinted` those that a hint named."""

    def __init__(self, url, **options):
        self.ran, self.hinted = [], []
        self.scheduler = Scheduler(url, **options)
        self.scheduler.handler("mail")(lambda ctx: self.ran.append(ctx.job))

    def wait_until_listening(self, web):
        """Wait until a hint from a scheduler arrives."""
        self.hinted.clear()

        def has_arrived():
            web.store._send_hints([Hint("mail", "probe", 0).encode()])
            return "probe" in self.hinted

        until(has_arrived, "the worker's subscription")

    def assert_prompt(self, web):
        self.wait_until_listening(web)
        name = enqueue_in_request(web)
        until(lambda: name in self.hinted and name in self.ran, "the hinted job")


@contextmanager
def dedicated_worker(url, **options):
    worker = Worker(url, **options)
    engine = worker.scheduler.start()._internals.launcher.runtime
    end_jitter = hinted_jobs.end_jitter

    def record_hint(core, name, slot_ms, now_ms):
        end_jitter(core, name, slot_ms, now_ms)
        if core is engine.coordinator.core:
            worker.hinted.append(name)

    thread = threading.Thread(target=worker.scheduler.run_forever)
    with mock.patch.object(hinted_jobs, "end_jitter", record_hint):
        thread.start()
        try:
            until(lambda: "leaselib-hints" in leaselib_threads(), "the thread for hints")
            yield worker
        finally:
            worker.scheduler.stop()
            thread.join()
            until(lambda: "leaselib-hints" not in leaselib_threads(), "the end of the thread for hints")


@contextmanager
def web_process(url):
    """Yield a scheduler that is not started."""
    web = Scheduler(url)
    with web.store:
        web.store.ping()
        yield web
