"""A libpq session in which every wait ends at a deadline.

psycopg's `execute` waits indefinitely for a frozen server, and its `connect` cannot time out in under two seconds.
This module therefore drives psycopg's non-blocking libpq interface. It never cancels a query, because PostgreSQL
reports a cancelled wait for a synchronous standby as a successful commit.

After each reply, the session calls `note_reply`. For an instance's own requests, such as claims and heartbeats, that
extends the `Deadline` by the time spent waiting. They can thus succeed on a server that is slow but keeps answering.
"""

import os
import selectors
import socket
from collections.abc import Mapping
from selectors import EVENT_READ, EVENT_WRITE
from typing import Any

from psycopg import OperationalError, pq
from psycopg.conninfo import make_conninfo

from leaselib._util import clock
from leaselib._util.patience import note_reply, work_meanwhile
from leaselib.stores import _tcp
from leaselib.stores._connection import Deadline
from leaselib.stores.postgres._errors import connect_error, server_error

Row = list[str]
Target = Mapping[str, Any]
"""The libpq parameters for one address."""

_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)  # Windows has no poll().
_OUTCOME_UNKNOWN = "The outcome is unknown, so the request may have been executed."
_STANDBY_WAIT_FUNCTION = "SyncRepWaitForLSN"

# Make the server notice soon that this client is gone. If the client closes the connection during a network outage, the
# server never receives the TCP reset, and by default keeps the session for two hours. A server that is sending a large
# response would also keep the batch's locks.
# Do not change a session that a pooler shares between clients. A pooler reports a process ID of its own to the client,
# so the WHERE clause is false there.
_DETECT_LOST_CLIENT = (
    "SELECT set_config('tcp_keepalives_idle', '60', false), set_config('tcp_user_timeout', '30s', false) "
    "WHERE pg_backend_pid() = {pid}"
)


class Session:
    """One autocommit session. All failures are raised as psycopg.Error."""

    def __init__(self, target: Target, login: Mapping[str, str], deadline: Deadline, role: str | None = None) -> None:
        """Connect to one address. It must already be resolved, or libpq would resolve it while holding the GIL."""
        self.target = target
        self._pid = os.getpid()
        self._set_role_sql = ""
        self._unanswered = 0  # The statements of `send_statement` whose outcome has not been read.
        self._has_statement_failed = False
        self._pgconn = pq.PGconn.connect_start(make_conninfo("", **{**target, **login}).encode())
        # The handler must not refer to self: a reference cycle would keep an abandoned session open.
        sources: list[str] = []
        self._pgconn.notice_handler = lambda notice: sources.append(_field(notice, pq.DiagnosticField.SOURCE_FUNCTION))
        self._notice_sources = sources
        try:
            self._complete_handshake(deadline)
            self._pgconn.nonblocking = 1
            self.query(_DETECT_LOST_CLIENT.format(pid=self._pgconn.backend_pid), deadline)
        except BaseException:
            self.close()
            raise
        if role is not None:
            # Set the role again in every query. A pooler rejects a role among the startup parameters, and can lose a
            # role that was set for the whole session.
            self._set_role_sql = f"SET LOCAL ROLE {self.quote_literal(role)}; "

    def close(self) -> None:
        """End the session, unless it was inherited from a parent process."""
        if self._pid == os.getpid():
            self._pgconn.finish()

    def is_usable(self) -> bool:
        """Check the session without a round trip. An idle socket becomes readable when the server disconnects."""
        if self._pid != os.getpid() or self._pgconn.status != pq.ConnStatus.OK:
            return False
        return not self._wait_for_socket(EVENT_READ, timeout_s=0)

    def parameter(self, name: str) -> str:
        """Return a connection parameter as libpq uses it. It may come from the environment or a service file."""
        return next(_decode(option.val) for option in self._pgconn.info if option.keyword == name.encode())

    def quote_literal(self, text: str) -> str:
        """Quote a string for use in SQL."""
        return pq.Escaping(self._pgconn).escape_literal(text.encode()).decode()

    def query(self, sql: str, deadline: Deadline) -> list[Row]:
        """Execute statements in one round trip and one transaction, and return the rows of the last one as text.

        An error with a SQLSTATE means that the transaction was rolled back. After any other error the outcome is
        unknown, and the caller must close the session.
        """
        self._notice_sources.clear()
        sent_ns = clock.SYSTEM.boot_ns()
        # If the query times out, closing must discard its unsent data. It could otherwise arrive after a later request.
        self._set_reset_on_close(enabled=True)
        self._pgconn.send_query((self._set_role_sql + sql).encode())
        has_unsent_data = self._pgconn.flush()
        sent_ns += work_meanwhile()
        while has_unsent_data:
            self._receive(EVENT_READ | EVENT_WRITE, deadline)
            has_unsent_data = self._pgconn.flush()
        result = self._read_results(deadline)[-1]
        note_reply(sent_ns)
        self._set_reset_on_close(enabled=False)  # Close an idle session normally, because the server logs every reset.

        if _STANDBY_WAIT_FUNCTION in self._notice_sources:
            # The primary has committed, but the commit could be lost in a failover.
            raise OperationalError(f"The wait for the synchronous standby was cancelled. {_OUTCOME_UNKNOWN}")
        if result.status not in (pq.ExecStatus.TUPLES_OK, pq.ExecStatus.COMMAND_OK):
            sqlstate = _field(result, pq.DiagnosticField.SQLSTATE)
            message = _field(result, pq.DiagnosticField.MESSAGE_PRIMARY) or _decode(result.error_message)
            raise server_error(sqlstate, message)
        columns = range(result.nfields)
        return [[_decode(result.get_value(row, column)) for column in columns] for row in range(result.ntuples)]

    def is_pooled(self, deadline: Deadline) -> bool:
        """Return whether the session leads through a pooler, which reports a process ID of its own to the client."""
        return self.query("SELECT pg_backend_pid()", deadline) != [[str(self._pgconn.backend_pid)]]

    def send_statement(self, sql: str, *parameters: str) -> None:
        """Send a statement as its own transaction, without waiting. Call `read_outcome` for each before `query`."""
        if not self._unanswered:
            if not self.is_usable():
                raise OperationalError("The server has closed the connection.")
            self._pgconn.enter_pipeline_mode()
        self._pgconn.send_query_params(sql.encode(), [parameter.encode() for parameter in parameters])
        self._pgconn.pipeline_sync()
        self._unanswered += 1

    def read_outcome(self, wait_s: float) -> bool | None:
        """Return whether the oldest unanswered statement has committed, or None if the server has not said so yet."""
        while True:
            while self._pgconn.is_busy():
                self._pgconn.flush()
                if not self._wait_for_socket(EVENT_READ, wait_s):
                    return None
                self._pgconn.consume_input()
            if self._pgconn.status != pq.ConnStatus.OK:
                raise OperationalError("The server has closed the connection.")
            result = self._pgconn.get_result()
            if result is None:
                continue
            if result.status == pq.ExecStatus.PIPELINE_SYNC:
                break
            self._has_statement_failed |= result.status == pq.ExecStatus.FATAL_ERROR
        self._unanswered -= 1
        if not self._unanswered:
            self._pgconn.exit_pipeline_mode()
        has_failed, self._has_statement_failed = self._has_statement_failed, False
        return not has_failed

    def read_notification(self, wait_s: float) -> bytes | None:
        """Return the payload of the next notification, or None if none has arrived in time."""
        notification = self._pgconn.notifies()
        if notification is None and self._wait_for_socket(EVENT_READ, wait_s):
            self._pgconn.consume_input()
            notification = self._pgconn.notifies()
        return None if notification is None else notification.extra

    def _complete_handshake(self, deadline: Deadline) -> None:
        state: int = pq.PollingStatus.WRITING
        while state != pq.PollingStatus.OK:
            if self._pgconn.status == pq.ConnStatus.BAD:
                raise connect_error(_decode(self._pgconn.error_message))
            events = EVENT_READ if state == pq.PollingStatus.READING else EVENT_WRITE
            waiting_since_ns = clock.SYSTEM.boot_ns()
            if not self._wait_for_socket(events, deadline.left()):
                self._set_reset_on_close(enabled=True)
                raise OperationalError(f"Could not connect within {deadline.seconds:.3g} s")
            state = self._pgconn.connect_poll()
            if state != pq.PollingStatus.FAILED:
                note_reply(waiting_since_ns)

    def _read_results(self, deadline: Deadline) -> list[pq.abc.PGresult]:
        results: list[pq.abc.PGresult] = []
        while True:
            while self._pgconn.is_busy():
                self._receive(EVENT_READ, deadline)
            result = self._pgconn.get_result()
            if result is None:
                return results
            results.append(result)

    def _receive(self, events: int, deadline: Deadline) -> None:
        if not self._wait_for_socket(events, deadline.left()):
            raise OperationalError(f"The server did not respond within {deadline.seconds:.3g} s. {_OUTCOME_UNKNOWN}")
        self._pgconn.consume_input()

    def _set_reset_on_close(self, *, enabled: bool) -> None:
        if self._pgconn.status == pq.ConnStatus.BAD:  # libpq has closed the socket.
            return
        borrowed = socket.socket(fileno=self._pgconn.socket)
        try:
            _tcp.set_reset_on_close(borrowed, enabled=enabled)
        finally:
            borrowed.detach()

    def _wait_for_socket(self, events: int, timeout_s: float) -> bool:
        with _Selector() as selector:
            selector.register(self._pgconn.socket, events)
            return bool(selector.select(timeout_s))


def _field(result: pq.abc.PGresult, field: pq.DiagnosticField) -> str:
    return _decode(result.error_field(field))


def _decode(value: bytes | None) -> str:
    return (value or b"").decode("utf-8", "replace")
