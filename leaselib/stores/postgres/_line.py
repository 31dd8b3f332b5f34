"""A line to PostgreSQL: one connection, which carries a list of calls in one round trip and one commit.

Nothing depends on the session, so that a pooler in transaction mode may stand in between.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from psycopg import Error

from leaselib._model.records import ClaimRequest, JobState, PastAttempt, Pong, Record, truncate_error
from leaselib._model.requests import (
    READ_REQUESTS,
    Cancel,
    ExpiredRuns,
    Finish,
    GetJobStates,
    GetRun,
    Heartbeat,
    ListEntries,
    ListJobs,
    ListRuns,
    Ping,
    Purge,
    PutEntry,
    Release,
    Request,
    Response,
    ScanExpired,
    UpdateJobMetadata,
)
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline
from leaselib.stores._validation import build_claim_response, skip_invalid, validate_metadata, validate_record
from leaselib.stores.postgres._schema import quoted
from leaselib.stores.postgres._wire import HELD, MISSING, READ_ONLY, Connection, server_error, store_error

if TYPE_CHECKING:
    from leaselib.stores.postgres import PostgresStore

ALONE_S, TOGETHER_S = 0.5, 0.1
"""How long a call waits for whoever holds its job, most often another instance that commits: if it is the only one of
its trip, and if others in it wait for their answers meanwhile."""
OPERATION_NAMES: dict[type, str] = {
    ClaimRequest: "ClaimRequest",
    Heartbeat: "Heartbeat",
    Finish: "Finish",
    Release: "Release",
    GetRun: "Get",
    ListRuns: "Runs",
    ListJobs: "Jobs",
    Purge: "Purge",
    Ping: "Ping",
    ScanExpired: "Look",
    Cancel: "Cancel",
    UpdateJobMetadata: "Steer",
    PutEntry: "Post",
    ListEntries: "Board",
}
"""The operation names that the SQL functions dispatch on. They must never change."""
_UNSTORABLE = re.compile("[\0\ud800-\udfff]")


class PostgresLine:
    """See Line."""

    def __init__(self, store: PostgresStore) -> None:
        self._store = store
        self._connection: Connection | None = None
        self._patient = True  # not while somebody holds a job for longer than any commit takes

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    def connected(self, deadline: Deadline) -> Connection:
        """The connection; a new one if the server has hung up meanwhile, or if it is a parent process's."""
        if self._connection is None or not self._connection.usable():
            self.close()
            self._connection = self._store.connect(deadline)
        return self._connection

    def execute(self, calls: Sequence[Request], timeout: float) -> list[Response | StoreError]:
        answers: dict[int, Response | StoreError] = {}
        failed: StoreError | None = None
        try:
            self._carry(calls, answers, Deadline(timeout))
        except StoreError as error:  # about the schema or the epoch
            failed = error
        except (Error, ValueError) as error:
            self.close()
            failed = store_error(error, self._store.shown)
        return [answers.get(n, failed) for n in range(len(calls))]

    def _carry(self, calls: Sequence[Request], answers: dict[int, Any], deadline: Deadline) -> None:
        """Fills in the answers: first of all calls that nobody holds up, then of the others, one after the other."""
        # Sorted by job, so that no two trips wait for each other.
        order = sorted(range(len(calls)), key=lambda n: str(getattr(calls[n], "job", "")))
        held = self._round(calls, order, answers, deadline)
        longest = min(ALONE_S if len(calls) == 1 else TOGETHER_S, 0.8 * deadline.left())
        patience = Deadline(longest if self._patient or not held else 0)
        while held:
            self._round(calls, held[:1], answers, deadline, int(patience.left() * 1000))
            # Those behind it were mostly held by the same trip of another instance, which is over now.
            held = self._round(calls, held[1:], answers, deadline) if held[1:] else []
        self._patient = patience.left() > 0.001

    def _round(
        self, calls: Sequence[Request], asked: list[int], answers: dict[int, Any], deadline: Deadline, wait_ms: int = 0
    ) -> list[int]:
        """One round trip for some of the calls; returns those that somebody holds up, unless they waited."""
        looks = self._store.only_looks or all(type(calls[n]) in READ_REQUESTS for n in asked)
        connection = self.connected(deadline)
        args = map(connection.literal, (self._store.namespace, json.dumps([_words(calls[n]) for n in asked])))
        # Read committed, whatever the role's default is: whoever waited sees what others did meanwhile.
        sql = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; "
        sql += f"SELECT {quoted(self._store.schema)}.trip_7({', '.join(args)}, {looks}, {wait_ms})"
        try:
            rows = connection.ask(sql, deadline)
        except Error as error:
            if error.sqlstate not in MISSING:
                raise
            self._store.make_schema(self, error, deadline)
            rows = self.connected(deadline).ask(sql, deadline)
        epoch, *found = json.loads(rows[0][0] or b"")
        held = []
        for n, answer in zip(asked, found, strict=True):
            if wait_ms == 0 and type(answer) is dict and answer["sqlstate"] == HELD:
                held.append(n)
            else:
                answers[n] = self._judged(calls[n], answer, epoch or "")
        return held

    def _judged(self, call: Request, answer: Any, epoch: str) -> Response | StoreError:
        """A call's own answer. What is malformed or refused concerns its job alone."""
        job = getattr(call, "job", None)
        try:
            if type(answer) is dict:
                if answer["sqlstate"] == READ_ONLY:
                    self.close()  # the next trip finds the server that takes writes
                raise server_error(**answer)
            match call:
                case ClaimRequest():
                    outcome, now_ms, interrupted, run = answer
                    run = _record(run) if type(run) is list else run
                    return build_claim_response(call, outcome, now_ms, epoch, interrupted, run)
                case Ping():
                    return Pong(from_ms(answer), epoch)
                case ScanExpired():
                    now_ms, running, adrift = answer
                    return ExpiredRuns(now_ms, epoch, running, tuple(skip_invalid(_record, adrift)))
                case ListEntries():
                    return [tuple(notice) for notice in answer]
                case GetRun():
                    return answer and _record(answer)
                case GetJobStates():
                    return [self._state(*pair) for pair in zip(call.jobs, answer, strict=True)]
                case ListRuns():
                    return [_record(run) for run in answer]
            return answer
        except Error as error:
            return store_error(error, self._store.shown, job)
        except (TypeError, ValueError) as error:
            return self._malformed(job, error)

    def _state(self, job: str, told: Any) -> JobState | StoreError:
        unfinished, notes, newest, counts = told
        try:
            runs, notes = tuple(map(_record, unfinished)), validate_metadata(notes or {})
            return JobState(job, runs, notes, newest and _record(newest), counts)
        except (TypeError, ValueError) as error:
            return self._malformed(job, error)

    def _malformed(self, job: str | None, error: Exception) -> StoreError:
        return store_error(server_error("XX001", f"what is stored is malformed: {error}"), self._store.shown, job)


def _words(call: Request) -> list[Any]:
    """A call as JSON. What PostgreSQL can't keep becomes a character that no name and no token has."""
    if type(call) is Finish and call.error is not None:
        call = call._replace(error=truncate_error(call.error))
    if type(call) is GetJobStates:
        return ["Glances", [_UNSTORABLE.sub("\x7f", job) for job in call.jobs], call.counted]
    more = [True] if type(call) is Heartbeat else []  # it may be told who cancelled the run
    return [OPERATION_NAMES[type(call)], *(_UNSTORABLE.sub("\x7f", v) if type(v) is str else v for v in call), *more]


def _record(run: list[Any]) -> Record:
    """What is stored of a run; a ValueError or TypeError if it isn't what this library writes."""
    return validate_record(Record._make((*run[:-1], tuple(PastAttempt(*entry) for entry in run[-1]))))
