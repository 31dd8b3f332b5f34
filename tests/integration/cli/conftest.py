"""Fixtures that run commands in this process against a SQLite file."""

from contextlib import closing

import pytest

from leaselib._operations.manual_runs import registration
from leaselib.cli import _output, main
from tests.support.operators.cli import CommandResult, SampleDatabase


@pytest.fixture
def db(tmp_path):
    """Return an initialized store without jobs."""
    database = SampleDatabase(tmp_path / "leases.db")
    with closing(database.store):
        database.store.ping()
        yield database


@pytest.fixture
def cli(capsys, monkeypatch):
    """Return a function that runs a command line."""
    monkeypatch.delenv("LEASELIB_URL", raising=False)
    monkeypatch.setattr(registration, "FIRST_REPORT_DELAY_MS", 0)  # Otherwise each unknown job takes a second.

    def run(*argv, **options):
        try:
            code = main(argv, **options)
        except SystemExit as exit_request:
            code = exit_request.code
        return CommandResult(code, *capsys.readouterr())

    return run


@pytest.fixture
def set_terminal_width(monkeypatch):
    def set_width(width):
        monkeypatch.setattr(_output, "terminal_width", lambda: width)

    return set_width
