"""The tables that a generated migration drops. `integration/frameworks/test_alembic.py` runs the real commands."""

import logging

import pytest

from leaselib._system.hosts import alembic
from leaselib._system.hosts.alembic import POSTGRES_TABLES, protect_tables


@pytest.mark.slow  # The `test` group has no Alembic.
@pytest.mark.parametrize(
    ("schema", "tables", "dropped"),
    [
        ("main", ["leaselib_runs", "obsolete"], ["obsolete"]),
        ("main", ["jobs", "runs", "obsolete"], ["jobs", "obsolete", "runs"]),
        ("other", [*sorted(POSTGRES_TABLES), "obsolete"], ["obsolete"]),
        ("leaselib", ["jobs", "obsolete"], ["obsolete"]),
    ],
)
def test_migration_drops_only_the_applications_tables(caplog, schema, tables, dropped):
    autogenerate = pytest.importorskip("alembic.autogenerate")
    import sqlalchemy
    from alembic.migration import MigrationContext

    caplog.set_level(logging.INFO, "alembic.autogenerate")
    protect_tables()
    models = sqlalchemy.MetaData()
    sqlalchemy.Table("leaselib_notes", models, sqlalchemy.Column("id", sqlalchemy.Integer))
    with sqlalchemy.create_engine("sqlite://", poolclass=sqlalchemy.NullPool).connect() as connection:
        if schema != "main":
            connection.exec_driver_sql(f"ATTACH ':memory:' AS {schema}")
        for table in tables:
            connection.exec_driver_sql(f"CREATE TABLE {schema}.{table} (id INTEGER)")
        context = MigrationContext.configure(connection, opts={"include_schemas": True})
        changes = autogenerate.compare_metadata(context, models)
    assert sorted((kind, table.name) for kind, table in changes) == [
        ("add_table", "leaselib_notes"),
        *(("remove_table", name) for name in dropped),
    ]
    assert ("Keeping leaselib's tables" in caplog.text) is (len(dropped) < len(tables))


@pytest.mark.parametrize(("names", "warns"), [({}, False), ({"renderers": None}, True)])
def test_alembic_without_comparators_costs_a_warning_once_it_is_loaded(fake_host, monkeypatch, caplog, names, warns):
    monkeypatch.setattr(alembic, "_register", alembic._register.__wrapped__)  # It is cached for the whole process.
    fake_host.load("alembic", util=None)
    fake_host.load("alembic.autogenerate", **names)
    protect_tables()
    assert ("With this version of Alembic" in caplog.text) is warns
