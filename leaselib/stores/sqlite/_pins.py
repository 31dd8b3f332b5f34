"""Keep other processes from deleting or resetting the -wal and -shm files while this process uses them.

SQLite marks a database as in use with POSIX read locks on the file and on its -shm file. A process loses those when it
closes any descriptor of the file, as a job does that copies it. Another process then takes itself for the only user,
and the two go on to write separate logs, which corrupts the database. Linux has locks that belong to one descriptor
instead, so we repeat SQLite's two read locks with those.
"""

from __future__ import annotations

import os
import struct
import sys
from contextlib import suppress

if sys.platform == "linux":
    import fcntl

_IN_USE_BYTES = {"": (0x40000002, 510), "-shm": (128, 1)}
"""The start and length of SQLite's lock, by the file's suffix. Both are part of its file format."""

_spare: dict[tuple[int, int, int], list[int]] = {}
"""Unlocked descriptors by process, device and inode. Closing one would drop the locks of other connections."""


def pin(path: str) -> list[int]:
    """Lock a database that is open in WAL mode, where the system can. Return the descriptors for `unpin`."""
    descriptors: list[int] = []
    if sys.platform == "linux":
        _close_deleted()
        for suffix, (start, length) in _IN_USE_BYTES.items():
            with suppress(OSError):
                descriptors.append(_descriptor(path + suffix))
                _set_lock(descriptors[-1], fcntl.F_RDLCK, start, length)
    return descriptors


def unpin(descriptors: list[int]) -> None:
    """Release the locks, so that the last connection to close can remove the -wal and -shm files."""
    if sys.platform == "linux":
        for descriptor in descriptors:
            with suppress(OSError):
                _set_lock(descriptor, fcntl.F_UNLCK, 0, 0)
            _spare.setdefault(_key(os.fstat(descriptor)), []).append(descriptor)


def _descriptor(path: str) -> int:
    try:
        return _spare[_key(os.stat(path))].pop()  # noqa: PTH116
    except LookupError:
        return os.open(path, os.O_RDONLY)


def _close_deleted() -> None:
    for key, descriptors in _spare.copy().items():
        with suppress(IndexError):  # Another thread has taken the last one.
            while key[0] == os.getpid():
                descriptor = descriptors.pop()
                if os.fstat(descriptor).st_nlink:
                    descriptors.append(descriptor)
                    break
                os.close(descriptor)
                if not descriptors:
                    _spare.pop(key, None)


def _key(status: os.stat_result) -> tuple[int, int, int]:
    return os.getpid(), status.st_dev, status.st_ino  # A forked child shares its parent's descriptors and their locks.


def _set_lock(descriptor: int, kind: int, start: int, length: int) -> None:
    if sys.platform == "linux":
        fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, struct.pack("hhqqi4x", kind, os.SEEK_SET, start, length, 0))
