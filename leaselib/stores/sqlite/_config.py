"""The settings of a SQLiteStore."""

import os
import re
from dataclasses import dataclass

from leaselib._util.clock import Clock
from leaselib._util.validation import clean_text
from leaselib.errors import ConfigurationError

SYNCHRONOUS_LEVELS = ("NORMAL", "FULL", "EXTRA")
_SERVER_URL = re.compile(r"(memory|rediss?|valkeys?|unix|postgres(ql)?)(\+\w+)?:([/\\]|$)", re.IGNORECASE)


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
    text = clean_text(os.fsdecode(path))
    if _SERVER_URL.match(text):  # The text is not shown, because it may contain a password.
        raise ConfigurationError("A store URL was given as a file path. Pass it to open_store() as a string.")
    if not text or text.lower().startswith((":memory:", "file:", "sqlite:")):
        raise ConfigurationError(
            f"SQLiteStore requires a plain path to a file, got {text!r:.100}. "
            "Use MemoryStore for an in-memory store, or open_store() for a URL."
        )
    return os.path.abspath(_expand_home(text))  # noqa: PTH100 - Path.absolute() does not remove "..".


def _expand_home(path: str) -> str:
    """Expand a leading `~/` or `~user/`, as a shell does."""
    if not re.match(r"~[^/\\]*[/\\]", path):
        return path
    expanded = os.path.expanduser(path)  # noqa: PTH111 - Path.expanduser() raises a RuntimeError without advice.
    if expanded == path:
        raise ConfigurationError(f"Cannot find the home directory in {path!r:.200}. Use an absolute path.")
    if os.path.exists(path):  # noqa: PTH110
        raise ConfigurationError(
            f"{path!r:.200} is ambiguous, because the working directory has a file with that literal path. "
            "Use an absolute path."
        )
    return expanded
