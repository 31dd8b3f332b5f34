"""The settings of a SQLiteStore."""

from __future__ import annotations

import os
from dataclasses import dataclass

from leaselib._util.clock import Clock
from leaselib._util.validation import clean_text
from leaselib.errors import ConfigurationError

SYNCHRONOUS_LEVELS = ("NORMAL", "FULL", "EXTRA")


@dataclass(frozen=True)
class SQLiteConfig:
    """The settings that a connection needs. See SQLiteStore for their meaning."""

    path: str
    namespace: str
    synchronous: str
    clock: Clock
    allow_network_fs: bool
    read_only: bool

    @property
    def syncs_after_commit(self) -> bool:
        """Whether leaselib, rather than SQLite, flushes the write-ahead log (WAL).

        SQLite holds the write lock while it flushes. Flushing after the commit lets other processes write meanwhile.
        This is safe because the response waits for the flush, and a flush includes all earlier commits.
        """
        return self.synchronous == "FULL" and hasattr(os, "fdatasync")


def parse_path(path: str | os.PathLike[str]) -> str:
    """Return the absolute path of the database file, or raise ConfigurationError."""
    text = clean_text(os.fspath(path))
    if not text or text.lower().startswith((":memory:", "file:", "sqlite:")):
        raise ConfigurationError(
            f"SQLiteStore requires a plain path to a file, got {text!r:.100}. "
            "Use MemoryStore for an in-memory store, or open_store() for a URL."
        )
    return os.path.abspath(text)  # noqa: PTH100 - Path.absolute() does not remove "..".
