"""A thread for queued work that must never delay a run: events, alerts and pings."""

import threading
from abc import ABC, abstractmethod
from contextlib import suppress

from leaselib._util import threads, waits


class Consumer[Item](ABC):
    """Consumes items one at a time, on a thread that starts on demand.

    A subclass provides the queue of items, and guards it with the lock of the condition `_changed`.

    Attributes:
        spawn_error: Why the thread could not be started. The items stay queued, and `wake` tries again.
    """

    def __init__(self, name: str, changed: threading.Condition | None = None) -> None:
        self.spawn_error: str | None = None
        self._name = name
        self._changed = changed or waits.Condition()
        self._thread: threading.Thread | None = None
        self._closed = False

    @abstractmethod
    def _take(self) -> Item | None:
        """Wait on `_changed` for the next item. Return None to end the thread, which `wake` starts again."""

    @abstractmethod
    def _consume(self, item: Item) -> None:
        """Handle an item, without the lock."""

    def wake(self) -> None:
        """Make the thread look for items. If it cannot be started, the next call tries again."""
        with self._changed:
            self._changed.notify_all()
            if self._thread is None:
                try:
                    self._thread = threads.spawn(self._name, self._run)
                except RuntimeError as error:
                    self.spawn_error = str(error)
                else:
                    self.spawn_error = None

    def retry_failed_spawn(self) -> str | None:
        """Start the thread if that has failed before, and return the error if it fails again."""
        if self.spawn_error is not None:
            self.wake()
        return self.spawn_error

    def in_own_thread(self) -> bool:
        """Return whether the caller is running inside `_consume`."""
        return self._thread is threading.current_thread()

    def has_ended(self) -> bool:
        """Return whether no thread is consuming items. The caller holds the lock."""
        return self._thread is None

    def close(self) -> None:
        """Make the thread exit whenever there is no item. Later items are still consumed."""
        with self._changed:
            self._closed = True
            self.retry_failed_spawn()
            self._changed.notify_all()

    def join(self, timeout_s: float) -> None:
        """Wait for the thread to exit after `close`, unless the caller is that thread."""
        if not self.in_own_thread():
            with self._changed:
                self._changed.wait_for(self.has_ended, timeout_s)

    def _consume_if_no_thread(self) -> None:
        """After `close`, consume the remaining items on the caller's thread, unless a thread is consuming them."""
        with self._changed:
            if self._thread is not None:
                return
            self._thread = threading.current_thread()
            self.spawn_error = None
        self._run()

    def _run(self) -> None:
        while (item := self._next()) is not None:
            # Consumers log their own errors, so an exception here means that logging itself has failed.
            with suppress(BaseException):
                self._consume(item)
            del item  # Do not keep it alive while waiting.

    def _next(self) -> Item | None:
        with self._changed:
            item = self._take()
            if item is None:
                self._thread = None
                self._changed.notify_all()
            return item
