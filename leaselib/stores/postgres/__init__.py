"""PostgresStore: leases in PostgreSQL 13 or newer, judged on its server's clock by 2_claim.sql and 3_trip.sql.

This module can be imported without psycopg.
"""

from __future__ import annotations

from contextlib import closing
from typing import Any

from leaselib._util.validation import check_choice, check_int
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores._base import DEFAULT_TIMEOUT_S, SPARE_LINES, Store
from leaselib.stores._connection import Connection as Line
from leaselib.stores._connection import Deadline, NotInitializedError
from leaselib.stores._finding import Finding
from leaselib.stores.postgres import _settings
from leaselib.stores.postgres._schema import VERSION, check_schema, migration

try:
    from psycopg import Error

    from leaselib.stores.postgres import _inside
    from leaselib.stores.postgres._address import Address
    from leaselib.stores.postgres._line import PostgresLine
    from leaselib.stores.postgres._wire import FORBIDDEN, Connection, Row, store_error

    _missing: ImportError | None = None
except ImportError as error:  # psycopg, or the libpq that it needs: said when a store is made
    _missing = error

CREATE_TIMEOUT_S = 60.0
_YES, _NO = ("true", "1", "yes", "on"), ("false", "0", "no", "off")


class PostgresStore(Store):
    """Leases in a PostgreSQL database.

    The URL goes to libpq, with its parameters, such as `sslmode=verify-full`. If it names several hosts, the one that
    takes writes is used. leaselib's own parameters in it stand above the arguments.

    Args:
        url: `postgresql://user:password@host:5432/database`.
        namespace: see Store.
        schema: where the tables and functions are.
        create: whether the first operation may create or upgrade the schema. Without it, or without the right to, it
            fails with a StoreError that names the command for the database's administrator.
        max_connections: so many questions at once at most have a connection, beside the few of each instance.

    Raises:
        ConfigurationError: a URL that libpq can't read, or psycopg is missing.
    """

    def __init__(
        self,
        url: str,
        namespace: str = "default",
        *,
        schema: str = "leaselib",
        create: bool = True,
        max_connections: int = SPARE_LINES,
    ) -> None:
        if _missing is not None:
            raise ConfigurationError(f"PostgresStore needs pip install 'leaselib[postgres]' ({_missing})") from _missing
        self._address = address = Address(url)
        most = address.own.get("max_connections", max_connections)
        most = int(most) if str(most).isdecimal() else most
        self.max_connections = check_int("max_connections", most, minimum=1, maximum=10_000)
        super().__init__(address.own.get("namespace", namespace))
        self.schema = check_schema(address.own.get("schema", schema))
        self._create = check_choice("create", address.own.get("create", str(create)).lower(), _YES + _NO) in _YES
        self.shown = address.shown
        self._targets = address.targets  # first the one that worked last

    @classmethod
    def from_url(cls, url: str) -> PostgresStore:
        """A store from its URL alone; see the class."""
        return cls(url)

    def __repr__(self) -> str:
        return f"PostgresStore({self.shown!r}, namespace={self.namespace!r}, schema={self.schema!r})"

    def _open_connection(self) -> Line:
        return PostgresLine(self)

    def connect(self, deadline: Deadline) -> Connection:
        """A new connection, or a psycopg.Error that says why no host can be used. Each gets a share of the time."""
        errors: list[Error] = []
        for n, target in enumerate(targets := self._targets):
            share = min(deadline.left() / (len(targets) - n), self._address.connect_timeout)
            try:
                connection = Connection(target, Deadline(share))
            except Error as error:
                errors.append(error)
            else:
                self._targets = targets[n:] + targets[:n]
                return connection
        worst = next((error for error in errors if error.sqlstate is None), errors[0])
        worst.args = ("; ".join(dict.fromkeys(map(str, errors))),)
        raise worst

    def create_schema(self, *, timeout: float = CREATE_TIMEOUT_S) -> None:
        """Creates the schema, or upgrades it in place while older instances go on; changes nothing if it is up to date.

        It happens as a whole or not at all, and any number of instances may call it at once. `timeout` is in seconds.

        Raises:
            StoreError: the role may not, the server can't be reached, or the schema is newer than this library.
        """
        self._ask_once(migration(self.schema), timeout)

    def make_schema(self, line: PostgresLine, missed: Error, deadline: Deadline) -> None:
        """Creates or upgrades the schema, of which a call has missed something; or a StoreError says who has to."""
        kind = NotInitializedError if self.only_looks and missed.sqlstate == "3F000" else StoreError
        if self._create and not self.only_looks:
            try:
                line.connected(deadline).ask(migration(self.schema), deadline)
                return
            except Error as error:
                if error.sqlstate != FORBIDDEN:
                    raise
                missed = error
        url = self.shown + ("" if self.schema == "leaselib" else f"?schema={self.schema}")
        raise kind(
            f"leaselib needs its schema {self.schema!r} at version {VERSION} in {self.shown}: it isn't there, or older,"
            f" and was not created ({missed}). Your program creates it if its role may, unless create=False; or have "
            f"the database's administrator run the output of: leaselib schema {url} --grant ROLE"
        ) from missed

    def examine(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Finding]:
        return _settings.examine(self._ask_once(_settings.ASK, timeout), self._address.hosts, self._address.sslmode)

    def _ask_once(self, sql: str, timeout: float) -> list[Row]:
        deadline = Deadline(timeout)
        try:
            with closing(self.connect(deadline)) as connection:
                return connection.ask(sql, deadline)
        except Error as error:
            raise store_error(error, self.shown) from error

    def _confirm(self, connection: Any, job: str, slot_ms: int, token: str) -> bool:
        return _inside.ask(self, connection, "confirm_2", job, slot_ms, token)

    def _finish_inside(self, connection: Any, job: str, slot_ms: int, token: str) -> bool:
        return _inside.ask(self, connection, "finish_in_2", job, slot_ms, token, "success")
