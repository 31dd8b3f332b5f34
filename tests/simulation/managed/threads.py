"""Run blocking code, such as a `Store` method, on virtual time.

Each task has a virtual thread. The event loop resumes it and waits until it blocks again, so the history is repeatable.
"""

import math
import threading
from random import Random

from leaselib._model.requests import Ping
from leaselib.stores import MemoryStore
from tests.simulation.network import Transmission, choose_route
from tests.support.harness import REQUEST_KINDS, SentBatch, SentRequest

_current = threading.local()


class _Killed(BaseException):
    """Unwinds a task that will never be resumed."""


class Task:
    """A call of `function(store)` in a process, which is a member or a client.

    Attributes:
        requests: The requests that the task has sent.
    """

    def __init__(self, process, name, function):
        self.done = False
        self.requests = []
        self._process = process
        self._cluster = process.world
        self._random = Random(f"{self._cluster.seed}-net-{name}")
        self._function = function
        self._name = name
        self._kernel = self._cluster.kernel
        self._loop_thread = None
        self._value = None
        self._error = None
        self._thread = self._kernel.spawn(self._run, delay_s=math.inf)
        self._cluster.at(self._cluster.now_ms, process, self._resume)

    def sleep(self, seconds):
        self._cluster.at(self._cluster.now_ms + round(seconds * 1_000), self._process, self._resume)
        self._suspend()

    def execute(self, requests, timeout_s):
        """Send a batch over the simulated network and return the responses."""
        self.requests += requests
        batch = SentBatch("main", [self._describe(request) for request in requests], round(timeout_s * 1_000))
        route = choose_route(self._random, self._cluster, self._process.host.name, batch.channel)
        Transmission(self._process, batch, self._resume).send(route)
        return self._suspend()

    def close(self):
        if not self.done:
            self._resume(_Killed)

    def _describe(self, body):
        kind = "probe" if isinstance(body, Ping) and body.write else REQUEST_KINDS[type(body)]
        return SentRequest(self._name, kind, getattr(body, "job", ""), None, self._cluster.now_ms, body)

    def _run(self):
        try:
            _current.task = self
            self._take_value()
            self._function(_RemoteStore(self))
        except _Killed:
            pass
        except BaseException as error:
            self._error = error
        finally:
            self.done = True
            self._kernel.wake(self._loop_thread)

    def _resume(self, value=None):
        self._value = value
        self._loop_thread = self._kernel.current
        self._switch_to(self._thread)
        if self._error is not None:
            raise self._error

    def _suspend(self):
        if self._value is _Killed:  # A `finally` block is using the store.
            raise _Killed
        self._switch_to(self._loop_thread)
        return self._take_value()

    def _switch_to(self, thread):
        self._kernel.wake(thread)
        self._kernel.sleep(math.inf)

    def _take_value(self):
        if self._value is _Killed:
            raise _Killed
        return self._value


def sleep(seconds):
    """Suspend the calling task."""
    _current.task.sleep(seconds)


class _RemoteStore(MemoryStore):
    """A store without data of its own, whose requests travel to the cluster's store."""

    def __init__(self, task):
        super().__init__()
        self._task = task

    def execute(self, requests, timeout):
        return self._task.execute(requests, timeout)

    def _wait_for_instances(self, seconds):
        self._task.sleep(seconds)
