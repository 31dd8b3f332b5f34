"""Only the process that watches files is taken for a reloader's parent."""

from types import SimpleNamespace

import click
import pytest
from flask.cli import run_command

from leaselib._system.hosts.reloaders import is_reloader_child, is_reloader_parent
from leaselib._system.process import role
from tests.support.hosts.fake_hosts import call_through


@pytest.mark.parametrize("reload", [True, False])
@pytest.mark.parametrize("stack", ["hypercorn.run:run", "fastapi_cli.cli:dev", "uvicorn.main:run"])
def test_server_that_was_asked_to_reload_only_watches_files(stack, reload):
    reason = call_through(stack, role.disabled_reason, reload=reload, config=SimpleNamespace(use_reloader=reload))
    assert ("only watches files" in str(reason)) is reload


def test_child_is_recognized_by_its_configuration(fake_host):
    process = SimpleNamespace(_target=None, _kwargs={"config": SimpleNamespace(should_reload=True)})
    fake_host.load("billiard", current_process=lambda: process)
    assert is_reloader_child()


@pytest.mark.parametrize(
    ("command", "parent", "is_inheriting", "is_parent"),
    [
        ("hypercorn --reload shop:app", None, False, True),
        ("hypercorn --reload shop:app", "parent", False, False),
        ("hypercorn --reload shop:app", None, True, False),
        ("hypercorn shop:app", None, False, False),
        ("not_django.py runserver", None, False, False),
    ],
)
def test_command_line_alone_does_not_make_a_parent(fake_host, command, parent, is_inheriting, is_parent):
    process = SimpleNamespace(_inheriting=is_inheriting)
    fake_host.load("multiprocessing", current_process=lambda: process, parent_process=lambda: parent)
    fake_host.unload("django")
    fake_host.set_command(command)
    assert is_reloader_parent() is is_parent


@pytest.mark.parametrize("reload", [True, False])
def test_reload_option_of_flask_overrides_debug_mode(monkeypatch, reload):
    monkeypatch.setenv("FLASK_DEBUG", str(not reload))
    with click.Context(run_command) as context:
        context.params["reload"] = reload
        assert is_reloader_parent() is reload


def test_click_command_of_a_program_without_flask_is_no_reloader(fake_host):
    fake_host.unload("flask.cli")
    with click.Context(click.Command("run")):
        assert not is_reloader_parent()
