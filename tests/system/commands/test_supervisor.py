"""The supervisor, with a stand-in for the attempt that owns the command."""

from unittest.mock import Mock

import pytest

from leaselib._system.subprocesses import supervisor
from leaselib._system.subprocesses.messages import CommandSpec
from leaselib._util import threads
from tests.system.commands.helpers import POSIX_ONLY

pytestmark = [pytest.mark.system, POSIX_ONLY]

SPEC = CommandSpec(["/bin/sleep", "60"], env={})


@pytest.fixture
def owner():
    """An attempt whose commands must end now."""
    limits = supervisor.Limits(deadline_ms=None, grace_ms=0)
    return Mock(running_commands=[], command_limits=lambda: limits, aborted_error=lambda: RuntimeError("aborted"))


def test_abort_takes_precedence_over_a_timeout(owner):
    with pytest.raises(RuntimeError, match="aborted"):
        supervisor.supervise(owner, SPEC, b"", {}, timeout_ms=0)


def test_failure_to_start_a_thread_is_raised_and_ends_the_guard(owner, monkeypatch):
    monkeypatch.setattr(threads, "spawn", Mock(side_effect=RuntimeError("can't start new thread")))
    with pytest.raises(RuntimeError, match="new thread"):
        supervisor.supervise(owner, SPEC, b"", {})
    assert owner.running_commands == []
