"""`ctx.call` runs a function in a new interpreter, or in the process of a test. These tests run on every system."""

import importlib
import os
import sys
import time
import traceback
from pathlib import Path
from unittest import mock
from urllib.error import HTTPError

import pytest

from leaselib import CommandError, ConfigurationError, LeaselibError, Scheduler
from leaselib.testing import Simulation
from tests.system.commands.helpers import ended_run, started_pids

pytestmark = [pytest.mark.slow, pytest.mark.system]

APPLICATION = """
import dataclasses, os, threading, time, urllib.error
from leaselib import Scheduler

scheduler = Scheduler("memory://").start()

class Awkward(Exception):
    def __init__(self, first, second):
        super().__init__(f"{first} and {second}")
        self.first = first

class Prefixed(Exception):
    def __init__(self, text):
        super().__init__(f"Failed: {text}")

@dataclasses.dataclass(frozen=True)
class Frozen(Exception):
    code: int

class Missing(FileNotFoundError):
    def __init__(self, *, path):
        super().__init__(2, "Not there", path)

def describe(data, *, func):
    print("working")
    threading.Thread(target=time.sleep, args=(600,), daemon=True).start()
    return data * 2, func, os.getpid(), os.environ["LEASELIB_JOB"], scheduler.health().started

def leave_a_thread():
    def linger():
        threading.main_thread().join()
        with open("pids", "w") as file:
            print(os.getpid(), file=file)
        time.sleep(600)
    threading.Thread(target=linger).start()

def look_up():
    return {}["missing"]

def fail(error_class, *args, **kwargs):
    raise error_class(*args, **kwargs)

def fail_with_an_open_response():
    with open(os.devnull, "rb") as response:
        with urllib.error.HTTPError("/orders", 503, "Busy", {"Retry-After": "5"}, response) as error:
            raise error

def fail_with_a_local_class():
    class Local(Exception):
        pass
    raise Local("hidden")

def fail_with_a_group():
    class Local(Exception):
        pass
    with open(os.devnull, "rb") as response:
        busy = urllib.error.HTTPError("/orders", 503, "Busy", {}, response)
        busy.close()
        inner = ExceptionGroup("Inner", [Local("hidden"), KeyError(1)])
        raise ExceptionGroup("Orders", [busy, Prefixed("once"), inner])

def extend(items):
    items.append((os.getcwd(), os.environ["LEASELIB_JOB"]))
    return items
"""

SCRIPT = """
import dataclasses, sys
from leaselib import Scheduler
from leaselib.testing import FakeContext
from leaselib.testing._executor import VirtualExecutor

VirtualExecutor.calls_in_process = False

@dataclasses.dataclass
class Total:
    value: int

def add(total, amount):
    return Total(total.value + amount)

if __name__ == "__main__":
    sys.exit(FakeContext().call(add, Total(1), 2) != Total(3))
Scheduler("memory://").run_forever()
"""

UNFINISHED_WORK = """
import atexit, contextlib, sys, threading, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

pool = ThreadPoolExecutor()
files = []

def write_late(name):
    time.sleep(0.2)
    Path(name).write_text("done")

def work(fails):
    files.append(open("buffer.out", "w"))
    files[0].write("done")
    threading.Thread(target=write_late, args=["thread.out"]).start()
    pool.submit(write_late, "executor.out")
    atexit.register(write_late, "atexit.out")
    if fails:
        raise KeyError

if __name__ == "__main__":
    from leaselib.testing import FakeContext
    from leaselib.testing._executor import VirtualExecutor

    VirtualExecutor.calls_in_process = False
    with contextlib.suppress(KeyError):
        FakeContext().call(__import__(sys.argv[1]).work, sys.argv[2] == "raises")
"""


@pytest.fixture
def application(tmp_path, monkeypatch):
    Path("called_application.py").write_text(APPLICATION)
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.import_module("called_application")
    yield module
    module.scheduler.stop()
    del sys.modules["called_application"]


@pytest.fixture
def ctx(ctx, request, monkeypatch):
    """A context that starts an interpreter as in production, unless the test is marked with `in_both_places`."""
    if getattr(request, "param", "child") == "child":
        monkeypatch.setattr(type(ctx._handle), "calls_in_process", False)
    return ctx


in_both_places = pytest.mark.parametrize("ctx", ["child", "test"], indirect=True)


@pytest.mark.parametrize("ctx", ["test"], indirect=True)
def test_function_sees_the_mocks_of_a_test_and_copies_of_its_arguments(ctx, application):
    items, results = [], []
    scheduler = Scheduler("memory://")
    scheduler.every(hours=1, name="simulated")(lambda ctx: results.extend(ctx.call(application.extend, items)))
    with mock.patch("os.getcwd", return_value="mocked"), Simulation(scheduler):
        results.extend(ctx.call(application.extend, items))
        scheduler.run_now("simulated")
    assert (items, results) == ([], [("mocked", "export"), ("mocked", "simulated")])
    assert "LEASELIB_JOB" not in os.environ
    assert ctx.call(mock.Mock(return_value=3)) == 3


def test_result_comes_from_another_process_without_a_scheduler(ctx, application, caplog):
    caplog.set_level("INFO", "leaselib.command")
    data, func, pid, job, started = ctx.call(application.describe, b"x" * 500_000, func="keyword")
    assert (data, func, job, started) == (b"x" * 1_000_000, "keyword", "export", False)
    assert pid != os.getpid()
    assert caplog.messages == ["export: working"]


@in_both_places
def test_exception_keeps_its_type_and_traceback(ctx, application):
    with pytest.raises(KeyError, match="missing") as caught:
        ctx.call(application.look_up)
    assert 'in look_up\n    return {}["missing"]' in "".join(traceback.format_exception(caught.value))


@in_both_places
def test_exception_with_its_own_constructor_keeps_its_type_and_message(ctx, application):
    with pytest.raises(application.Awkward, match=r"^1 and 2$") as caught:
        ctx.call(application.fail, application.Awkward, 1, 2)
    assert caught.value.first == 1
    with pytest.raises(application.Prefixed, match=r"^Failed: once$"):
        ctx.call(application.fail, application.Prefixed, "once")
    with pytest.raises(application.Missing, match=r"^\[Errno 2\] Not there: 'a.csv'$"):
        ctx.call(application.fail, application.Missing, path="a.csv")
    with pytest.raises(application.Frozen, match=r"^402$"):
        ctx.call(application.fail, application.Frozen, 402)


@in_both_places
def test_exception_loses_only_the_attributes_that_cannot_be_pickled(ctx, application):
    with pytest.raises(HTTPError) as caught:
        ctx.call(application.fail_with_an_open_response)
    assert (caught.value.code, caught.value.headers, caught.value.fp) == (503, {"Retry-After": "5"}, None)
    assert traceback.format_exception(caught.value)[-1].endswith("HTTP Error 503: Busy\n")


@in_both_places
def test_exception_that_cannot_be_rebuilt_is_described(ctx, application):
    with pytest.raises(LeaselibError, match="Local: hidden") as caught:
        ctx.call(application.fail_with_a_local_class)
    assert "in fail_with_a_local_class" in str(caught.value.__cause__)


@in_both_places
def test_exception_group_keeps_its_members(ctx, application):
    with pytest.raises(Exception, match="Orders") as caught:
        ctx.call(application.fail_with_a_group)
    busy, prefixed, inner = caught.value.exceptions
    assert (busy.code, str(prefixed)) == (503, "Failed: once")
    assert [type(member) for member in inner.exceptions] == [LeaselibError, KeyError]


@in_both_places
def test_result_that_cannot_be_pickled_raises(ctx):
    with pytest.raises(TypeError, match="pickle"):
        ctx.call(memoryview, b"")


@pytest.mark.parametrize("ctx", ["child", "test"], indirect=True)
def test_sys_exit_returns_to_the_handler_only_with_status_0(ctx):
    assert ctx.call(sys.exit, 0) is None
    with pytest.raises(SystemExit, match="2"):
        ctx.call(sys.exit, 2)


def test_sys_exit_before_the_function_is_called_is_an_error(ctx, application):
    Path("called_application.py").write_text("raise SystemExit(0)")
    with pytest.raises(ConfigurationError, match=r"a module called sys.exit\(0\)"):
        ctx.call(application.look_up)


@pytest.mark.parametrize("status", [0, 7])
def test_exit_without_a_result_fails(ctx, status):
    with pytest.raises(CommandError, match=rf"The process for _exit\(\) exited with status {status}"):
        ctx.call(os._exit, status)


def test_hung_function_is_ended_by_max_runtime(start_job):
    scheduler = start_job(lambda ctx: ctx.call(time.sleep, 600), max_runtime=0.5)
    run = ended_run(scheduler.store)
    assert run.status == "failed"
    assert "max_runtime" in run.error


@pytest.mark.parametrize(("module", "ending"), [("__main__", "returns"), ("script", "raises")])
def test_child_finishes_its_work_as_a_normal_interpreter_does(start_python, module, ending):
    Path("script.py").write_text(UNFINISHED_WORK)
    process = start_python("script.py", module, ending)
    assert (process.communicate()[1], process.returncode) == ("", 0)
    written = {path.stem: path.read_text() for path in Path().glob("*.out")}
    assert written == dict.fromkeys(["buffer", "thread", "executor", "atexit"], "done")


def test_child_that_never_exits_is_still_supervised(start_job, application):
    scheduler = start_job(lambda ctx: ctx.call(application.leave_a_thread), heartbeat=0.1)
    started_pids()
    scheduler.cancel("work")
    assert ended_run(scheduler.store).status == "failed"


def test_function_and_classes_of_the_main_script(start_python):
    Path("script.py").write_text(SCRIPT)
    process = start_python("script.py")
    assert (process.communicate()[1], process.returncode) == ("", 0)


@in_both_places
def test_calls_that_cannot_be_sent_are_explained(ctx):
    with pytest.raises(ConfigurationError, match="top level of a module"):
        ctx.call(lambda: None)
    with pytest.raises(ConfigurationError, match="instead of ctx"):
        ctx.call(print, ctx)
    with pytest.raises(ConfigurationError, match="needs a function, got NoneType"):
        ctx.call(None)
