"""The `schema` command, which prints SQL without connecting to a database."""

import pytest

from leaselib.stores.postgres._schema import VERSION, grants_sql, schema_sql

URL = "postgresql://app:canary-password@nowhere.invalid/db?schema=jobs"


def test_prints_migration_to_current_version(cli):
    result = cli("schema", URL)
    assert result.code == 0
    assert result.out.strip() == schema_sql("jobs").strip()
    assert f"SET version = {VERSION}" in result.out
    assert "canary" not in result.out


@pytest.mark.parametrize(("options", "read_only"), [([], False), (["--read-only"], True)])
def test_grant_appends_permissions(cli, options, read_only):
    result = cli("schema", URL, "--grant", "app", *options)
    assert result.code == 0
    assert result.out.endswith(grants_sql("jobs", "app", read_only=read_only))


@pytest.mark.parametrize(
    ("arguments", "hint"),
    [(["sqlite:///x.db"], "postgresql://"), (["redis://h"], "postgresql://"), ([URL, "--read-only"], "--grant ROLE")],
)
def test_invalid_arguments_are_usage_errors(cli, arguments, hint):
    result = cli("schema", *arguments)
    assert result.code == 2
    assert hint in result.err
