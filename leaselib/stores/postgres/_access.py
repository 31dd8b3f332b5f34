"""Check that a scheduler with this URL can create and write the store's tables, and that strangers cannot."""

import json
from dataclasses import dataclass

from leaselib.stores._connection import Deadline
from leaselib.stores._finding import Finding, error, ok, warning
from leaselib.stores.postgres import _schema, _setup
from leaselib.stores.postgres._config import PostgresConfig
from leaselib.stores.postgres._session import Session

_WEB_ROLES = ("anon", "authenticated", "web_anon")
"""The roles with which Supabase and PostgREST serve the visitors of a site."""

# This reads only catalogs, so it needs no privileges and works before the schema exists.
_QUERY = """
    WITH schema AS (
        SELECT oid FROM pg_catalog.pg_namespace WHERE nspname = {schema}
    ), tables AS (
        SELECT * FROM pg_catalog.pg_class
        WHERE relnamespace = (TABLE schema) AND relkind = 'r'
            AND relname IN ('board', 'job_indexes', 'jobs', 'namespaces', 'run_inputs', 'runs', 'schema_version')
    )
    SELECT json_build_object(
        'role', quote_ident(current_user),
        'database', quote_ident(current_database()),
        'encoding', getdatabaseencoding(),
        'is_read_only', current_setting('transaction_read_only')::boolean,
        'has_schema', EXISTS (TABLE schema),
        'has_store', EXISTS (
            SELECT FROM pg_catalog.pg_proc WHERE pronamespace = (TABLE schema) AND proname ~ '^ping_[0-9]+$'),
        'may_create', coalesce(
            has_schema_privilege((TABLE schema), 'CREATE'), has_database_privilege(current_database(), 'CREATE')),
        'tables', ARRAY(SELECT relname FROM tables ORDER BY 1),
        'denied_tables', ARRAY(
            SELECT DISTINCT relname FROM tables, unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS privilege
            WHERE relname NOT IN ('namespaces', 'schema_version') AND NOT has_table_privilege(oid, privilege)
            ORDER BY 1),
        'grantees', ARRAY(
            SELECT DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
            FROM tables, aclexplode(relacl) WHERE grantee <> relowner AND NOT relrowsecurity
                AND (grantee = 0 OR has_schema_privilege(grantee, relnamespace, 'USAGE'))
            ORDER BY 1))
"""


@dataclass(frozen=True)
class Access:
    """What the catalogs say about the store's schema and the current role. Names are quoted for use in SQL.

    Attributes:
        may_create: Whether the role may create the tables, and the schema if that is missing.
        tables: The existing tables that have the names of ours.
        denied_tables: The tables on which the role lacks a privilege, except for `namespaces` and `schema_version`.
        grantees: The roles other than the owner that may use both the schema and a table without row-level security.
    """

    role: str
    database: str
    encoding: str
    is_read_only: bool
    has_schema: bool
    has_store: bool
    may_create: bool
    tables: list[str]
    denied_tables: list[str]
    grantees: list[str]


def read_access(session: Session, schema: str, deadline: Deadline) -> Access:
    """Read the role's privileges and the schema's state from the system catalogs."""
    rows = session.query(_QUERY.format(schema=session.quote_literal(schema)), deadline)
    return Access(**json.loads(rows[0][0]))


def check_own_access(access: Access, config: PostgresConfig) -> Finding:
    """Check that the role may write the store's tables, or may create them if they are missing.

    `leaselib check` also tests a write, but that needs an existing store, and updates only the table `namespaces`.
    """
    if access.is_read_only:
        advice = "No job can start. Use the URL of the primary, with a role that may write."
        return error("access", "the connection is read-only", advice)
    if not access.has_store:
        return _check_creation(access, config)
    if access.denied_tables:
        found = f"role {access.role} lacks privileges on {', '.join(access.denied_tables)}"
        advice = f"Jobs cannot run. As the schema's owner, run the output of `{_setup.schema_command(config)}`."
        return error("access", found, advice)
    return ok("access", f"role {access.role} may write")


def _check_creation(access: Access, config: PostgresConfig) -> Finding:
    run_script = f"ask the database's owner to run the output of `{_setup.schema_command(config)}`"
    if config.needs_confirmation:
        return error("access", "the schema is not confirmed", _schema.UNCONFIRMED_PUBLIC_SCHEMA)
    if access.encoding != "UTF8":
        return error("access", f"the encoding is {access.encoding}", "Use a database with the encoding UTF8.")
    if not config.create:
        return error("access", "the store does not exist, and create is off", f"Turn it on, or {run_script}.")
    if not access.may_create:
        place = f"DATABASE {access.database}"
        if access.has_schema:
            place = f"SCHEMA {_schema.quote_identifier(config.schema)}"
        advice = f"No job can start. Run `GRANT CREATE ON {place} TO {access.role}`, or {run_script}."
        return error("access", f"role {access.role} may not create the store", advice)
    return ok("access", f"role {access.role} may create the store")


def check_grants(access: Access, schema: str) -> list[Finding]:
    """Report which other roles may use the tables. A database's default privileges can grant that access unnoticed."""
    if not access.has_store or not access.grantees:
        return []
    found = f"the tables are granted to {', '.join(access.grantees)}"
    # The application's own tables may share the schema, and must keep their grants.
    tables = ", ".join(f"{_schema.quote_identifier(schema)}.{table}" for table in access.tables)
    if web_roles := [role for role in access.grantees if role in _WEB_ROLES]:
        advice = (
            "Through a data API such as Supabase's, visitors can use these privileges to read or change your jobs. "
            f"Run `REVOKE ALL ON {tables} FROM {', '.join(web_roles)}`."
        )
        return [error("grants", found, advice)]
    if "PUBLIC" in access.grantees:
        advice = (
            "Every role has these privileges. Grant them to the roles that need them, and then run "
            f"`REVOKE ALL ON {tables} FROM PUBLIC`."
        )
        return [warning("grants", found, advice)]
    return [ok("grants", found)]
