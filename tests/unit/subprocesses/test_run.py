"""What `ctx.run` asks the supervisor for, and how it reports each ending."""

import os
import subprocess
from pathlib import Path

import pytest

from leaselib import CommandError, ConfigurationError
from leaselib._system.subprocesses import run
from leaselib._system.subprocesses.messages import Ending, Kind
from leaselib.testing import FakeContext


@pytest.fixture
def script(monkeypatch):
    """Return a function that sets the ending and the output of commands, and returns the list of their specs."""

    def set_outcome(ending, output=b""):
        specs = []

        def supervise(_owner, spec, _input, sinks, _timeout_ms):
            specs.append(spec)
            sinks[Kind.STDOUT](output)
            return ending

        monkeypatch.setattr(run, "supervise", supervise)
        return specs

    return set_outcome


@pytest.mark.parametrize("program", [b"my program", Path("my program")])
def test_path_or_bytes_is_one_argument(script, program):
    specs = script(Ending(0, "exited"))
    FakeContext().run(program)
    assert specs[0].args == ["my program"]


def test_command_of_another_type_is_explained():
    with pytest.raises(ConfigurationError, match="args must be a string or a path, got NoneType"):
        FakeContext().run(None)


def test_errors_can_go_to_a_file_of_their_own(script):
    specs = script(Ending(0, "exited"), b"rows")
    with open(os.devnull, "wb") as file:
        assert FakeContext().run(["dump"], stdout=subprocess.PIPE, stderr=file).stdout == b"rows"
    assert not specs[0].merge_stderr


def test_failure_shows_the_merged_output_and_only_the_first_word_of_the_command(script):
    script(Ending(3, "exited"), b"disk full")
    with pytest.raises(CommandError, match=r"^Command 'dump' exited with status 3: disk full$"):
        FakeContext().run("dump --password=secret", stderr=subprocess.STDOUT)


def test_failure_keeps_the_chosen_error_handler(script):
    script(Ending(1, "exited"), b"a\xff")
    with pytest.raises(CommandError) as caught:
        FakeContext().run(["dump"], stdout=subprocess.PIPE, encoding="utf-8", errors="ignore")
    assert caught.value.stdout == "a"


def test_timeout_of_zero_is_reported(script):
    script(Ending(-9, "terminated"))
    with pytest.raises(subprocess.TimeoutExpired) as caught:
        FakeContext().run(["dump"], timeout=0)
    assert caught.value.timeout == 0


def test_surviving_processes_are_not_reported_as_killed(script, caplog):
    script(Ending(0, "exited", killed_leftovers=True, has_survivors=True))
    FakeContext("job").run(["dump"])
    assert caplog.messages == [f"job: {run.SURVIVORS}"]
