"""Containers for things that become due later."""

import heapq
import itertools
from collections.abc import Callable


class TimerQueue[T]:
    """Items ordered by due time, and by insertion among equal times."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, T]] = []
        self._sequence = itertools.count()

    def __len__(self) -> int:
        return len(self._heap)

    def push(self, item: T, due_ms: int) -> None:
        """Add an item."""
        heapq.heappush(self._heap, (due_ms, next(self._sequence), item))

    def due_ms(self) -> int | None:
        """Return the earliest due time, or None if the queue is empty."""
        return self._heap[0][0] if self._heap else None

    def pop_due(self, time_ms: int) -> list[T]:
        """Remove and return the items that are due."""
        items = []
        while self._heap and self._heap[0][0] <= time_ms:
            items.append(heapq.heappop(self._heap)[2])
        return items

    def peek(self, limit: int, is_obsolete: Callable[[T], bool]) -> list[T]:
        """Return the first items without removing them. Obsolete items among them are discarded."""
        entries: list[tuple[int, int, T]] = []
        while self._heap and len(entries) < limit:
            entry = heapq.heappop(self._heap)
            if not is_obsolete(entry[2]):
                entries.append(entry)
        for entry in entries:
            heapq.heappush(self._heap, entry)
        return [item for _, _, item in entries]

    def pop_all(self) -> list[T]:
        """Remove and return all items."""
        items = [item for _, _, item in sorted(self._heap)]
        self._heap.clear()
        return items

    def discard_if(self, predicate: Callable[[T], bool]) -> None:
        """Remove the items that match."""
        self._heap = [entry for entry in self._heap if not predicate(entry[2])]
        heapq.heapify(self._heap)


class Backoffs:
    """Names that are not tried again until a delay has passed. The delay doubles while a name keeps failing."""

    def __init__(self, min_delay_ms: int, max_delay_ms: int) -> None:
        self._min_delay_ms = min_delay_ms
        self._max_delay_ms = max_delay_ms
        self._entries: dict[str, tuple[int, int]] = {}  # The end and the length of each delay.

    def __len__(self) -> int:
        return len(self._entries)

    def add(self, name: str, now_ms: int) -> None:
        """Record a failure."""
        _, previous_ms = self._entries.get(name, (0, 0))
        delay_ms = min(max(2 * previous_ms, self._min_delay_ms), self._max_delay_ms)
        self._entries[name] = (now_ms + delay_ms, delay_ms)

    def is_waiting(self, name: str, now_ms: int) -> bool:
        """Return whether a name must still wait."""
        return name in self._entries and now_ms < self._entries[name][0]

    def discard(self, name: str) -> None:
        """Forget a name that has succeeded."""
        self._entries.pop(name, None)

    def prune(self, now_ms: int) -> None:
        """Forget the names that have not failed again long after their delays ended."""
        cutoff_ms = now_ms - 2 * self._max_delay_ms
        self._entries = {name: entry for name, entry in self._entries.items() if entry[0] > cutoff_ms}

    def clear(self) -> None:
        """Let all names be tried again."""
        self._entries.clear()
