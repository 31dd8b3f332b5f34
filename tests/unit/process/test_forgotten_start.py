"""How the check for a forgotten start reads a script. tests/system/test_forgotten_start.py runs real programs."""

import sys
from importlib.machinery import SourceFileLoader

import pytest

from leaselib import Scheduler
from leaselib._process import forgotten_start

IMPORTS = "import os, leaselib, shop\nfrom leaselib import Scheduler\n"
JOB = "scheduler.every(60, name='job')(lambda: None)\n"
SCRIPTS = {
    "plain": ("scheduler = Scheduler('memory://')", True),
    "qualified class": ("scheduler = leaselib.Scheduler('memory://')", True),
    "other calls": ("str(1)\nos.path.basename('a')\nscheduler = Scheduler('memory://')", True),
    "created by a function": ("from shop import create; scheduler = create()", False),
    "created by another module": ("scheduler = shop.create()", False),
}


@pytest.fixture
def output_at_exit(fake_host, monkeypatch, tmp_path, caplog):
    """A function that runs a main script and the check at its exit, and returns what they log."""
    for name in ("last_value", "ps1"):
        monkeypatch.delattr(sys, name, raising=False)
    fake_host.load("shop", create=lambda: Scheduler("memory://"))

    def run(source, *, is_file=True):
        path = tmp_path / "script.py"
        path.write_text(source)
        main = fake_host.load("__main__", __loader__=SourceFileLoader("__main__", str(path)) if is_file else None)
        exec(source, vars(main))
        forgotten_start._warn()
        return caplog.text

    return run


@pytest.mark.parametrize(("creation", "gets_hint"), SCRIPTS.values(), ids=SCRIPTS)
def test_only_the_script_that_creates_the_scheduler_is_told_to_start_it(output_at_exit, creation, gets_hint):
    assert ("scheduler.run_forever()" in output_at_exit(f"{IMPORTS}{creation}\n{JOB}")) is gets_hint


def test_program_without_a_source_file_exits_quietly(output_at_exit):
    assert output_at_exit(f"{IMPORTS}scheduler = Scheduler('memory://')\n{JOB}", is_file=False) == ""
