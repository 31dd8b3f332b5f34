"""Resolve a store's hosts and open a session to the first address that works, within a deadline."""

from __future__ import annotations

import os
import threading
from collections.abc import Mapping, Sequence
from typing import Any

from psycopg import Error, OperationalError
from psycopg.conninfo import conninfo_attempts

from leaselib._util import clock, threads
from leaselib.stores._connection import Deadline
from leaselib.stores.postgres._config import PostgresConfig
from leaselib.stores.postgres._session import Session, address_of

MAX_LOOKUP_AGE_MS = 60_000
"""How long the result of a lookup that outlasted its caller remains usable."""

Target = Mapping[str, Any]
"""The libpq parameters for one address."""


class _Lookup:
    """Expand connection parameters into one target per address, with the function that `psycopg.connect` uses.

    Name resolution has no timeout and cannot be interrupted, so it runs in its own thread.
    """

    def __init__(self, parameters: Mapping[str, str]) -> None:
        self.done = threading.Event()
        self.targets: Sequence[Target] = ()
        self.failure: str | None = None
        self._parameters = parameters
        self._pid = os.getpid()
        self._started_ms = clock.SYSTEM.boot_ms()
        try:
            threads.spawn("resolver", self._resolve)
        except RuntimeError:
            # Threads cannot be started during interpreter shutdown, when runs may still have to be handed over.
            self._resolve()

    def is_reusable(self) -> bool:
        """Return whether the lookup belongs to this process and is either in progress or recent."""
        if self._pid != os.getpid():
            return False
        return not self.done.is_set() or clock.SYSTEM.boot_ms() - self._started_ms < MAX_LOOKUP_AGE_MS

    def _resolve(self) -> None:
        try:
            self.targets = conninfo_attempts(dict(self._parameters))
        except Exception as error:  # noqa: BLE001 - The waiting thread reports it.
            self.failure = str(error)
        finally:
            self.done.set()


class Connector:
    """Open sessions for one store. Threads share it without a lock: a race only repeats a lookup or an attempt."""

    def __init__(self, config: PostgresConfig) -> None:
        self._config = config
        self._lookup: _Lookup | None = None
        self._failed_addresses: list[str] = []  # The most recent failure comes last.

    def connect(self, deadline: Deadline) -> Session:
        """Open a session, or raise a psycopg.Error that lists the failure of each address."""
        targets = self._prioritize(self._resolve(deadline))
        errors = []
        for target in targets:
            # An unresponsive address must leave time for the remaining ones.
            available_s = deadline.left() if target is targets[-1] else deadline.left() / 2
            try:
                return Session(target, Deadline(min(available_s, self._config.connect_timeout_s)))
            except Error as error:
                self.mark_failed(address_of(target))
                errors.append(error)
        raise _combine(errors)

    def mark_failed(self, address: str) -> None:
        """Make later connections try this address last."""
        others = [other for other in self._failed_addresses if other != address]
        self._failed_addresses = [*others, address]

    def _resolve(self, deadline: Deadline) -> Sequence[Target]:
        """Wait for the addresses.

        A lookup that times out is left for the next caller. A slow name server therefore occupies only one thread, and
        a retry succeeds even if every lookup takes longer than the deadline.
        """
        lookup = self._lookup
        if lookup is None or not lookup.is_reusable():
            lookup = _Lookup(self._config.parameters)
            self._lookup = lookup
        if not lookup.done.wait(deadline.left()):
            raise OperationalError(f"Could not resolve the host name within {deadline.seconds:.3g} s. Check DNS.")
        self._lookup = None
        if lookup.failure is not None:
            raise OperationalError(lookup.failure)
        return lookup.targets

    def _prioritize(self, targets: Sequence[Target]) -> list[Target]:
        """Move addresses that have failed to the end, and forget those that the hosts no longer resolve to."""
        current = {address_of(target) for target in targets}
        failed = [address for address in self._failed_addresses if address in current]
        self._failed_addresses = failed
        rank = {address: position for position, address in enumerate(failed, start=1)}
        return sorted(targets, key=lambda target: rank.get(address_of(target), 0))


def _combine(errors: Sequence[Error]) -> Error:
    """Merge the errors of several addresses. The result is permanent only if every address rejected the client."""
    messages = dict.fromkeys(str(error) for error in errors)
    combined = OperationalError("; ".join(messages))
    if all(error.sqlstate for error in errors):
        combined.sqlstate = errors[0].sqlstate
    return combined
