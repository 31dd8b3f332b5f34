"""The same fixtures as in the other tests of the CLI."""

from tests.integration.cli.conftest import cli, db, set_terminal_width

__all__ = ["cli", "db", "set_terminal_width"]
