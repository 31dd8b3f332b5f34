"""The values in a real server's errors reach neither the store nor an alert, and the errors still name their causes."""

import io
import logging
from contextlib import closing

import psycopg
import psycopg2
import pytest
import sqlalchemy
from django.db.utils import ConnectionHandler

from leaselib import Scheduler
from leaselib._jobs.wording.exception_text import capture_failure
from leaselib._monitoring.failures import group_keys
from leaselib._util.masking import SEARCHED_LENGTH, mask_secrets
from leaselib.testing import Simulation

pytestmark = [pytest.mark.system, pytest.mark.slow]

SECRET = "70707"
TEXT = f"a{SECRET}\"\n{SECRET}).\n{SECRET}') already exists.\n{SECRET}"
"""A value with several lines, which end like the messages that quote it."""
SCHEMA = """
    CREATE TYPE mood AS ENUM ('fine');
    CREATE TABLE parent (id text PRIMARY KEY);
    CREATE TABLE parts (kind text) PARTITION BY LIST (kind);
    CREATE TABLE account (
        visits int, mood mood, born date, settings jsonb, token text UNIQUE, parent text REFERENCES parent,
        blank text CHECK (blank = ''), room text, EXCLUDE USING hash (room WITH =)
    );
    CREATE FUNCTION run(statement text, value text) RETURNS void LANGUAGE plpgsql
    AS $$ BEGIN EXECUTE format(statement, value); END $$
"""


def insert(column):
    return f"INSERT INTO account ({column}) VALUES (%s)"


FAILURES = [  # A statement, its value, and what the error must still say.
    (insert("renewals"), TEXT, 'column "renewals" of relation "account" does not exist'),
    ("SELECT %s, renewals", TEXT, 'column "renewals" does not exist'),
    ("SELECT %s, renewals", SECRET * 30, 'column "renewals" does not exist'),
    ("SELECT %s, renewals", int(SECRET), 'column "renewals" does not exist'),
    ("SELECT 1 %s", TEXT, "syntax error at or near"),
    (insert("token"), TEXT, "Key (token)=(***) already exists."),
    (insert("parent"), TEXT, 'Key (parent)=(***) is not present in table "parent".'),
    (insert("room"), TEXT, 'exclusion constraint "account_room_excl"'),
    (insert("blank"), TEXT, "Failing row contains (***)."),
    (insert("blank"), f"\nTraceback (most {SECRET}", "Failing row contains (***)."),
    ("INSERT INTO parts VALUES (%s)", TEXT, "failing row contains (kind) = (***)."),
    (insert("visits"), TEXT, 'invalid input syntax for type integer: "***"'),
    (insert("visits"), SECRET * 3, 'value "***" is out of range for type integer'),
    (insert("visits"), f"{SECRET} x\n" * SEARCHED_LENGTH, "invalid input syntax for type integer"),
    (insert("settings"), f"a{SECRET} " * SEARCHED_LENGTH, "invalid input syntax for type json"),
    (insert("mood"), TEXT, 'invalid input value for enum mood: "***"'),
    (insert("born"), TEXT, 'invalid input syntax for type date: "***"'),
    (insert("born"), f"{SECRET}-13-40", 'date/time field value out of range: "***"'),
    (insert("settings"), TEXT, 'Token "***" is invalid.'),
    (insert("settings"), f'{{"a": "{SECRET}",\n"b": "{SECRET}" "{SECRET}"}}', 'Expected "," or "}", but found "***".'),
    (insert("settings"), f'["{SECRET}\\u0000"]', "cannot be converted to text"),
    ("SELECT %s::float", f"{SECRET}e999", '"***" is out of range for type double precision'),
    ("SELECT %s::int[]", TEXT, 'malformed array literal: "***"'),
    ("SELECT to_tsquery(%s)", f"{SECRET} {SECRET}", 'syntax error in tsquery: "***"'),
    ("SELECT to_date(%s, 'Month')", f"a{SECRET}", "did not match any of the allowed values"),
    ("SELECT run('SELECT %%L, renewals', %s)", TEXT, "PL/pgSQL function run(text,text) line 1"),
    ("SELECT run('INSERT INTO account (token) VALUES (%%L)', %s)", TEXT, 'SQL statement "INSERT INTO account (token)'),
]


@pytest.fixture
def database(server, admin):
    admin.execute(SCHEMA)
    admin.execute("INSERT INTO account (token, room) VALUES (%s, %s)", [TEXT, TEXT])
    return server


@pytest.fixture(params=["psycopg", "psycopg2", "django", "sqlalchemy+psycopg", "sqlalchemy+psycopg2"])
def execute(request, database):
    """A function that sends a statement through one library, to a server that reports bound parameters in full."""
    library, _, driver = request.param.partition("+")
    options = psycopg.conninfo.conninfo_to_dict(database.url(), options="-c log_parameter_max_length_on_error=-1")
    if library == "sqlalchemy":
        engine = sqlalchemy.create_engine(f"postgresql+{driver}://", connect_args=options, isolation_level="AUTOCOMMIT")
        with engine.connect() as connection:
            yield connection.exec_driver_sql
        engine.dispose()
    elif library == "django":
        yield django_execute(options)
    else:
        with closing({"psycopg": psycopg, "psycopg2": psycopg2}[library].connect(**options)) as connection:
            connection.autocommit = True
            yield connection.cursor().execute


def django_execute(options):
    """Bind values in the client and wrap the errors, as Django does. Its real connections need global settings."""
    wrapper = ConnectionHandler({"default": {"ENGINE": "django.db.backends.postgresql"}})["default"]

    def execute(statement, values):
        with wrapper.wrap_database_errors, psycopg.connect(**options) as connection:
            psycopg.ClientCursor(connection).execute(statement, values)

    return execute


def assert_masked_everywhere(fail, cause):
    scheduler, alerts = Scheduler("memory://", log_tail=10), []
    scheduler.on_problem(lambda subject, text: alerts.append(f"{subject}\n{text}"))

    @scheduler.handler
    def save():
        try:
            fail()
        except Exception as error:
            logging.getLogger("shop").exception("Not saved: %s", error)
            logging.getLogger("shop").warning("Not saved: %r", error)
            raise ExceptionGroup("Not saved", [error, KeyError("other member")]) from error

    with Simulation(scheduler, raise_errors=False) as simulation:
        job = save.enqueue()
        simulation.advance(seconds=5)
        (run,) = simulation.store.runs(job)
    (alert,) = alerts
    for text in (run.error, run.traceback, alert, *(entry.message for entry in run.logs)):
        assert SECRET not in text.replace(job, "").replace(__file__, ""), text
    for text in (run.error, run.traceback, alert):
        assert cause in text
        assert "other member" in text
    assert len(run.logs) == 2
    assert mask_secrets(run.traceback) == run.traceback


def test_values_of_a_failed_statement_are_masked(execute):
    for statement, value, cause in FAILURES:
        assert_masked_everywhere(lambda: execute(statement, (value,)), cause)  # noqa: B023


@pytest.mark.parametrize(
    ("columns", "cause"),
    [
        ("visits", 'COPY account, line 1, column visits: "***"'),
        ("settings", 'COPY account, line 1, column settings: "***"'),
        ("token, visits", 'COPY account, line 1: "***"'),
    ],
)
def test_input_of_a_failed_copy_is_masked(database, columns, cause):
    row = io.StringIO('"{}"\n'.format(TEXT.replace('"', '""')))
    with closing(psycopg2.connect(database.url())) as connection:
        statement = f"COPY account ({columns}) FROM STDIN CSV"
        assert_masked_everywhere(lambda: connection.cursor().copy_expert(statement, row), cause)


def failure_of(execute, statement, value):
    with pytest.raises(Exception, match=r"does not exist|invalid input") as raised:
        execute(statement, (value,))
    return capture_failure(raised.value).summary


def test_excerpt_without_a_value_stays(app_connection):
    error = failure_of(app_connection.execute, "SELECT %s, renewals2", TEXT)
    assert error.endswith("LINE 1: SELECT $1, renewals2\n                   ^")


def test_failures_are_grouped_by_their_cause(execute):
    errors = [failure_of(execute, insert(column), value) for column in ("visits", "born") for value in ("a", TEXT)]
    first, second, third, fourth = group_keys([("save", error) for error in errors])
    assert first == second != third == fourth
