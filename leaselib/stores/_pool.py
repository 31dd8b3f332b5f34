"""The pool of connections for direct calls to a store: those of `Store` methods, such as `put_job`.

If all connections are in use, calls wait in a queue. With 16 busy threads on four connections, the queue alone would
make each call about four times as slow. So when a read-only call gets a connection, it adds the requests of waiting
read-only calls to its own batch. Those calls are its *passengers*. A call that writes is never a passenger: if its
sender were interrupted, nobody would know whether the write had been executed.

The pool has no mutex. A signal handler could interrupt the thread that holds it, and a mutex created before gevent's
patching could block every greenlet. Instead, the pool relies on atomic operations, such as `list.pop`.
"""

import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice

from leaselib._leases.requests import AnyRequest, RawResponse, is_read
from leaselib._util import clock
from leaselib.errors import StoreError
from leaselib.stores._connection import Connection, Deadline
from leaselib.stores._hints import HintOutbox

MAX_IDLE_CONNECTIONS = 4
MAX_PASSENGERS = 24
"""How many passengers one call may take along. This bounds how much they can delay that call."""
RECHECK_S = 0.25
"""How often a waiting call looks for a free connection, even if it is not first in the queue.

Waking the first call is not enough: it cannot take the connection while a signal handler has interrupted its thread.
"""


class _Call:
    """One thread's batch, from its arrival at the pool until it has its responses.

    Attributes:
        is_passenger: Whether another call is sending this batch.
        responses: The responses, once that call has delivered them.
    """

    def __init__(self, requests: Sequence[AnyRequest], timeout: float) -> None:
        self.requests = requests
        self.deadline = Deadline(timeout)
        self.is_passenger = False
        self.responses: list[RawResponse | StoreError] | None = None
        self._asleep = threading.Lock()  # Unlike an Event, a bare lock is safe to release in a signal handler.
        self._asleep.acquire()

    def can_share(self) -> bool:
        """Return whether this call may be a passenger, or take passengers along.

        The call must only read, because a passenger's requests may be sent twice. Its deadline must not be *patient*.
        Each reply from the store extends a patient deadline, but a reply that another thread receives would not.
        """
        return not self.deadline.is_patient and all(map(is_read, self.requests))

    def sleep(self, seconds: float) -> bool:
        """Wait for `wake`, which may already have been called. Return False if the time ran out first."""
        return self._asleep.acquire(timeout=seconds)

    def wake(self) -> None:
        """End the current or the next `sleep`."""
        with suppress(RuntimeError):  # It has been woken already.
            self._asleep.release()


class ConnectionPool:
    """A thread-safe pool for direct calls to a store. A running scheduler has its own connections.

    Args:
        max_connections: The maximum number of connections in use at once, or 0 for no limit.
    """

    def __init__(self, max_connections: int) -> None:
        self._max_connections = max_connections or sys.maxsize
        self._sending: dict[_Call, None] = {}  # Both are ordered sets. Iterate only over copies of them.
        self._waiting: dict[_Call, None] = {}
        self.max_idle = MAX_IDLE_CONNECTIONS
        self.idle: list[Connection] = []  # The last one is used next.
        self._last_working: Connection | None = None
        self._hints = HintOutbox()

    def execute(
        self, connect: Callable[[], Connection], requests: Sequence[AnyRequest], timeout: float
    ) -> list[RawResponse | StoreError]:
        """Execute a batch on an idle connection, or on a new one from `connect`.

        Raises:
            StoreError: No connection became available within `timeout` seconds.
        """
        call = _Call(requests, timeout)
        try:
            if self._waiting or not self._start_sending(call):
                self._wait(call)
            if call.responses is not None:
                return call.responses
            if self._waiting and call.can_share():
                return self._send_with_passengers(connect, call)
            return self._send(connect, requests, call.deadline)
        finally:
            self._sending.pop(call, None)
            self._wake_next()
            if self._hints.waiting:
                self._send_waiting_hints()

    def send_hints(self, hints: Iterable[str]) -> bool:
        """Send hints on an idle connection, without connecting or waiting. Otherwise, the next call to end sends them.

        Return False if they are waiting although no call is in progress, because the pool has no open connection.
        """
        self._hints.waiting.extend(hints)
        self._send_waiting_hints()
        return bool(self._sending or self._waiting or not self._hints.waiting)

    def shrink(self, size: int) -> None:
        """Close idle connections until at most `size` remain."""
        while len(self.idle) > size:
            connection = self._take_idle(position=0)
            if connection is not None:
                self._hints.close(connection)

    def _send_waiting_hints(self) -> None:
        """Borrow an idle connection for the hints, unless a call needs it."""
        is_open = True
        while is_open and self._hints.waiting and not self._waiting:  # More hints may have come meanwhile.
            call = _Call((), 0)
            try:
                connection = self._take_idle() if self._start_sending(call) else None
                if connection is None:
                    return
                try:
                    is_open = self._hints.send(connection)
                except BaseException:
                    self._hints.close(connection)
                    raise
                self.idle.append(connection)
            finally:
                self._sending.pop(call, None)
                self._wake_next()

    def _start_sending(self, call: _Call) -> bool:
        """Reserve a connection for a call, and return whether one was free."""
        self._sending[call] = None
        if call in list(self._sending)[: self._max_connections]:
            return True
        del self._sending[call]
        return False

    def _wait(self, call: _Call) -> None:
        """Wait until the call has reserved a connection, or another has delivered its responses."""
        try:
            self._waiting[call] = None
            while True:
                self._wake_next()
                left_s = call.deadline.left()
                was_woken = call.sleep(min(left_s, RECHECK_S))
                if call.responses is not None:
                    return
                if not was_woken:
                    if left_s <= RECHECK_S:
                        raise self._exhausted_error(call)
                    call.is_passenger = False  # Stop relying on a sender that may be stuck. Reading twice is harmless.
                    if left_s < call.deadline.seconds / 2:
                        # Half of the call's time is gone, so let newer calls go first. In strict order, an overloaded
                        # pool would serve each call just before its deadline, with too little time to succeed.
                        self._waiting[call] = self._waiting.pop(call)
                if not call.is_passenger and self._start_sending(call):
                    return
        finally:
            self._waiting.pop(call, None)

    def _queue(self) -> Iterator[_Call]:
        """Iterate in order over the calls that nobody is sending."""
        return (call for call in list(self._waiting) if not call.is_passenger and call not in self._sending)

    def _wake_next(self) -> None:
        """Wake a waiting call for each free connection.

        The woken call reserves the connection itself, so no connection stays reserved for a call that has given up.
        """
        free = self._max_connections - len(self._sending)
        if self._waiting and free > 0:
            for call in islice(self._queue(), free):
                call.wake()

    def _send_with_passengers(self, connect: Callable[[], Connection], call: _Call) -> list[RawResponse | StoreError]:
        """Send a call's reads together with those of waiting calls, and return the call's own responses.

        If a passenger's request fails, the passenger does not get the error. It keeps its place in the queue instead.
        """
        passengers = list(islice(filter(_Call.can_share, self._queue()), MAX_PASSENGERS))
        try:
            requests = list(call.requests)
            for passenger in passengers:
                passenger.is_passenger = True
                requests += passenger.requests
            responses = iter(self._send(connect, requests, call.deadline))
            own_responses = list(islice(responses, len(call.requests)))
            for passenger in passengers:
                share = list(islice(responses, len(passenger.requests)))
                has_failed = any(isinstance(response, StoreError) for response in share)
                if not has_failed:  # The cause of an error may be the sender's, such as its shorter timeout.
                    passenger.responses = share
                    passenger.wake()
            return own_responses
        finally:
            for passenger in passengers:
                if passenger.responses is None:
                    passenger.is_passenger = False

    def _send(
        self, connect: Callable[[], Connection], requests: Sequence[AnyRequest], deadline: Deadline
    ) -> list[RawResponse | StoreError]:
        connection = self._take_idle()
        if connection is None:
            connection = connect()
        try:
            self._hints.prepare_for_call(connection, deadline)
            began_ms = clock.SYSTEM.boot_ms()
            responses = connection.execute(requests, deadline.left())
        except BaseException:
            self._hints.close(connection)  # An interrupted connection may still have a response pending.
            raise
        # The next call gets the connection that worked most recently, even if it has broken and must reconnect. The
        # other idle connections may have failed to connect, and the server may still refuse additional ones. After a
        # failover, they may still lead to the old server, so trying each in turn would fail one call per connection.
        if responses and not isinstance(responses[0], StoreError):
            self._last_working = connection
            self._hints.last_call_ms = clock.SYSTEM.boot_ms() - began_ms
        if connection is self._last_working:
            self.idle.append(connection)
        else:
            self.idle.insert(0, connection)
        self.shrink(self.max_idle)
        return responses

    def _take_idle(self, position: int = -1) -> Connection | None:
        try:
            return self.idle.pop(position)
        except IndexError:
            return None

    def _exhausted_error(self, call: _Call) -> StoreError:
        return StoreError(
            f"All {self._max_connections} connections were in use for {call.deadline.seconds:.3g} s. "
            "If the server is healthy, raise max_connections.",
            transient=True,
        )
