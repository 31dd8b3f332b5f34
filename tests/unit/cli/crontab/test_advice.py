"""A command that is rewritten as a warning advises still does the work of the original."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from leaselib.cli import main

pytestmark = pytest.mark.skipif(os.name != "posix", reason="The commands need a POSIX shell.")


@pytest.fixture
def offered_forms(tmp_path, capsys):
    def check(command, shell="/bin/sh"):
        crontab = tmp_path / "crontab"
        crontab.write_text(f"SHELL={shell}\n0 0 * * * {command}\n")
        main(["cron", "--check", str(crontab)])
        return re.findall("`([^`]*[A-Z]{4}[^`]*)`", "".join(capsys.readouterr()))

    return check


def run(command, folder):
    subprocess.run(command, shell=True, cwd=folder, check=True)
    return Path(folder, "log").read_text().split()


@pytest.mark.parametrize(("comparison", "expected"), [("=", ["daily"]), ("!=", ["monthly", "daily"])])
def test_rewritten_date_test_spares_the_later_commands(offered_forms, tmp_path, comparison, expected):
    test, monthly, daily = f'[ "$(date)" {comparison} never ]', "echo monthly >> log", "echo daily >> log"
    (form,) = offered_forms(f"{test} && {monthly}; {daily}")
    command = form.replace("TEST", test).replace("COMMAND", monthly)
    assert run(f"{command}; {daily}", tmp_path) == expected


@pytest.mark.skipif(shutil.which("dash") is None, reason="Only dash causes this warning.")
def test_rewritten_redirection_can_append(offered_forms, tmp_path):
    (tmp_path / "log").write_text("old\n")
    _, appending = offered_forms("echo new &>> log", shutil.which("dash"))
    assert run(f"echo new {appending.replace('FILE', 'log')}", tmp_path) == ["old", "new"]
