"""Recognition of the `flask` command without its undocumented environment variable."""

import click
import pytest
from flask.cli import ScriptInfo

from leaselib._hosts.flask_commands import application_argument, ignores_app_run
from tests.support.fake_hosts import call_through, in_thread


@pytest.mark.parametrize(("stack", "is_ignored"), [("shop:<module>", True), ("shop:serve", False)])
def test_app_run_is_ignored_while_the_command_imports_the_application(monkeypatch, stack, is_ignored):
    monkeypatch.delenv("FLASK_RUN_FROM_CLI", raising=False)

    def run_command():
        with click.Context(click.Command("routes"), obj=ScriptInfo()):
            return call_through(stack, ignores_app_run)

    assert in_thread(run_command) is is_ignored


def test_no_command_runs_while_click_is_still_being_imported(fake_host):
    fake_host.load("click")
    assert application_argument(default="shop") == "shop"
