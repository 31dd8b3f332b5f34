"""The steps of a start that depend on the host."""

import logging
from types import ModuleType, SimpleNamespace
from unittest import mock

import pytest

from leaselib._system.process import starting


@pytest.mark.parametrize(
    ("variables", "command", "is_logged"),
    [
        ({"LEASELIB_DISABLED": "1"}, "app.py", True),
        ({"LEASELIB_DISABLED": "1", "LEASELIB_ATTEMPT": "1"}, "app.py", False),
        ({"LEASELIB_ATTEMPT": "1"}, "manage.py leaselib run report --here", True),
    ],
)
def test_reason_is_logged_unless_a_handler_has_disabled_its_child(
    fake_host, monkeypatch, caplog, variables, command, is_logged
):
    caplog.set_level(logging.INFO, "leaselib")
    fake_host.set_command(command)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert starting.is_disabled()
    assert ("No jobs run in process" in caplog.text) is is_logged


@pytest.mark.parametrize(
    ("importer", "imported", "is_patched", "spawner"),
    [
        ("gunicorn.workers.any", "gevent.socket", False, "greenlet"),
        ("gunicorn.workers.any", "socket", False, "spawn"),
        ("shop", "gevent", False, "spawn"),
        ("shop", "gevent", True, "spawn_without_waiting"),
    ],
)
def test_delayed_start_suits_the_use_of_gevent(fake_host, monkeypatch, importer, imported, is_patched, spawner):
    spawners, start = mock.Mock(), mock.Mock()
    monkeypatch.setattr(starting, "threads", spawners)
    fake_host.load("gevent", spawn=spawners.greenlet)
    fake_host.load("gevent.monkey", is_module_patched=lambda name: is_patched)
    fake_host.load(importer, library=ModuleType(imported))
    starting.spawn_delayed_start(start)
    ((name, arguments, _),) = spawners.mock_calls
    arguments[-1]()
    assert name == spawner
    start.assert_called_once_with(under_gevent=spawner == "greenlet")


def test_delay_lasts_until_a_spawned_child_has_loaded_its_target(fake_host, monkeypatch):
    process, sleeps = SimpleNamespace(_inheriting=True), []

    def sleep(seconds):
        sleeps.append(seconds)
        process._inheriting = len(sleeps) < 3

    fake_host.load("multiprocessing", current_process=lambda: process)
    monkeypatch.setattr(starting, "clock", SimpleNamespace(sleep=sleep))
    starting.wait_until_role_is_known(1)
    assert len(sleeps) == 3
