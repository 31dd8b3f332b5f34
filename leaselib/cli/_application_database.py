"""The finding of `check` on whether jobs commit together with the application's rows."""

from leaselib._jobs.wording.remedies import MOVING_ADVICE
from leaselib._operations.storage import BoundStore
from leaselib._system.hosts import flask_sessions
from leaselib._system.hosts.commit_callbacks import Database
from leaselib._system.hosts.django import transactions
from leaselib.stores import OK, WARNING, Finding

_WHAT = "transactions"
_SEPARATE = "jobs are stored just after the application's commit, so a crash can lose one"


def check_transactions(store: BoundStore, *, is_application_store: bool) -> Finding:
    """Compare the store with the application's default database. The remedy is part of the finding's one line."""
    if not is_application_store:
        found = "jobs commit with the rows only in the application's own database; to compare the two, run"
        return Finding(OK, _WHAT, f"{found} `manage.py leaselib check` or `flask leaselib check`")
    if (database := flask_sessions.databases().get("")) is not None:
        remedy = "set LEASELIB_URL to SQLALCHEMY_DATABASE_URI"
    elif (database := transactions.default_database()) is not None:
        remedy = "set LEASELIB['DATABASE'] to 'default'"
    else:
        return Finding(OK, _WHAT, "without Flask-SQLAlchemy, jobs commit with your rows only if you pass connection=")
    if store.is_in_database(database):
        return Finding(OK, _WHAT, "jobs commit with the application's rows")
    found = f"{_SEPARATE}; to commit them together, {_preparation(database)}{remedy}"
    return Finding(WARNING, _WHAT, found, MOVING_ADVICE)


def _preparation(database: Database) -> str:
    if database.driver in ("psycopg", "psycopg2"):
        return "move the store: "
    return "use PostgreSQL with psycopg for the application, and move the store: "
