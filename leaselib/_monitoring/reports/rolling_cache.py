"""Keep many jobs on a screen that refreshes, while reading only a few of them each time."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

READS_PER_REFRESH = 30


@dataclass(frozen=True)
class _Entry[T]:
    fingerprint: object
    value: T


class RollingCache[T]:
    """What was last read of each job. Threads can share it, because a refresh replaces the entries whole."""

    def __init__(self) -> None:
        self._entries: dict[str, _Entry[T]] = {}  # In the order in which they were read.

    def refresh(
        self,
        fingerprints: Mapping[str, object],
        read: Callable[[list[str]], Mapping[str, T]],
        preferred: Iterable[str] = (),
        is_current: Callable[[T], bool] = lambda _: True,
    ) -> dict[str, T]:
        """Return a value for each job in `fingerprints`, beginning with the one that was read longest ago.

        A *fingerprint* is any value that the caller already has, and whose change shows that an entry is outdated.
        A job is always read if it is new, if its fingerprint has changed, or if its value fails `is_current`. Of the
        others, `READS_PER_REFRESH` are read: first the `preferred` ones, and then those that were read longest ago.
        """
        entries = {}
        for name, entry in self._entries.items():
            if name in fingerprints and entry.fingerprint == fingerprints[name] and is_current(entry.value):
                entries[name] = entry

        reread_order = [name for name in dict.fromkeys([*preferred, *entries]) if name in entries]
        for name in reread_order[:READS_PER_REFRESH]:
            del entries[name]

        to_read = [name for name in fingerprints if name not in entries]
        for name, value in read(to_read).items():
            entries[name] = _Entry(fingerprints[name], value)
        self._entries = entries
        return {name: entry.value for name, entry in entries.items()}
