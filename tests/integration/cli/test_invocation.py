"""How suggested commands call the CLI."""

import sys

import pytest

from leaselib.cli._invocation import current_invocation, find_host_program


@pytest.mark.parametrize(("app", "shown"), [("shop", "shop"), ("shop:create('redis://:secret@host')", "APP")])
def test_url_in_the_call_of_an_application_factory_is_not_repeated(monkeypatch, app, shown):
    monkeypatch.setattr(sys, "argv", ["flask", "--app", app, "leaselib", "status"])
    assert find_host_program([]) == ["flask", "--app", shown, "leaselib"]


@pytest.mark.parametrize(
    ("argv", "program"),
    [
        (["venv/bin/leaselib", "status"], "venv/bin/leaselib"),
        pytest.param(["embedded.py"], "leaselib", id="embedded interpreter"),
    ],
)
def test_program_that_is_not_on_the_path_is_suggested_as_typed(monkeypatch, tmp_path, argv, program):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(sys, "argv", argv)
    monkeypatch.setattr(sys, "orig_argv", [])
    assert current_invocation(None, None, []).program == (program,)
