"""Install the schemas of earlier releases, and describe a schema so that two can be compared."""

from tests.support.programs import PROJECT_ROOT

RELEASED_SCRIPTS = {1: "postgres_version_2/0001*.sql", 2: "postgres_version_2/*.sql", 7: "postgres_version_7/*.sql"}
VERSION_8_DUMP = PROJECT_ROOT / "tests/compat/samples/4/postgres/data.sql"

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
    if version == 8:  # The dump has data and session settings, and lacks the script's privileges.
        connection.execute(VERSION_8_DUMP.read_bytes())
        connection.execute("RESET ALL")
        connection.execute("TRUNCATE leaselib.jobs, leaselib.runs, leaselib.namespaces")
        connection.execute("REVOKE ALL ON ALL FUNCTIONS IN SCHEMA leaselib FROM PUBLIC")
        return
    files = sorted((PROJECT_ROOT / "tests/compat").glob(RELEASED_SCRIPTS[version]))
    script = "\n".join(file.read_text("utf-8") for file in files)
    connection.execute(script.replace("{schema_literal}", "'leaselib'").replace("{schema}", '"leaselib"'))


def describe_schema(connection, schema="leaselib"):
    """Return the definition and privileges of every object in a schema, by kind and name."""
    return dict(connection.execute(_DESCRIBE, {"schema": f'"{schema}"'}).fetchall())
