"""The manual's subprocess recipe leaves no process behind."""

import contextlib
import os
import shlex

import pytest

from leaselib import Aborted
from leaselib.testing import FakeContext
from tests.docs import pages
from tests.support.cluster import has_exited
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.skipif(os.name != "posix", reason="The recipe needs POSIX.")]


@pytest.mark.parametrize("aborted", [False, True])
def test_grandchild_ends_with_the_handler(tmp_path, monkeypatch, aborted):
    monkeypatch.chdir(tmp_path)
    pid_file = tmp_path / "pid"
    script = f"sleep 60 & echo $! > {shlex.quote(str(pid_file))}" + ("; wait" if aborted else "")
    source = pages.example("handlers.md", "killpg").replace('["echo", "Cleaning up"]', repr(["sh", "-c", script]))
    namespace = {}
    exec(source.replace("scheduler.run_forever()", ""), namespace)

    class Context(FakeContext):
        def sleep(self, seconds):
            until(lambda: pid_file.exists() and pid_file.read_text(), "the grandchild has started")
            if aborted:
                self.abort("timeout")
            super().sleep(seconds)

    with pytest.raises(Aborted) if aborted else contextlib.nullcontext():
        namespace["clean_up"](Context())
    assert until(lambda: has_exited(int(pid_file.read_text())), "the grandchild has ended")
