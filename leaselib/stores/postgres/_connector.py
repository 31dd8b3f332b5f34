"""Resolve a store's hosts and open a session to the first address that works, within a deadline."""

from collections.abc import Sequence

from psycopg import Error, OperationalError
from psycopg.conninfo import conninfo_attempts

from leaselib._util.hidden import hide
from leaselib.stores._bounded_call import BoundedCall, describe_failure
from leaselib.stores._connection import Deadline
from leaselib.stores._resolver import Resolver
from leaselib.stores.postgres._config import PostgresConfig, is_valid_password
from leaselib.stores.postgres._errors import CONNECTION_REJECTED, CONNECTION_REJECTED_FOR_NOW
from leaselib.stores.postgres._session import Session, Target


class Connector:
    """Open sessions for one store. Threads share it without a lock: a race only repeats a lookup or an attempt."""

    def __init__(self, config: PostgresConfig) -> None:
        self._config = config
        # psycopg.connect uses the same function to expand the parameters into one target per address.
        self._resolver: Resolver[Target] = Resolver(lambda: conninfo_attempts(dict(config.parameters)))
        self._password_call = BoundedCall("credentials", config.password) if callable(config.password) else None

    def connect(self, deadline: Deadline) -> Session:
        """Open a session, or raise a psycopg.Error that lists the failure of each address."""
        targets = self._resolve(deadline)
        login = self._fetch_password(deadline)
        errors = []
        for target in targets:
            # An unresponsive address must leave time for the remaining ones.
            available_s = deadline.left() if target is targets[-1] else deadline.left() / 2
            try:
                connect_deadline = Deadline(min(available_s, self._config.connect_timeout_s))
                return Session(target, login, connect_deadline, self._config.role)
            except Error as error:
                self.mark_failed(target)
                errors.append(error)
        combined = _combine(targets, errors)
        is_password_rejected = combined.sqlstate == CONNECTION_REJECTED and "authentication failed" in str(combined)
        if is_password_rejected and self._password_call is not None:
            combined.sqlstate = CONNECTION_REJECTED_FOR_NOW  # The next password may be accepted.
        raise combined

    def mark_failed(self, target: Target) -> None:
        """Make later connections try this address last."""
        self._resolver.mark_failed(target)

    def _resolve(self, deadline: Deadline) -> Sequence[Target]:
        try:
            return self._resolver.resolve(deadline)
        except OSError as error:
            raise OperationalError(str(error)) from error

    def _fetch_password(self, deadline: Deadline) -> dict[str, str]:
        """Return the libpq parameter for the current value of the `password` argument, if the store has one.

        The password may be a subclass of `str` whose `__str__` returns the value to send. So call `str()` on it for
        each connection, as psycopg does.
        """
        if self._config.password is None:
            return {}
        if self._password_call is None:
            return {"password": hide(str(self._config.password))}
        call = self._password_call.run(deadline)
        if call is None:
            raise OperationalError(f"The password function did not return within {deadline.seconds:.3g} s.")
        if (error := call.error) is not None:
            raise OperationalError(f"The password function raised {describe_failure(error)}") from error
        if not is_valid_password(call.result):
            raise OperationalError(
                f"The password function must return non-empty text, got a value of type {type(call.result).__name__}."
            )
        return {"password": hide(str(call.result))}


def _combine(targets: Sequence[Target], errors: Sequence[Error]) -> Error:
    """Merge the errors of several addresses, and keep their SQLSTATE if they agree on it.

    If they disagree, the result is a transient error. If every server has rejected the client, it is marked as a
    rejection, which suggests a wrong configuration. Otherwise it gets no SQLSTATE, and so counts as an outage.
    """
    messages = dict.fromkeys(str(error) for error in errors)
    combined = OperationalError("; ".join(messages))
    sqlstates = {error.sqlstate for error in errors}
    if len(sqlstates) == 1:
        combined.sqlstate = errors[0].sqlstate
    elif _has_every_server_rejected(targets, errors):
        combined.sqlstate = CONNECTION_REJECTED_FOR_NOW
    return combined


def _has_every_server_rejected(targets: Sequence[Target], errors: Sequence[Error]) -> bool:
    """Return whether every server has rejected the client. An unavailable server might still accept the client later.

    A host that rejects the client over IPv4 and is unavailable over IPv6, or the reverse, counts as having rejected it.
    The host may never be reachable over the other protocol.
    """
    rejected, unavailable = set(), set()
    for target, error in zip(targets, errors, strict=True):
        server = (target.get("host") or target.get("hostaddr"), target.get("port"))
        is_ipv6 = ":" in target.get("hostaddr", "")
        if error.sqlstate in (CONNECTION_REJECTED, CONNECTION_REJECTED_FOR_NOW):
            rejected.add((server, is_ipv6))
        else:
            unavailable.add((server, is_ipv6))
    # A host name can have several addresses of one protocol, such as two IPv4 addresses. If one rejects the client and
    # the other is unavailable, the second may still accept it later, so the name does not count as having rejected it.
    rejected -= unavailable
    return all((server, not is_ipv6) in rejected for server, is_ipv6 in unavailable)
