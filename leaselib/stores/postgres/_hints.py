"""Carry hints by NOTIFY and LISTEN. `stores._hints` explains hints.

The server keeps one queue for all notifications, including the application's. A listener that stops reading keeps that
queue from being emptied, and once it is full, each transaction that notifies fails. Three measures prevent that:

- A sender ends the sessions of leaselib's listeners to which the server can no longer write.
- The server ends such a session by itself if it uses TCP, because each `Session` sets `tcp_user_timeout`.
- No hint is sent while more than a hundredth of the queue is in use, whoever is to blame.
"""

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager

from psycopg import Error

from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline
from leaselib.stores.postgres import _diagnostics
from leaselib.stores.postgres._config import PostgresConfig
from leaselib.stores.postgres._connector import Connector
from leaselib.stores.postgres._errors import is_hidden_catalog, store_error
from leaselib.stores.postgres._session import Session

_LISTENER_MARK = "/* leaselib listens for hints */"

# This transaction writes nothing, so its commit waits for neither the disk nor a standby. But all commits that notify
# take one lock, which one of the application's may hold for long. `lock_timeout` then drops the hint.
NOTIFY_SQL = f"""
    SELECT
        set_config('lock_timeout', '50ms', true),
        CASE WHEN usage > 0 THEN (
            SELECT count(pg_terminate_backend(pid)) FROM pg_stat_get_activity(NULL)
            WHERE wait_event = 'ClientWrite' AND query LIKE '%{_LISTENER_MARK}'
        ) END,
        CASE WHEN usage < 0.01 THEN pg_notify($1, $2) END
    FROM pg_notification_queue_usage() AS usage
"""  # noqa: S608


def channel_of(config: PostgresConfig) -> str:
    """Return the channel of a store's schema and namespace. It is a digest, because a name has at most 63 bytes."""
    return "leaselib_" + hashlib.sha256(f"{config.schema}\n{config.namespace}".encode()).hexdigest()[:32]


class PostgresListener:
    """Implements `HintListener`. It refuses to listen through a pooler, or on one of the server's last connections."""

    def __init__(self, config: PostgresConfig, connector: Connector) -> None:
        self._config = config
        self._connector = connector
        self._session: Session | None = None

    def subscribe(self, timeout: float) -> None:
        deadline = Deadline(timeout)
        with self._translating_errors():
            if self._session is None:
                self._session = self._connector.connect(deadline)
                self._check_session(self._session, deadline)
            self._session.query(f"LISTEN {channel_of(self._config)} {_LISTENER_MARK}", deadline)

    def receive(self, wait_s: float) -> bytes | None:
        assert self._session is not None
        with self._translating_errors():
            return self._session.read_notification(wait_s)

    def close(self) -> None:
        if self._session is not None:
            self._session.close()

    def _check_session(self, session: Session, deadline: Deadline) -> None:
        if session.is_pooled(deadline):  # The LISTEN would stay on a server connection that other clients use.
            raise StoreError(
                f"{self._config.display_url} is a connection pooler, where LISTEN is unsafe. For prompt starts, let "
                "the worker connect to the server directly."
            )
        if not self._has_spare_connection(session, deadline):
            raise StoreError(
                f"{self._config.display_url} has too few free connections to spare one for LISTEN. For prompt starts, "
                "raise its connection limit."
            )

    def _has_spare_connection(self, session: Session, deadline: Deadline) -> bool:
        """Return whether the server has room for this session and all that an instance needs, or hides its limits."""
        settings: dict[str, str] = {}
        for query in (_diagnostics.SETTINGS_QUERY, _diagnostics.LIMITS_QUERY):
            try:
                settings |= {row[0]: row[1] for row in session.query(query, deadline)}
            except Error as error:
                if not is_hidden_catalog(error):
                    raise
        pool_and_listener = self._config.max_connections + 1
        return "clients" not in settings or _diagnostics.has_room_for_instance(settings, pool_and_listener)

    @contextmanager
    def _translating_errors(self) -> Iterator[None]:
        try:
            yield
        except Error as error:
            raise store_error(error, self._config.display_url) from error
