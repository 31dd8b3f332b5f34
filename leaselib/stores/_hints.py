"""Send hints without waiting for the store, and define what a connection needs in order to carry them.

A *hint* is a line of text that tells the dedicated workers about a job which can start now. `_leases.formats.hints`
writes and reads that text. A hint may be lost, because the workers also poll.

A web process sends hints on an idle connection of its pool, and does not wait for the server's reply. The connection's
next user reads that reply first. If a hint fails, the process sends none for a while, so that a server or proxy that
refuses or ignores hints does not slow down the application's calls.
"""

from collections import deque
from contextlib import suppress
from enum import Enum, auto
from typing import Protocol, runtime_checkable

from leaselib._leases.formats.hints import MAX_MESSAGE_BYTES
from leaselib._util import clock
from leaselib._util.batching import batched_by_bytes
from leaselib.stores._connection import Connection, Deadline

MAX_WAITING_HINTS = 200
MIN_REPLY_MS = 100
"""How long a reply may take, in addition to twice the duration of the pool's last call."""
FIRST_PAUSE_MS = 1_000
MAX_PAUSE_MS = 60_000


class Reply(Enum):
    """What has become of a message that was sent."""

    PENDING = auto()
    ACCEPTED = auto()
    REFUSED = auto()
    LOST = auto()  # The connection has failed, and must be closed.


@runtime_checkable
class HintConnection(Connection, Protocol):
    """A connection that can send hints. Read the replies to all messages before calling `execute`."""

    def send_hints(self, message: str, /) -> bool:
        """Send a message without connecting or waiting. Return False if the connection is not open, or has failed."""

    def read_hint_reply(self, wait_s: float, /) -> Reply:
        """Read the reply to the oldest unanswered message."""


class HintOutbox:
    """The hints of one pool. It needs no lock, because only the thread that has taken a connection passes it here.

    Attributes:
        waiting: The hints that have not been sent yet.
        last_call_ms: The duration of the pool's last successful call.
    """

    def __init__(self) -> None:
        self.waiting: deque[str] = deque(maxlen=MAX_WAITING_HINTS)
        self.last_call_ms = 0
        self._reply_deadlines: dict[int, deque[int]] = {}  # By `id`, as a custom connection may be unhashable.
        self._paused_until_ms = 0
        self._next_pause_ms = FIRST_PAUSE_MS

    def send(self, connection: Connection) -> bool:
        """Send the waiting hints, or drop them during a pause. Return False if the connection is not open."""
        self._read_replies(connection, wait_s=0)
        if clock.SYSTEM.boot_ms() < self._paused_until_ms or not isinstance(connection, HintConnection):
            self.waiting.clear()
            return True
        hints = []
        with suppress(IndexError):  # Another thread may be taking hints too.
            while True:
                hints.append(self.waiting.popleft())
        for lines in batched_by_bytes(hints, len(hints), MAX_MESSAGE_BYTES, lambda line: len(line) + 1):
            if not connection.send_hints("\n".join(lines)):
                self.close(connection)
                self.waiting.extend(hints)
                return False
            deadline_ms = clock.SYSTEM.boot_ms() + MIN_REPLY_MS + 2 * self.last_call_ms
            self._reply_deadlines.setdefault(id(connection), deque()).append(deadline_ms)
        return True

    def prepare_for_call(self, connection: Connection, deadline: Deadline) -> None:
        """Read a connection's outstanding replies. If one is overdue, close the connection, so that it reconnects."""
        if id(connection) in self._reply_deadlines:
            self._read_replies(connection, wait_s=deadline.left() / 2)
            if id(connection) in self._reply_deadlines:
                self.close(connection)

    def close(self, connection: Connection) -> None:
        """Close a connection, and forget its messages."""
        self._reply_deadlines.pop(id(connection), None)
        connection.close()

    def _read_replies(self, connection: Connection, wait_s: float) -> None:
        """Read the replies that arrive within `wait_s` each, and before their deadlines."""
        while deadlines := self._reply_deadlines.get(id(connection)):
            assert isinstance(connection, HintConnection)
            left_s = max(0, clock.SYSTEM.seconds_until(deadlines[0]))
            reply = connection.read_hint_reply(min(wait_s, left_s))
            if reply is Reply.PENDING and wait_s < left_s:
                return
            deadline_ms = deadlines.popleft()
            if reply is Reply.ACCEPTED:
                self._next_pause_ms = FIRST_PAUSE_MS
            else:
                self._pause(since_ms=deadline_ms)  # The failure may be noticed only hours later.
            if reply in (Reply.PENDING, Reply.LOST):
                self.close(connection)
        self._reply_deadlines.pop(id(connection), None)

    def _pause(self, since_ms: int) -> None:
        self._paused_until_ms = since_ms + self._next_pause_ms
        self._next_pause_ms = min(2 * self._next_pause_ms, MAX_PAUSE_MS)
