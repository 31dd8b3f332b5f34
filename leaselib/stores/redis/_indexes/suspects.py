"""Find the jobs whose index entries may be missing or outdated.

A job's *entries* are its times in the job indexes. A sharded store writes them separately from the job, so they can be
wrong. A search of the indexes therefore first checks some jobs, the *suspects*. They come from three *sources*:

| source | suspects |
| --- | --- |
| `unindexed` | the jobs that release 0.1 wrote without entries. Indexing them is the store's only migration. |
| `marks` | the jobs of a sharded store that a writer has *marked*, because it is changing them or has changed them |
| `watched` | the jobs of a sharded store that are due, requested or running |

`watched` is needed because a claim or a finish marks its job only afterwards. A search reads only a part of `marks` and
of `watched`, called a *window*. The next search continues after that window.

A mark is the text "<token> <job>". A mark that announces a write has the writer's token, and must stay until the writer
removes it or it expires. A mark for a finished change has an empty token, and may be removed as soon as the job has
been indexed again. `upkeep` writes the marks.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Any

from leaselib._leases.enums import IndexName
from leaselib.errors import StoreError
from leaselib.stores.redis._codec import Operation
from leaselib.stores.redis._executor import Result, ScriptExecutor

WINDOW_SIZES = {"watched": 200, "marks": 1000}
"""How many members of each source one read inspects. The next read continues after them."""

_CHANGED_BY_RUNS = {"running", "abandoned", "failed", "expires"}
"""A search of these indexes also inspects `watched`, because a claim or finish may have changed them without a mark."""


@dataclass(slots=True)
class Cursors:
    """Where the next read of this process continues. Threads may race, which only repeats or postpones a check."""

    is_migrated: bool = False
    offsets: dict[str, int] = field(default_factory=lambda: dict.fromkeys(WINDOW_SIZES, 0))

    def window(self, source: str) -> tuple[int, int]:
        """Return the offset and the size of the next read."""
        return self.offsets[source], WINDOW_SIZES[source]

    def advance(self, source: str, window: Sequence[str]) -> None:
        """Move past a window, or return to the start if it was the last one."""
        has_more = len(window) >= WINDOW_SIZES[source]
        self.offsets[source] = self.offsets[source] + len(window) if has_more else 0


class Suspects:
    """One search for suspects.

    Attributes:
        operations: The operations whose results `collect` needs, by source.
        jobs: The suspects.
        damaged: The suspects that have a removable mark or are unindexed. They must be indexed again even if their
            stored entries are correct, because otherwise they would remain suspects.
        unindexed: The suspects that the migration has to index.
        expired_tokens: For each job, the tokens of the marks that may be removed. These are the marks that have
            expired, and the mark with an empty token, which announces no write.
    """

    def __init__(self, executor: ScriptExecutor, cursors: Cursors, index_names: Collection[IndexName]) -> None:
        self._cursors = cursors
        self.jobs: set[str] = set()
        self.damaged: set[str] = set()
        self.unindexed: set[str] = set()
        self.expired_tokens: dict[str, list[str]] = {}
        self.operations: dict[str, Operation] = {}
        if not cursors.is_migrated:
            self.operations["unindexed"] = executor.on_indexes("find_unindexed")
        if executor.keyspace.sharded:
            self.operations["marks"] = executor.on_indexes("read_marks", *cursors.window("marks"))
            if not _CHANGED_BY_RUNS.isdisjoint(index_names):
                self.operations["watched"] = executor.on_indexes("read_members", "watched", *cursors.window("watched"))

    def collect(self, results: Sequence[Result | StoreError]) -> None:
        """Take the suspects from the results, or raise the error that prevented reading the indexes."""
        for source, result in zip(self.operations, results, strict=True):
            if isinstance(result, StoreError):
                raise result
            members = list(result.value)
            if source == "marks":
                members = self._collect_marked(members, result.now_ms)
            self.jobs.update(members)
            if source == "unindexed":
                self.unindexed.update(members)
                self.damaged.update(members)
            else:
                self._cursors.advance(source, members)

    def _collect_marked(self, rows: list[Any], now_ms: int) -> list[str]:
        jobs = []
        for mark, expires_ms in zip(rows[::2], rows[1::2], strict=True):
            token, _, job = mark.partition(" ")
            jobs.append(job)
            if not token or float(expires_ms) < now_ms:
                self.expired_tokens.setdefault(job, []).append(token)
                self.damaged.add(job)
        return jobs
