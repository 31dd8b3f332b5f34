"""A connection to PostgreSQL that never waits longer than it was told to, also while it connects; and what errors mean.

psycopg's own `execute` waits for ever for a server that is frozen; so libpq's non-blocking calls are driven here by a
loop whose every wait ends at one deadline. Nothing is ever cancelled: a cancelled wait for a synchronous standby is
reported as success.
"""

from __future__ import annotations

import os
import re
import selectors

from psycopg import DatabaseError, Error, OperationalError, pq

from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline

Row = list["bytes | None"]
_READ, _WRITE = selectors.EVENT_READ, selectors.EVENT_WRITE
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)  # Windows has no poll()
_UNKNOWN = "Whether it was carried out isn't known: send it again with the same token"

MISSING = ("3F000", "42P01", "42883")  # the schema, a table or a function isn't there
FORBIDDEN, HELD, READ_ONLY = "42501", "55P03", "25006"

_TRANSIENT = re.compile("08(?!004)|53|57(?!P04)|58|40|25006|25P0[34]|55006|55000|55P03")
"""Lost connections, want of resources, an operator's doings, trouble with files, conflicts, what passes by itself."""
_OF_A_JOB = re.compile("22|23|P0|XX00[12]|55P03")
"""Odd values, a trigger that objects, a damaged page, a lock: other jobs may well go on."""
_ADVICE = {
    FORBIDDEN: ". Grant the role what leaselib needs: the output of `leaselib schema URL --grant ROLE` says it",
    HELD: ". Another transaction holds the job's records, perhaps a handler's own after ctx.confirm or ctx.finish",
    READ_ONLY: ". Is it a standby? Name every host in the URL: the one that takes writes is used",
}
_REJECTED = re.compile(
    "(?i)authentication failed|no password supplied|no pg_hba|not permitted to log in|does not exist|no such user|"
    "no such database|does not support ssl|certificate|private key file|does not match host name|invalid .* value: "
)
"""libpq keeps the SQLSTATE of a failed connect to itself, so only its words are left. In other languages than English
they tell nothing, and the trouble is taken for one that passes."""


class Connection:
    """One session, in autocommit. `conninfo`: one host and how to connect to it, in libpq's words."""

    def __init__(self, conninfo: bytes, deadline: Deadline) -> None:
        self._pid = os.getpid()
        self._pgconn = pgconn = pq.PGconn.connect_start(conninfo)
        state: int = pq.PollingStatus.WRITING
        try:
            while state != pq.PollingStatus.OK:
                if pgconn.status == pq.ConnStatus.BAD:
                    raise connect_error(pgconn.error_message.decode("utf-8", "replace"))
                if not self._ready(_READ if state == pq.PollingStatus.READING else _WRITE, deadline.left()):
                    raise OperationalError(f"no connection within {deadline.seconds:.3g} s")
                state = pgconn.connect_poll()
        except BaseException:
            self.close()
            raise
        pgconn.nonblocking = 1
        self._warned = warned = list[bytes | None]()  # by which functions of the server
        pgconn.notice_handler = lambda notice: warned.append(notice.error_field(pq.DiagnosticField.SOURCE_FUNCTION))

    def close(self) -> None:
        """Ends the session, unless it is that of a parent process. psycopg does the same with one that is forgotten."""
        if self._pid == os.getpid():
            self._pgconn.finish()

    def usable(self) -> bool:
        """Whether it seems good, without a round trip: a server that ends a session says so by itself."""
        return self._pid == os.getpid() and self._pgconn.status == pq.ConnStatus.OK and not self._ready(_READ, 0)

    def literal(self, text: str) -> str:
        """The text as a constant of SQL, whatever the server's settings are."""
        return pq.Escaping(self._pgconn).escape_literal(text.encode()).decode()

    def ask(self, sql: str, deadline: Deadline) -> list[Row]:
        """Sends statements, in one round trip and one transaction; returns the last one's rows, as text.

        After a psycopg.Error nothing was done; without SQLSTATE that isn't known, and the connection has to be closed.
        """
        pgconn, results = self._pgconn, list[pq.abc.PGresult]()
        self._warned.clear()
        pgconn.send_query(sql.encode())
        while pgconn.flush():
            self._go_on(_READ | _WRITE, deadline)
        while True:
            while pgconn.is_busy():
                self._go_on(_READ, deadline)
            if (result := pgconn.get_result()) is None:
                break
            results.append(result)
        if b"SyncRepWaitForLSN" in self._warned:
            # Somebody cancelled the wait: the commit is here, but a standby may not have it. That is no success.
            raise OperationalError(f"the wait for the synchronous standby was cancelled. {_UNKNOWN}")
        last = results[-1]
        if last.status not in (pq.ExecStatus.TUPLES_OK, pq.ExecStatus.COMMAND_OK):
            fields = (pq.DiagnosticField.SQLSTATE, pq.DiagnosticField.MESSAGE_PRIMARY)
            raise server_error(*((last.error_field(field) or b"").decode("utf-8", "replace") for field in fields))
        return [[last.get_value(row, column) for column in range(last.nfields)] for row in range(last.ntuples)]

    def _go_on(self, events: int, deadline: Deadline) -> None:
        if not self._ready(events, deadline.left()):
            raise OperationalError(f"no answer within {deadline.seconds:.3g} s. {_UNKNOWN}")
        self._pgconn.consume_input()

    def _ready(self, events: int, seconds: float) -> bool:
        """Waits for the socket."""
        with _Selector() as selector:
            selector.register(self._pgconn.socket, events)
            return bool(selector.select(seconds))


def server_error(sqlstate: str, message: str) -> Error:
    """psycopg's error for what a server said."""
    error = DatabaseError(message)
    error.sqlstate = sqlstate
    return error


def connect_error(message: str) -> Error:
    """psycopg's error for a connect that failed with these words."""
    return server_error("08004", message) if _REJECTED.search(message) else OperationalError(message)


def store_error(error: Exception, where: str, job: str | None = None) -> StoreError:
    """The StoreError for it. Without SQLSTATE no server answered. `job` is blamed if nothing else can be at fault."""
    state: str = getattr(error, "sqlstate", None) or ""
    blamed = job if _OF_A_JOB.match(state) else None
    advice = _ADVICE.get(state, f". Look at what is stored of {job!r}, and remove it if need be" if blamed else "")
    said = f"{where}: {' '.join(str(error).split()):.800}{state and f' (SQLSTATE {state})'}{advice}"
    found = StoreError(said, transient=not state or bool(_TRANSIENT.match(state)), job=blamed)
    found.__cause__ = error
    return found
