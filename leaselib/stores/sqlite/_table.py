"""The tables, and the rules' window on one namespace of them while a transaction is open.

Instants and durations are whole milliseconds on this machine's clock. Whoever can write the file can put anything into
it: all is judged when it is read, and what isn't sound concerns its own job alone.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from leaselib._model import rules
from leaselib._model.records import ClaimRequest, JobRecord, JobState, PastAttempt, Record, check_epoch, truncate_error
from leaselib._model.requests import Finish, Request, Response
from leaselib.errors import StoreError
from leaselib.stores._table import carry_out
from leaselib.stores._validation import LAST_MS, MAX_SAFE_INTEGER, decode_metadata, validate_record

if TYPE_CHECKING:
    from leaselib.stores.sqlite import SQLiteStore

VERSION = 1
TABLES = (
    # One row: the version of these tables, and a random identity that changes when they are made anew.
    """CREATE TABLE IF NOT EXISTS leaselib_meta (
        only_row INTEGER PRIMARY KEY CHECK (only_row = 1), schema_version INTEGER NOT NULL, epoch TEXT NOT NULL)""",
    # Of the runs that have ended: the highest fence, the highest slot ever trimmed or purged, and how many are kept.
    """CREATE TABLE IF NOT EXISTS leaselib_jobs (
        id INTEGER PRIMARY KEY, namespace TEXT NOT NULL, name TEXT NOT NULL, fence INTEGER NOT NULL, floor_ms INTEGER,
        ended INTEGER NOT NULL, UNIQUE (namespace, name))""",
    # Columns as _model.Record; past is a JSON list of [number, runner, started_ms, ended_ms, outcome].
    """CREATE TABLE IF NOT EXISTS leaselib_runs (
        job_id INTEGER NOT NULL REFERENCES leaselib_jobs (id), slot_ms INTEGER NOT NULL, status TEXT NOT NULL,
        attempt INTEGER NOT NULL, handovers INTEGER NOT NULL, token TEXT NOT NULL, runner TEXT NOT NULL,
        fence INTEGER NOT NULL, lease_ms INTEGER NOT NULL, lease_end_ms INTEGER NOT NULL, released INTEGER NOT NULL,
        reason TEXT NOT NULL, started_ms INTEGER NOT NULL, ended_ms INTEGER, error TEXT, checkpoint TEXT,
        past TEXT NOT NULL, PRIMARY KEY (job_id, slot_ms)) WITHOUT ROWID""",
    # What every claim asks for; holds as many entries as there are runs under way, whatever the length of the history.
    "CREATE INDEX IF NOT EXISTS leaselib_runs_running ON leaselib_runs (job_id, fence) WHERE status = 'running'",
)
# Instances of earlier versions work with these, too: they name all that they write, and don't look at them.
ADD_NOTES = "ALTER TABLE leaselib_jobs ADD COLUMN notes TEXT NOT NULL DEFAULT '{}'"
BOARD = """CREATE TABLE IF NOT EXISTS leaselib_board (
    namespace TEXT NOT NULL, kind TEXT NOT NULL, name TEXT NOT NULL, at_ms INTEGER NOT NULL, text TEXT NOT NULL,
    PRIMARY KEY (namespace, kind, name)) WITHOUT ROWID"""
ADD_META = "INSERT OR REPLACE INTO leaselib_meta (only_row, schema_version, epoch) VALUES (1, ?, ?)"

# Reads of a job, by namespace and name. Each row begins with what the job's own row says, so that one statement tells
# both; the run is NULL if there is none. Without INDEXED BY, the planner might walk through the whole history.
_JOB = "WITH j AS (SELECT * FROM leaselib_jobs WHERE namespace = ? AND name = ?) SELECT j.id"
_BOTH = _JOB + ", j.fence, j.floor_ms, j.ended, j.notes, r.*"
_OF = " FROM j LEFT JOIN leaselib_runs AS r"
_UNDER_WAY = _OF + " INDEXED BY leaselib_runs_running ON r.job_id = j.id AND r.status = 'running'"
_GET = _BOTH + _OF + " ON r.job_id = j.id AND r.slot_ms = ?"
_NEWEST = _BOTH + _OF + " ON r.job_id = j.id ORDER BY r.slot_ms DESC LIMIT ?"
_RUNNING = f"""{_BOTH}, (SELECT n.slot_ms FROM leaselib_runs AS n WHERE n.job_id = j.id AND n.slot_ms <= ?
    ORDER BY n.slot_ms DESC LIMIT 1) {_UNDER_WAY} LIMIT ?"""  # noqa: S608  nothing but what stands above
_LAST_FENCE = _JOB + ", max(j.fence, ifnull(max(r.fence), 0)), j.floor_ms, j.ended, j.notes"
_LAST_FENCE += _UNDER_WAY + " GROUP BY j.id"
_COUNTS = """SELECT status, count(*) FROM (
    SELECT status FROM leaselib_runs WHERE job_id = ? ORDER BY slot_ms DESC LIMIT ?) GROUP BY status"""
_SLOTS = """SELECT slot_ms FROM leaselib_runs WHERE job_id = ? AND slot_ms < ? AND (status <> 'running' OR ?)
    ORDER BY slot_ms LIMIT ?"""
# Runs first, of which there are fewer than jobs.
_ALL_RUNNING = """ FROM leaselib_runs AS r INDEXED BY leaselib_runs_running
    CROSS JOIN leaselib_jobs AS j ON j.id = r.job_id WHERE r.status = 'running' AND j.namespace = ?"""
_ADRIFT = "SELECT CAST(j.name AS BLOB), r.slot_ms" + _ALL_RUNNING + " AND r.lease_end_ms BETWEEN ? AND ?"
_COUNT_RUNNING = "SELECT count(*)" + _ALL_RUNNING
# As bytes, since a name that isn't UTF-8 must not hide the others.
_JOBS = """SELECT CAST(name AS BLOB), fence, floor_ms, notes,
    EXISTS (SELECT 1 FROM leaselib_runs WHERE job_id = id) FROM leaselib_jobs WHERE namespace = ?"""

_ADD_JOB = "INSERT INTO leaselib_jobs (namespace, name, fence, floor_ms, ended) VALUES (?, ?, 0, NULL, 0)"
_PUT_JOB = "UPDATE leaselib_jobs SET fence = ?, floor_ms = ?, ended = ?, notes = ? WHERE id = ?"
_DROP_JOB = "DELETE FROM leaselib_jobs WHERE id = ?"
_PUT_RUN = "INSERT OR REPLACE INTO leaselib_runs VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
_DROP_RUN = "DELETE FROM leaselib_runs WHERE job_id = ? AND slot_ms = ?"
# Rule 4 in one step, for a run that its own runner ends. What is refused, or isn't sound, is left for `_rules`.
_END_RUN = """UPDATE leaselib_runs SET status = ?, ended_ms = ?, error = ?, checkpoint = ?
    WHERE job_id = (SELECT id FROM leaselib_jobs WHERE namespace = ? AND name = ? AND ended < 1e15 AND fence < 1e15)
    AND slot_ms = ? AND token = ? AND status = 'running' AND released = 0 AND fence < 1e15"""
_COUNT_END = """UPDATE leaselib_jobs SET ended = ended + 1,
    fence = max(fence, (SELECT fence FROM leaselib_runs WHERE job_id = id AND slot_ms = ?))
    WHERE namespace = ? AND name = ?"""
_POST = "INSERT OR REPLACE INTO leaselib_board VALUES (?, ?, ?, ?, ?)"
_POSTED = "SELECT text FROM leaselib_board WHERE namespace = ? AND kind = ? AND name = ?"
_UNPOST = "DELETE FROM leaselib_board WHERE namespace = ? AND kind = ? AND name = ?"
_BOARD = """SELECT name, at_ms, text FROM leaselib_board WHERE namespace = ? AND kind = ? AND at_ms >= ?
    ORDER BY at_ms, text"""
_CLEAR = """DELETE FROM leaselib_board WHERE namespace = ?1 AND kind = ?2 AND at_ms < ?3 AND name NOT IN (
    SELECT name FROM leaselib_board WHERE namespace = ?1 AND kind = ?2 ORDER BY at_ms DESC, text DESC LIMIT ?4)"""
_MALFORMED = TypeError, ValueError, RecursionError, sqlite3.OperationalError


class SQLiteTable:
    """See MemoryTable. Owns what was last read of a job; what is written of it goes by that."""

    def __init__(self, cursor: sqlite3.Cursor, store: SQLiteStore) -> None:
        self._execute, self._namespace, self._path = cursor.execute, store.namespace, store.path
        row = self._execute("SELECT schema_version, epoch FROM leaselib_meta").fetchone()
        if row is None:
            raise StoreError(f"SQLite store {self._path!r}: its epoch was deleted; it is made anew", transient=True)
        if row[0] != VERSION:
            found = f"its tables have version {row[0]!r:.40}, this leaselib knows {VERSION}. Upgrade leaselib here"
            raise StoreError(f"SQLite store {self._path!r}: {found}, or give another file")
        self.epoch = check_epoch(str(row[1]))
        # The clock last: whoever waited for the lock must not decide by the time at which it began to wait.
        self.now_ms = store.clock.wall_ms()
        self._job = ""
        self._id: int | None = None  # None: the job has no row yet
        self._meta, self._notes = JobRecord(), "{}"
        self._kept: tuple[Any, ...] | None = None  # see set_meta

    def carry(self, call: Request) -> Response:
        """One call by the rules, or a StoreError if what is stored of its job can't be read: nothing is repaired."""
        try:
            return (type(call) is Finish and self._end(call)) or carry_out(self, call)
        except _MALFORMED as error:
            raise self._malformed(error) from error

    def _malformed(self, error: Exception) -> StoreError:
        """What is wrong with the job that was read last; or raises what says nothing of that."""
        if isinstance(error, sqlite3.Error) and not str(error).startswith("Could not decode to UTF-8"):
            raise error
        return StoreError(
            f"SQLite store {self._path!r}: what is stored of job {self._job!r} is malformed: {error!s:.400}. Mend or "
            f"delete that row of leaselib_runs or leaselib_jobs (id {self._id}); other jobs are not held up",
            job=self._job,
        )

    def _end(self, call: Finish) -> bool:
        """Ends a run as `_rules.finish` says, unless that needs a closer look. Returns whether it did."""
        error = None if call.error is None else truncate_error(call.error)
        whose = self._namespace, call.job
        done = self._execute(_END_RUN, (call.status, self.now_ms, error, call.words, *whose, call.slot_ms, call.token))
        if done.rowcount == 1:
            self._execute(_COUNT_END, (call.slot_ms, *whose))
        return done.rowcount == 1

    def view(self, request: ClaimRequest) -> rules.ClaimSnapshot:
        """Mostly one statement, since a claim's cost is that of its statements."""
        job, slot_ms, horizon_ms = request.job, request.slot_ms, rules.horizon_ms(self.now_ms)
        rows, running = self._read(job, _RUNNING, horizon_ms, rules.MOST_RUNNING + 2)
        meta, newest_ms = self._meta, rows[0][-1] if rows else None
        run = next((r for r in running if r.slot_ms == slot_ms), None)
        if run is None and (slot_ms > horizon_ms or (newest_ms is not None and slot_ms <= newest_ms)):
            run = self.get(job, slot_ms)
        trimmable: tuple[int, ...] = ()
        if run is None and (limit := rules.trim_limit(request, meta)):
            trimmable = self._slots(rules.trim_before_ms(request, self.now_ms), False, limit)
        self._meta, self._kept = meta, meta[1:]
        others = tuple(r for r in running if r.slot_ms != slot_ms)[: rules.MOST_RUNNING + 1]
        return rules.ClaimSnapshot(meta, run, others, newest_ms, trimmable)

    def known(self, job: str) -> JobRecord:
        self._rows(job, _LAST_FENCE)
        return self._meta

    def meta(self, job: str) -> JobRecord:  # noqa: ARG002  a run of that job, or its slots, were just read
        return self._meta

    def set_meta(self, job: str, meta: JobRecord) -> None:
        """A run that was just started remembers its fence itself: a start writes a page less."""
        if meta[1:] != self._kept:
            self._have_row(job)
            notes = self._notes if meta.notes is self._meta.notes else json.dumps(meta.notes)
            self._execute(_PUT_JOB, (*meta[:3], notes, self._id))

    def get(self, job: str, slot_ms: int) -> Record | None:
        found = self._read(job, _GET, slot_ms)[1]
        return found[0] if found else None

    def state(self, job: str, counted: int) -> JobState | StoreError:
        """One job that can't be read hides no other."""
        try:
            running = tuple(self._read(job, _RUNNING, 0, -1)[1])
            notes, newest = self._meta.notes, self.newest(job, 1) if counted else []
            counts = dict(self._execute(_COUNTS, (self._id, counted))) if counted else {}
            return JobState(job, running, notes, newest[0] if newest else None, counts)
        except _MALFORMED as error:
            return self._malformed(error)

    def expired(self, since_ms: int) -> tuple[int, tuple[Record, ...]]:
        found, adrift = self._execute(_ADRIFT, (self._namespace, since_ms, self.now_ms)).fetchall(), list[Record]()
        ((running,),) = self._execute(_COUNT_RUNNING, (self._namespace,))
        for job, slot_ms in found:
            with suppress(*_MALFORMED):  # whoever asks for the job is told what is wrong with it
                adrift += filter(None, [self.get(job.decode(), slot_ms)])
        return running, tuple(adrift)

    def newest(self, job: str, limit: int) -> list[Record]:
        return self._read(job, _NEWEST, limit)[1][::-1]

    def slots(self, job: str, ended_only: bool) -> tuple[int, ...]:
        self._rows(job, _LAST_FENCE)
        return self._slots(LAST_MS + 1, not ended_only, -1)

    def jobs(self) -> list[str]:
        return sorted(
            name.decode("utf-8", "backslashreplace")
            for name, fence, floor_ms, notes, has_runs in self._execute(_JOBS, (self._namespace,))
            if has_runs or not self._forgettable(fence, floor_ms, notes)
        )

    def _forgettable(self, fence: int, floor_ms: int | None, notes: str) -> bool:
        try:
            meta = JobRecord(fence, floor_ms, 0, decode_metadata(notes))
            return any(meta) and rules.forgettable(meta, self.now_ms)  # an empty row is none of ours, and is shown
        except (TypeError, ValueError, RecursionError):  # whoever asks for the job is told what is wrong with it
            return False

    def put(self, record: Record) -> None:
        self._have_row(record.job)
        self._execute(_PUT_RUN, (self._id, *record[1:-1], json.dumps(record.past) if record.past else "[]"))

    def _have_row(self, job: str) -> None:
        if self._id is None:
            self._id = self._execute(_ADD_JOB, (self._namespace, job)).lastrowid

    def drop(self, job: str, slots: Iterable[int]) -> None:  # noqa: ARG002
        for slot in slots:
            self._execute(_DROP_RUN, (self._id, slot))

    def forget(self, job: str) -> None:  # noqa: ARG002
        self._execute(_DROP_JOB, (self._id,))

    def post(self, kind: str, name: str, text: str | None, keep: int) -> bool:
        row = self._execute(_POSTED, (self._namespace, kind, name)).fetchone()
        text = row and row[0] if text is None else text
        if text:
            self._execute(_POST, (self._namespace, kind, name, self.now_ms, text))
        elif row is not None:
            self._execute(_UNPOST, (self._namespace, kind, name))
        if keep:
            self._execute(_CLEAR, (self._namespace, kind, self.now_ms - rules.YOUNG_MS, keep))
        return row is not None

    def board(self, kind: str, since_ms: int) -> list[tuple[str, int, str]]:
        return self._execute(_BOARD, (self._namespace, kind, since_ms)).fetchall()

    def touch(self) -> None:
        for epoch in (f"{self.epoch}x", self.epoch):  # with the same value nothing would be written
            self._execute("UPDATE leaselib_meta SET epoch = ?", (epoch,))

    def _read(self, job: str, statement: str, *arguments: int) -> tuple[list[Any], list[Record]]:
        """The rows of a statement on a job, and their runs, oldest slot first."""
        rows = self._rows(job, statement, *arguments)
        records = [_record(job, row) for row in rows] if rows and rows[0][5] is not None else []
        records.sort(key=lambda r: r.slot_ms)
        if records:
            self._meta = self._meta._replace(fence=max(self._meta.fence, *(r.fence for r in records)))
        return rows, records

    def _rows(self, job: str, statement: str, *arguments: int) -> list[Any]:
        """The same for what has no runs. Remembers what the job's own row says, with which each of them begins."""
        self._job, self._id, self._meta, self._notes, self._kept = job, None, JobRecord(), "{}", None
        try:
            rows = self._execute(statement, (self._namespace, job, *arguments)).fetchall()
        except UnicodeEncodeError:  # nobody can have such a job
            rows = []
        if rows:
            self._id, fence, floor_ms, ended, self._notes = rows[0][:5]
            if not all(type(n) is int and abs(n) <= MAX_SAFE_INTEGER for n in (fence, ended, floor_ms or 0)):
                raise ValueError(f"its fence, floor_ms and ended are {rows[0][1:4]!r:.100}")
            self._meta = JobRecord(fence, floor_ms, ended, decode_metadata(self._notes))
        return rows

    def _slots(self, before_ms: int, running_too: bool, limit: int) -> tuple[int, ...]:
        return tuple(slot for (slot,) in self._execute(_SLOTS, (self._id, before_ms, running_too, limit)))


def _record(job: str, row: tuple[Any, ...]) -> Record:
    past = () if row[21] == "[]" else tuple(PastAttempt(*attempt) for attempt in json.loads(row[21]))
    released = row[15] == 1 if row[15] in (0, 1) else row[15]
    return validate_record(Record._make((job, *row[6:15], released, *row[16:21], past)))
