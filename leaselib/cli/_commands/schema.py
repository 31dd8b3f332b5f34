"""Print the SQL that creates or upgrades a PostgreSQL schema.

Use this command if the application's role cannot create database objects. It does not connect to the database. Pipe its
output into psql as the schema's owner, once at setup and again for each upgrade; instances may keep running meanwhile.
Then add ?create=0 to the application's URL.

Exit codes: 0 on success; 2 if the URL is not a PostgreSQL URL.
"""

import argparse

from leaselib.cli import _arguments
from leaselib.cli._output import ExitCode
from leaselib.errors import ConfigurationError


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    parser.add_argument("--grant", metavar="ROLE", help="Also print the GRANT statements that this role needs.")
    parser.add_argument("--read-only", action="store_true", help="With --grant, grant read access only.")


def run(args: argparse.Namespace) -> ExitCode:
    # Import these here, so that the other commands start faster.
    from leaselib.stores.postgres import PostgresStore, grants_sql

    store = args.given_store if isinstance(args.given_store, PostgresStore) else PostgresStore(args.url)
    if args.read_only and args.grant is None:
        raise ConfigurationError("--read-only requires --grant ROLE.")
    print(store._schema_sql().rstrip())
    if args.grant is not None:
        print(grants_sql(store.schema, args.grant, read_only=args.read_only).rstrip())
    return ExitCode.SUCCESS
