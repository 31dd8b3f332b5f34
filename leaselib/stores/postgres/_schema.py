"""Assemble the SQL that creates or upgrades the schema.

Each folder `sql/NNNN/` holds the migration to schema version NNNN. Its files are PL/pgSQL fragments that run in name
order inside `sql/migrate.sql`. Every migration but the first must be repeatable, because a repair applies it again.

A released migration must never change, since existing databases would not receive the change. To change the schema,
increase `VERSION` and add a folder with the changed objects and a function `execute_batch_<VERSION>`. Clients call that
function, so they detect an outdated schema without an extra query. The current form of a function is the one with the
highest number. Functions of releases before the previous one are neither created nor dropped: an instance that was
overlooked in a deploy must still be able to finish its runs, which would otherwise start again.
"""

from __future__ import annotations

import functools
import re
from importlib import resources

from leaselib.errors import ConfigurationError

VERSION = 9
"""The schema version that this release requires."""

OLDEST_CLIENT_VERSION = 9
"""The oldest schema version for whose clients the migrations create all functions."""

DEFAULT_SCHEMA = "leaselib"
MIGRATION_LOCK_TIMEOUT_S = 3

_SQL_FOLDER = resources.files("leaselib.stores.postgres") / "sql"


def check_schema(name: object) -> str:
    """Return a valid schema name unchanged, or raise ConfigurationError."""
    if not isinstance(name, str) or not re.fullmatch("[A-Za-z_][A-Za-z0-9_-]{0,62}", name):
        raise ConfigurationError(
            "schema must consist of 1 to 63 ASCII letters, digits, underscores or hyphens and start with a letter or "
            f"an underscore, got {name!r:.100}."
        )
    return name


def quote_identifier(name: str) -> str:
    """Quote a schema or role name for use in SQL."""
    return '"' + name.replace('"', '""') + '"'


@functools.cache
def load_migrations() -> dict[int, str]:
    """Return the SQL of each migration by version."""
    migrations = {}
    for folder in _SQL_FOLDER.iterdir():
        if folder.name.isdecimal():
            names = sorted(file.name for file in folder.iterdir() if file.name.endswith(".sql"))
            migrations[int(folder.name)] = "\n".join((folder / name).read_text("utf-8") for name in names)
    return migrations


def migration(schema: str) -> str:
    """Return the statements that bring a schema up to date. They must run in one transaction."""
    steps = [
        f"IF v_installed_version < {version} THEN\n\n{sql}\nEND IF;  -- End of migration {version}."
        for version, sql in sorted(load_migrations().items())
    ]
    template = (_SQL_FOLDER / "migrate.sql").read_text("utf-8")
    return (
        template.replace("{version}", str(VERSION))
        .replace("{oldest_client_version}", str(OLDEST_CLIENT_VERSION))
        .replace("{lock_timeout_s}", str(MIGRATION_LOCK_TIMEOUT_S))
        .replace("{migrations}", "\n\n".join(steps))
        .replace("{schema}", quote_identifier(check_schema(schema)))
    )


def schema_sql(schema: str = DEFAULT_SCHEMA) -> str:
    """Build the script with which a database administrator creates or upgrades the schema.

    Args:
        schema: The name of the schema.

    Returns:
        A complete transaction, to be run by the role that owns the schema.

    Raises:
        ConfigurationError: The schema name is invalid.
    """
    return f"BEGIN;\n{migration(schema)}\nCOMMIT;\n"


def grants_sql(schema: str, role: str, *, read_only: bool = False) -> str:
    """Build the GRANT statements that let a role use the schema.

    Args:
        schema: The name of the schema.
        role: The role that receives the privileges.
        read_only: Whether to grant read access only.

    Returns:
        Statements for the schema's owner to run. They also cover objects that the owner adds in later upgrades.

    Raises:
        ConfigurationError: The schema name is invalid.
    """
    schema = quote_identifier(check_schema(schema))
    role = quote_identifier(role)
    privileges = "SELECT" if read_only else "SELECT, INSERT, UPDATE, DELETE"
    return f"""\
GRANT USAGE ON SCHEMA {schema} TO {role};
GRANT {privileges} ON ALL TABLES IN SCHEMA {schema} TO {role};
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA {schema} TO {role};
ALTER DEFAULT PRIVILEGES IN SCHEMA {schema} GRANT {privileges} ON TABLES TO {role};
ALTER DEFAULT PRIVILEGES IN SCHEMA {schema} GRANT EXECUTE ON FUNCTIONS TO {role};
"""
