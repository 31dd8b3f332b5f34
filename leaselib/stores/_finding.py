"""The results of `Store.diagnose`, and of the checks that a running instance makes."""

from dataclasses import dataclass
from functools import partial
from typing import Final, Literal, NamedTuple

Level = Literal["trouble", "note", "fine"]

ERROR: Final = "trouble"
WARNING: Final = "note"
OK: Final = "fine"
WORST_FIRST: tuple[Level, ...] = (ERROR, WARNING, OK)


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check of a store.

    Attributes:
        level: `trouble` (an error) if leases are unsafe or no job can start. `note` (a warning) if leases become unsafe
            after another failure, or if the setting could not be read. Otherwise `fine`.
        what: The name of the checked setting.
        found: Its observed value.
        advice: The risk and how to remove it. Empty if there is none.
    """

    level: Level
    what: str
    found: str
    advice: str = ""


class Usage(NamedTuple):
    """The share of a store's capacity that is in use, and a warning if the store is nearly full."""

    ratio: float
    warning: Finding | None = None


ok = partial(Finding, OK)
warning = partial(Finding, WARNING)
error = partial(Finding, ERROR)


def evaluate_network(found: str, *, is_local: bool, is_verified: bool, remedy: str) -> Finding:
    """Warn about a remote connection that does not use verified TLS."""
    if is_local:
        return ok("network", "local connection")
    if is_verified:
        return ok("network", "TLS, verified")
    risk = "An attacker on the network can read the traffic or impersonate the server."
    return warning("network", found, f"{risk} Unless you trust the network, {remedy}.")


def alembic_warning(condition: str = "") -> Finding:
    """Warn that Alembic manages the store's database, so that a generated migration may drop leaselib's tables.

    A project that already excludes these tables gets the warning too, because the database does not show that setting.
    `condition` is a clause that says when the tables are dropped, such as " if they are in the default schema".
    """
    advice = (
        f"A generated migration drops leaselib's tables{condition}. leaselib's Flask extension prevents that. Without "
        'it, give Alembic the include_name filter from the manual\'s page "Stores".'
    )
    return warning("migrations", "Alembic manages this database", advice)


def other_tables_warning() -> Finding:
    """Warn that the store's schema is also the place for an application's tables."""
    advice = (
        "Dropping all tables, as SQLAlchemy's drop_all() does after reflect(), deletes all stored jobs and runs. Drop "
        "only your models' tables, or give the store its own schema."
    )
    return warning("other tables", "this schema is not reserved for leaselib", advice)
