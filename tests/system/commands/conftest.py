"""Fixtures for tests that run commands."""

import contextlib
import os
import subprocess
import sys

import pytest

from leaselib import Scheduler
from leaselib.testing import FakeContext
from tests.support.programs import PROJECT_ROOT


@pytest.fixture(autouse=True)
def _in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def ctx():
    return FakeContext("export", attempt=2)


@pytest.fixture
def start_job():
    """Return a function that starts one run of a handler, as the job `work`, and returns its scheduler."""
    with contextlib.ExitStack() as stack:

        def start(handler, **options):
            scheduler = Scheduler("sqlite:///jobs.db", handle_sigterm=False, catch_up=0, **options)
            scheduler.every(days=3000, name="work")(handler)
            stack.callback(scheduler.store.close)
            stack.callback(scheduler.stop, 1)  # A longer timeout would let the commands finish.
            scheduler.start().run_now("work")
            return scheduler

        yield start


@pytest.fixture
def start_python():
    """Return a function that starts Python with arguments. The process is killed after the test."""
    with contextlib.ExitStack() as stack:

        def start(*arguments, **variables):
            env = {**os.environ, "PYTHONPATH": str(PROJECT_ROOT), **variables}
            process = subprocess.Popen([sys.executable, *arguments], env=env, stderr=subprocess.PIPE, text=True)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        yield start
