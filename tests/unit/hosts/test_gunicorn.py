"""Recognition of gunicorn's processes, and the changes to a worker's settings."""

import os
from functools import partial
from types import SimpleNamespace

import pytest

from leaselib._system.hosts import gunicorn
from leaselib._system.process import role
from tests.support.hosts.fake_hosts import call_through, class_of

SPAWN = "gunicorn.arbiter:spawn_worker"
SCRIPT = "__main__:<module>"
WORKER = "gunicorn.workers.base:init_process"


@pytest.fixture(autouse=True)
def loaded_gunicorn(fake_host):
    fake_host.load("gunicorn")


@pytest.mark.parametrize(
    ("stack", "arbiter", "is_master"),
    [
        ("shop:run", "unknown", False),
        ("gunicorn.app.base:run", "unknown", True),
        ("gunicorn.arbiter:run", "unknown", True),
        ("gunicorn.arbiter:run", "here", True),
        ("gunicorn.arbiter:run", "parent", False),
        (SPAWN, "here", True),
        (SPAWN, "unknown", False),
        (f"gunicorn.arbiter:run {WORKER}", "unknown", False),
        ("gunicorn.app.base:run multiprocessing.popen_fork:_launch", "unknown", False),
        ("gunicorn.app.base:run multiprocessing.process:start", "unknown", True),
        ("gunicorn.app.base:run shop:_launch shop:spawn_worker", "unknown", True),
    ],
)
def test_any_sign_of_a_child_rules_out_the_master(stack, arbiter, is_master):
    pid = {"here": os.getpid(), "parent": os.getppid(), "unknown": None}[arbiter]
    assert call_through(stack, role.is_master, self=SimpleNamespace(pid=pid)) is is_master


@pytest.mark.parametrize("stack", ["gunicorn.arbiter:spawn_dirty_arbiter", "gunicorn.dirty.arbiter:run"])
def test_dirty_worker_runs_no_jobs(stack):
    assert "dirty workers" in call_through(stack, role.disabled_reason)
    assert call_through(stack, role.is_task_process)


@pytest.mark.parametrize("alive", [True, False])
def test_worker_is_exiting_once_it_is_not_alive(alive):
    assert call_through(SPAWN, gunicorn.is_gunicorn_worker_exiting, worker=SimpleNamespace(alive=alive)) is not alive


def test_hooks_of_a_worker_are_extended_once(monkeypatch):
    monkeypatch.setattr(gunicorn, "_has_extended_hook", set())
    calls = []
    settings = SimpleNamespace(
        post_worker_init=lambda worker: calls.append("theirs"),
        worker_exit=lambda server, worker: calls.append("their exit"),
    )
    settings.set = partial(setattr, settings)
    worker = SimpleNamespace(cfg=settings)
    for _ in range(2):
        call_through(SPAWN, lambda: gunicorn.after_signal_resets(lambda: calls.append("ours")), worker=worker)
    settings.post_worker_init(worker)
    assert calls == ["theirs", "ours"]
    settings.worker_exit(None, worker)
    assert calls[2:] == ["ours", "their exit"]


def postpone_recycling(worker):
    call_through(SPAWN, lambda: gunicorn.recycle_between_jobs(lambda: True), worker=worker)
    return worker.max_requests


@pytest.mark.parametrize(("setting", "is_postponed"), [(10, True), (0, False)])
def test_request_limit_is_replaced_once_and_only_if_it_is_set(caplog, setting, is_postponed):
    worker = SimpleNamespace(cfg=SimpleNamespace(max_requests=setting), max_requests=10)
    limit = postpone_recycling(worker)
    assert (limit <= 10) is not is_postponed
    assert postpone_recycling(worker) is limit
    assert not caplog.messages


@pytest.mark.parametrize("name", ["limit_max_requests", "renamed"])
def test_uvicorn_worker_gets_the_limit_in_its_own_configuration_or_a_warning(caplog, name):
    config = SimpleNamespace(**{name: 10})
    worker = class_of("uvicorn_worker", cfg=SimpleNamespace(max_requests=10), max_requests=10, config=config)()
    postpone_recycling(worker)
    is_reached = getattr(config, name) <= 10
    assert is_reached is ("it has no limit_max_requests" in caplog.text) is (name == "renamed")
