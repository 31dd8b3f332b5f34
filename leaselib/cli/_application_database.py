"""The finding of `check` on whether jobs commit together with the application's rows."""

from collections.abc import Callable

from leaselib._jobs.wording.exception_text import describe_error
from leaselib._jobs.wording.remedies import MOVING_ADVICE
from leaselib._operations.storage import BoundStore
from leaselib._system.hosts import flask_sessions
from leaselib._system.hosts.commit_callbacks import Database
from leaselib._system.hosts.django import transactions
from leaselib.stores import OK, WARNING, Finding

_WHAT = "transactions"
_SEPARATE = "jobs are stored just after the application's commit, so a crash can lose one"
_OBSTACLES = {
    "serializable": "at SERIALIZABLE, only enqueue() commits with the rows, so a crash can lose a job's other changes",
    "two-phase": f"db.session has twophase=True: {_SEPARATE}",
    "autocommit": f"the engine has the isolation level AUTOCOMMIT: {_SEPARATE}",
}
"""What a shared PostgreSQL database cannot commit together, by the application's `commit_mode`."""


def check_transactions(store: BoundStore, *, is_application_store: bool) -> Finding:
    """Compare the store with the application's default database. The remedy is part of the finding's one line."""
    if not is_application_store:
        found = "jobs commit with the rows only in the application's own database; to compare the two, run"
        return Finding(OK, _WHAT, f"{found} `manage.py leaselib check` or `flask leaselib check`")
    if (database := flask_sessions.databases().get("")) is not None:
        remedy, commit_mode = "set LEASELIB_URL to SQLALCHEMY_DATABASE_URI", flask_sessions.commit_mode
    elif (database := transactions.default_database()) is not None:
        remedy, commit_mode = "set LEASELIB['DATABASE'] to 'default'", transactions.commit_mode
    else:
        return Finding(OK, _WHAT, "without Flask-SQLAlchemy, jobs commit with your rows only if you pass connection=")
    if store.is_in_database(database):
        return _check_shared(database, commit_mode)
    found = f"{_SEPARATE}; to commit them together, {_preparation(database)}{remedy}"
    return Finding(WARNING, _WHAT, found, MOVING_ADVICE)


def _check_shared(database: Database, commit_mode: Callable[[], str]) -> Finding:
    """Ask the application's own connection, because a role or the server can set the isolation level too."""
    try:
        obstacle = None if database.driver == "sqlite3" else _OBSTACLES.get(commit_mode())
    except Exception as error:  # noqa: BLE001  Each host has its own errors, and the other findings still matter.
        return Finding(WARNING, _WHAT, f"the application's connection has failed: {describe_error(error)}")
    if obstacle is None:
        return Finding(OK, _WHAT, "jobs commit with the application's rows")
    return Finding(WARNING, _WHAT, obstacle, "To commit them together, use ordinary transactions at READ COMMITTED.")


def _preparation(database: Database) -> str:
    if database.driver in ("psycopg", "psycopg2"):
        return "move the store: "
    return "use PostgreSQL with psycopg for the application, and move the store: "
