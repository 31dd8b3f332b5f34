"""Install the schemas of earlier releases, and describe a schema so that two can be compared."""

from unittest import mock

from leaselib.stores.postgres import _schema
from tests.support.programs import PROJECT_ROOT

RELEASED_SCRIPTS = {1: "postgres_version_2/0001*.sql", 2: "postgres_version_2/*.sql", 7: "postgres_version_7/*.sql"}

_DESCRIBE = """
    SELECT 'relation ' || relname, relacl::text FROM pg_class WHERE relnamespace = %(schema)s::regnamespace
    UNION ALL
    SELECT 'type ' || typname, typacl::text FROM pg_type WHERE typnamespace = %(schema)s::regnamespace
    UNION ALL
    SELECT 'column ' || relname || '.' || attname, format_type(atttypid, NULL)
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
    WHERE relnamespace = %(schema)s::regnamespace AND relkind IN ('r', 'c')
    UNION ALL
    SELECT 'function ' || proname, concat(md5(pg_get_functiondef(oid)), proacl)
    FROM pg_proc WHERE pronamespace = %(schema)s::regnamespace
"""


def run_released_script(connection, version):
    """Run the setup script of an earlier schema version on the schema `leaselib`."""
    if version not in RELEASED_SCRIPTS:  # The package still has the migrations of this version.
        migrations = {number: sql for number, sql in _schema.load_migrations().items() if number <= version}
        with mock.patch.multiple(_schema, VERSION=version, load_migrations=lambda: migrations):
            connection.execute(_schema.schema_sql())
        return
    files = sorted((PROJECT_ROOT / "tests/compat").glob(RELEASED_SCRIPTS[version]))
    script = "\n".join(file.read_text("utf-8") for file in files)
    connection.execute(script.replace("{schema_literal}", "'leaselib'").replace("{schema}", '"leaselib"'))


def describe_schema(connection, schema="leaselib"):
    """Return the definition and privileges of every object in a schema, by kind and name."""
    return dict(connection.execute(_DESCRIBE, {"schema": f'"{schema}"'}).fetchall())
