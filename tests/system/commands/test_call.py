"""`ctx.call` runs a function in a new interpreter. These tests run on every system."""

import importlib
import os
import sys
import time
import traceback
from pathlib import Path

import pytest

from leaselib import CommandError, ConfigurationError, LeaselibError
from tests.system.commands.helpers import ended_run

pytestmark = pytest.mark.system

APPLICATION = """
import os, threading, time
from leaselib import Scheduler

scheduler = Scheduler("memory://").start()

class Awkward(Exception):
    def __init__(self, first, second):
        super().__init__(f"{first} and {second}")

def describe(data, *, func):
    print("working")
    threading.Thread(target=time.sleep, args=(600,)).start()
    return data * 2, func, os.getpid(), os.environ["LEASELIB_JOB"], scheduler.health().started

def look_up():
    return {}["missing"]

def fail_awkwardly():
    raise Awkward(1, 2)
"""

SCRIPT = """
import dataclasses, sys
from leaselib import Scheduler
from leaselib.testing import FakeContext

@dataclasses.dataclass
class Total:
    value: int

def add(total, amount):
    return Total(total.value + amount)

if __name__ == "__main__":
    sys.exit(FakeContext().call(add, Total(1), 2) != Total(3))
Scheduler("memory://").run_forever()
"""


@pytest.fixture
def application(tmp_path, monkeypatch):
    Path("called_application.py").write_text(APPLICATION)
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.import_module("called_application")
    yield module
    module.scheduler.stop()
    del sys.modules["called_application"]


def test_result_comes_from_another_process_without_a_scheduler(ctx, application, caplog):
    caplog.set_level("INFO", "leaselib.command")
    data, func, pid, job, started = ctx.call(application.describe, b"x" * 500_000, func="keyword")
    assert (data, func, job, started) == (b"x" * 1_000_000, "keyword", "export", False)
    assert pid != os.getpid()
    assert caplog.messages == ["export: working"]


def test_exception_keeps_its_type_and_traceback(ctx, application):
    with pytest.raises(KeyError, match="missing") as caught:
        ctx.call(application.look_up)
    assert 'in look_up\n    return {}["missing"]' in "".join(traceback.format_exception(caught.value))


def test_exception_that_cannot_be_rebuilt_is_described(ctx, application):
    with pytest.raises(LeaselibError, match="Awkward: 1 and 2") as caught:
        ctx.call(application.fail_awkwardly)
    assert "in fail_awkwardly" in str(caught.value.__cause__)


def test_result_that_cannot_be_pickled_raises(ctx):
    with pytest.raises(TypeError, match="pickle"):
        ctx.call(memoryview, b"")


@pytest.mark.parametrize("status", [0, 7])
def test_exit_without_a_result_fails(ctx, status):
    with pytest.raises(CommandError, match=rf"The process for _exit\(\) exited with status {status}"):
        ctx.call(os._exit, status)


def test_hung_function_is_ended_by_max_runtime(start_job):
    scheduler = start_job(lambda ctx: ctx.call(time.sleep, 600), max_runtime=0.5)
    run = ended_run(scheduler.store)
    assert run.status == "failed"
    assert "max_runtime" in run.error


def test_function_and_classes_of_the_main_script(start_python):
    Path("script.py").write_text(SCRIPT)
    process = start_python("script.py")
    assert (process.communicate()[1], process.returncode) == ("", 0)


def test_calls_that_cannot_be_sent_are_explained(ctx):
    with pytest.raises(ConfigurationError, match="top level of a module"):
        ctx.call(lambda: None)
    with pytest.raises(ConfigurationError, match="instead of ctx"):
        ctx.call(print, ctx)
    with pytest.raises(ConfigurationError, match="needs a function, got NoneType"):
        ctx.call(None)
