"""Which threads and processes count as started by a handler."""

import pickle
import threading
from types import SimpleNamespace

import pytest

from leaselib._system.process import role
from tests.support.hosts.fake_hosts import call_through, class_of
from tests.support.schedulers.runtime import WAIT_S, started


@pytest.mark.parametrize(("program", "is_child"), [("backup.py", True), ("gunicorn", False)])
def test_command_of_a_handler_is_its_child_unless_it_is_a_server(fake_host, monkeypatch, program, is_child):
    monkeypatch.setenv("LEASELIB_ATTEMPT", "1")
    fake_host.set_command(program)
    assert role.is_called_by_handler() is is_child


def test_child_of_a_handler_does_not_wait_for_a_reloader(fake_host, monkeypatch):
    fake_host.load("__main__", __file__="/srv/shop/serve.py")
    fake_host.load("uvicorn")
    assert role.start_delay_s() > 0
    monkeypatch.setenv("LEASELIB_ATTEMPT", "1")
    assert role.start_delay_s() == 0


def test_spawned_child_of_a_handler_stays_one_when_it_starts_jobs(fake_host, monkeypatch):
    process = SimpleNamespace(_config={})
    fake_host.load("multiprocessing", current_process=lambda: process)
    role.mark_spawned_children()
    with monkeypatch.context() as patch:
        patch.setattr(threading.current_thread(), "name", "leaselib-worker")
        process._config = pickle.loads(pickle.dumps(process._config))
    role.mark_spawned_children()
    assert role.is_handler_child()


@pytest.mark.parametrize(
    ("thread_class", "stack", "is_handlers"),
    [
        (threading.Thread, "leaselib._engine.runtime.executor:call_handler", True),
        (threading.Thread, "shop:view", False),
        (
            class_of("threading", threading.Thread, name="_DummyThread"),
            "leaselib._engine.runtime.executor:call_handler",
            False,
        ),
    ],
)
def test_daemon_thread_belongs_to_a_running_handler_unless_a_server_created_it(thread_class, stack, is_handlers):
    answers = []
    thread = thread_class(target=lambda: answers.append(role.is_called_by_handler()), daemon=True)
    call_through(stack, lambda: (thread.start(), thread.join()))
    assert answers == [is_handlers]


def test_server_that_forks_from_the_main_thread_is_not_mistaken_for_a_running_handler():
    with started() as app:
        is_running = threading.Event()
        app.run(lambda ctx: (is_running.set(), ctx.signal.wait(WAIT_S)))
        assert is_running.wait(WAIT_S)
        assert not role.is_called_by_handler()
