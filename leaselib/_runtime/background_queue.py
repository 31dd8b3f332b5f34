"""A bounded queue with one consumer thread, for work that must never delay a run."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Generic, TypeVar

from leaselib._runtime.settings import RuntimeSettings
from leaselib._util import threads

Item = TypeVar("Item")


class BackgroundQueue(Generic[Item]):
    """Passes items to `consume` in order, on a thread that starts on demand. Thread-safe.

    Attributes:
        dropped: The number of items dropped because the queue was full.
    """

    def __init__(self, name: str, consume: Callable[[Item], None], capacity: int, settings: RuntimeSettings) -> None:
        self.dropped = 0
        self._name = name
        self._consume = consume
        self._items: deque[Item] = deque(maxlen=capacity)
        self._changed = settings.condition_factory(settings.lock_factory())
        self._consumer: threading.Thread | None = None
        self._closed = False

    def put(self, item: Item) -> None:
        """Add an item without blocking. A full queue drops its oldest item."""
        with self._changed:
            if len(self._items) == self._items.maxlen:
                self.dropped += 1
            self._items.append(item)
            self._changed.notify_all()
            if self._consumer is None:
                self.start()

    def start(self) -> None:
        """Start the consumer thread unless it is running. If that fails, the next `put` tries again."""
        with self._changed, suppress(RuntimeError):
            if self._consumer is None:
                self._consumer = threads.spawn(self._name, self._run)

    def in_consumer_thread(self) -> bool:
        """Return whether the caller is running inside `consume`."""
        return self._consumer is threading.current_thread()

    def close(self) -> None:
        """Make the thread exit whenever the queue is empty. Later items are still consumed."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()

    def join(self, timeout_s: float) -> None:
        """Wait for the consumer of a closed queue to finish, unless the caller is that consumer."""
        if not self.in_consumer_thread():
            with self._changed:
                self._changed.wait_for(lambda: self._consumer is None, timeout_s)

    def drain_if_unattended(self) -> None:
        """Consume a closed queue in the calling thread, if no thread could be started for it."""
        with self._changed:
            if self._consumer is not None:
                return
            self._consumer = threading.current_thread()
        self._run()

    def _run(self) -> None:
        while (item := self._next()) is not None:
            # Consumers log their own errors, so an exception here means that logging itself has failed.
            with suppress(BaseException):
                self._consume(item)
            del item  # Do not keep it alive while waiting.

    def _next(self) -> Item | None:
        """Wait for an item. Return None when the consumer should exit."""
        with self._changed:
            while not (self._items or self._closed):
                self._changed.wait()
            if self._items:
                return self._items.popleft()
            self._consumer = None
            self._changed.notify_all()
            return None
