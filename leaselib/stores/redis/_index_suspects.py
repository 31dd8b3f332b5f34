"""Find the jobs whose index entries may be missing or outdated.

Instances of older releases write jobs without updating any index, and a sharded store updates its indexes after the
job. Each source of suspects covers one of the ways in which that happens:

| source | reveals |
| --- | --- |
| the audit log | pauses, resumes and manual runs by older releases |
| the job set | jobs that older releases created or purged, including all that predate the indexes |
| `legacy` | runs and pauses of the jobs that only older releases write |
| a window of `code` | in time, any other write by an older release |
| `marks` | announced and reported changes on a sharded store |
| a window of `watched` | claims and finishes on a sharded store that have not been reported |
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Any

from leaselib._model.enums import IndexName
from leaselib._model.metadata import ActionRecord, EntryKind, skip_invalid
from leaselib._model.requests import ListEntries
from leaselib.errors import StoreError
from leaselib.stores.redis import _codec
from leaselib.stores.redis._codec import Operation
from leaselib.stores.redis._executor import Result
from leaselib.stores.redis._index_client import IndexClient, value_of

WINDOW_SIZES = {"code": 100, "watched": 200, "marks": 1000, "lost": 100}
"""How many members of each source one read inspects. The next read continues after them."""
AUDIT_OVERLAP_MS = 5000
"""How long an audit entry stays suspect, because it can precede the change that it describes."""

_AFFECTED_INDEXES = {
    "job set": {"all", "code", "paused", "running"},
    "legacy": {"paused", "running"},
    "code": {"paused", "running"},
    "lost": {"lost"},
    "watched": {"running", "abandoned", "failed", "expires"},
}


@dataclass(slots=True)
class Cursors:
    """Where the next read of this process continues. Threads may race, which only repeats or postpones a check."""

    audited_ms: int = 0
    last_code_job: str = ""
    offsets: dict[str, int] = field(default_factory=lambda: dict.fromkeys(WINDOW_SIZES, 0))

    def advance(self, source: str, window: Sequence[str]) -> None:
        """Move past a window, or return to the start if it was the last one."""
        has_more = len(window) >= max(1, WINDOW_SIZES[source])
        self.offsets[source] = self.offsets[source] + len(window) if has_more else 0
        if source == "code":
            self.last_code_job = window[-1] if has_more else ""


class Suspects:
    """One search for suspects.

    Attributes:
        operations: The operations whose results `collect` needs.
        jobs: The suspects.
        damaged: The suspects that must be indexed again even if their stored entries are correct.
        expired_tokens: For each job, the tokens of its marks that may be removed.
    """

    def __init__(self, indexes: IndexClient, cursors: Cursors, index_names: Collection[IndexName]) -> None:
        self._cursors = cursors
        self._audited_ms = cursors.audited_ms
        self.jobs: set[str] = set()
        self.damaged: set[str] = set()
        self.expired_tokens: dict[str, list[str]] = {}
        sources = [source for source, affected in _AFFECTED_INDEXES.items() if not affected.isdisjoint(index_names)]
        if indexes.keyspace.sharded:
            self._sources = [*sources, "marks", "audit"]
        else:
            self._sources = [*(source for source in sources if source != "watched"), "audit"]
        self.operations = [self._encode(indexes, source) for source in self._sources]

    def _encode(self, indexes: IndexClient, source: str) -> Operation:
        match source:
            case "audit":
                return _codec.encode_request(ListEntries(EntryKind.AUDIT, self._audited_ms), indexes.keyspace)[0]
            case "job set":
                return indexes.on_indexes("compare_job_set")
            case "code":
                position = (self._cursors.last_code_job, self._cursors.offsets[source])
                return indexes.on_indexes("read_code_jobs", *position, WINDOW_SIZES[source])
            case "marks":
                return indexes.on_indexes("read_marks", self._cursors.offsets[source], WINDOW_SIZES[source])
        offset = self._cursors.offsets.get(source, 0)
        return indexes.on_indexes("read_members", source, offset, WINDOW_SIZES.get(source, -1))

    def collect(self, results: Sequence[Result | StoreError]) -> None:
        """Take the suspects from the results, or raise the error that prevented reading the indexes."""
        for source, result in zip(self._sources, results, strict=True):
            if source == "audit":
                if isinstance(result, Result):  # The log may be on a failed node. The cursor then stays.
                    self._collect_audited(result)
                continue
            members = value_of(result)
            if source == "marks" and isinstance(result, Result):
                members = self._collect_marked(list(members), result.now_ms)
            elif source == "job set":
                self.damaged.update(members)
            self.jobs.update(members)
            if source in WINDOW_SIZES:
                self._cursors.advance(source, list(members))

    def confirm_repaired(self) -> None:
        """Record that the indexes now reflect the audit log."""
        self._cursors.audited_ms = self._audited_ms

    def _collect_audited(self, result: Result) -> None:
        self.jobs.update(skip_invalid(lambda row: ActionRecord.decode(row[2]).job, result.value))
        self._audited_ms = result.now_ms - AUDIT_OVERLAP_MS

    def _collect_marked(self, rows: list[Any], now_ms: int) -> list[str]:
        jobs = []
        for mark, expires_ms in zip(rows[::2], rows[1::2], strict=True):
            token, _, job = mark.partition(" ")
            jobs.append(job)
            if not token or float(expires_ms) < now_ms:
                self.expired_tokens.setdefault(job, []).append(token)
                self.damaged.add(job)
        return jobs
