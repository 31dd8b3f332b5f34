"""The choice among the interpreters of an environment."""

import os
import sys

import pytest

from leaselib._system.subprocesses.interpreter import find_python


@pytest.mark.skipif(os.name != "posix", reason="Windows has no permission to execute.")
@pytest.mark.parametrize("is_executable", [True, False])
def test_interpreter_outside_the_environment_is_the_last_resort(tmp_path, monkeypatch, is_executable):
    own = tmp_path / "venv" / "python{}.{}".format(*sys.version_info)
    own.parent.mkdir()
    own.touch(0o700 if is_executable else 0o600)
    unrelated = tmp_path / "python3"
    unrelated.touch(0o700)
    monkeypatch.setattr(sys, "exec_prefix", str(own.parent))
    monkeypatch.setattr(sys, "executable", str(unrelated))
    assert find_python() == str(own if is_executable else unrelated)
