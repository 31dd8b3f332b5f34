"""Which signals leaselib takes, and what its handlers do. The tests call the handlers instead of sending signals."""

import asyncio
import signal
import threading
from types import SimpleNamespace
from unittest import mock

import pytest

from leaselib._system.process import registry, signals
from tests.support.hosts.fake_hosts import class_of, in_thread


@pytest.fixture(autouse=True)
def default_sigterm(fake_host):
    previous = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGTERM, previous)


def receive_sigterm():
    signal.getsignal(signal.SIGTERM)(signal.SIGTERM, None)


def test_other_threads_neither_catch_nor_see_a_stop_signal():
    def has_arrived_in_block():
        with signals.catch_stop_signals(int) as has_arrived:
            return has_arrived()

    with signals.catch_stop_signals(int):
        receive_sigterm()
        assert has_arrived_in_block()
        assert not in_thread(has_arrived_in_block)


def test_command_leaves_an_ignored_signal_alone():
    previous = signal.signal(signal.SIGHUP, signal.SIG_IGN)  # As under nohup.
    try:
        with signals.exit_on_signals():
            assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    finally:
        signal.signal(signal.SIGHUP, previous)


def test_sigterm_is_left_to_uwsgi(fake_host):
    fake_host.load("uwsgi", worker_id=int)
    signals.install_sigterm_handler()
    assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL


def test_sigterm_handler_of_the_application_is_left_alone(caplog):
    def own_handler(number, frame):
        pass

    signal.signal(signal.SIGTERM, own_handler)
    signals.install_sigterm_handler()
    assert (signal.getsignal(signal.SIGTERM), caplog.text) == (own_handler, "")


@pytest.mark.parametrize(("forked_from_thread", "is_handled"), [(False, True), (True, False)])
def test_sigterm_hands_runs_over_unless_python_would_not_call_the_handler(monkeypatch, forked_from_thread, is_handled):
    monkeypatch.setattr(signals, "atexit", mock.Mock())
    monkeypatch.setattr(signals, "was_forked_from_thread", lambda: forked_from_thread)
    signals.install_sigterm_handler()
    assert callable(signal.getsignal(signal.SIGTERM)) is is_handled


@pytest.mark.parametrize(
    ("second", "delay_ms", "ends_wait"),
    [(signal.SIGINT, 5_000, True), (signal.SIGINT, 10, False), (signal.SIGTERM, 5_000, False)],
    ids=["Ctrl-C", "forwarded Ctrl-C", "SIGTERM"],
)
def test_only_a_second_ctrl_c_ends_the_wait_for_running_jobs(monkeypatch, second, delay_ms, ends_wait):
    monkeypatch.setattr(signals, "clock", mock.Mock(**{"SYSTEM.boot_ms.side_effect": [0, delay_ms]}))
    monkeypatch.setattr(signals, "threads", SimpleNamespace(spawn_without_waiting=lambda name, target: target()))
    wait_ended = threading.Event()
    with signals.catch_stop_signals(wait_ended.set):
        for number in (signal.SIGINT, second):
            signal.getsignal(number)(number, None)
    assert wait_ended.is_set() is ends_wait


def test_second_sigterm_does_not_start_a_second_stop(monkeypatch):
    monkeypatch.setattr(signals, "atexit", mock.Mock())
    monkeypatch.setattr(signals, "threads", mock.Mock())
    signals.install_sigterm_handler()
    receive_sigterm()
    receive_sigterm()
    assert signals.threads.spawn_without_waiting.call_count == 1


@pytest.mark.parametrize(
    ("cause", "expected"),
    [
        ("application", []),
        ("sigterm", ["stopped"]),
        ("end of a worker", ["stopped"]),
        ("second ctrl-c", ["cancelled", "stopped"]),
    ],
)
def test_uvicorn_waits_for_jobs_if_its_process_is_about_to_end(fake_host, monkeypatch, cause, expected):
    steps, may_stop = [], threading.Event()

    def stop():
        may_stop.wait(20)
        steps.append("stopped")

    async def poll(_seconds):
        may_stop.set()

    scheduler = mock.Mock(stop=stop)
    scheduler._internals.process_launcher.cancel_wait = lambda: steps.append("cancelled")
    registry.schedulers.add(scheduler)
    server = class_of("uvicorn.server", handle_exit=lambda *_: None, shutdown=mock.AsyncMock())()
    server.force_exit = cause == "second ctrl-c"
    signal.signal(signal.SIGTERM, server.handle_exit)
    signals.install_sigterm_handler()
    if cause == "end of a worker":
        fake_host.load("billiard", current_process=lambda: SimpleNamespace(_target=None))
    elif cause != "application":
        receive_sigterm()
    monkeypatch.setattr(asyncio, "sleep", poll)
    asyncio.run(server.shutdown())
    assert list(dict.fromkeys(steps)) == expected
