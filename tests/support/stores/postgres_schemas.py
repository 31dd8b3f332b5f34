"""Install the schemas of earlier releases, and describe a schema so that two can be compared."""

from tests.support.programs import PROJECT_ROOT

COMPAT = PROJECT_ROOT / "tests/compat"
DUMPS = {2: COMPAT / "samples/1/postgres/data.sql", 8: COMPAT / "samples/4/postgres/data.sql"}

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
    if version in DUMPS:  # The dump has data and session settings, and lacks the script's privileges.
        connection.execute(DUMPS[version].read_bytes())
        connection.execute("RESET ALL")
        connection.execute("TRUNCATE leaselib.jobs, leaselib.runs, leaselib.namespaces")
        connection.execute("REVOKE ALL ON ALL FUNCTIONS IN SCHEMA leaselib FROM PUBLIC")
        connection.execute("REVOKE ALL ON ALL TABLES IN SCHEMA leaselib FROM PUBLIC")
        return
    files = sorted(COMPAT.glob(f"postgres_version_{version}/*.sql"))
    script = "\n".join(file.read_text("utf-8") for file in files)
    connection.execute(script.replace("{schema_literal}", "'leaselib'").replace("{schema}", '"leaselib"'))


def describe_schema(connection, schema="leaselib"):
    """Return the definition and privileges of every object in a schema, by kind and name."""
    return dict(connection.execute(_DESCRIBE, {"schema": f'"{schema}"'}).fetchall())
