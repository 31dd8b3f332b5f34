"""The purpose of a fork, and the end of an application's load."""

from unittest import mock

import pytest

from leaselib._system.hosts import servers
from tests.support.hosts.fake_hosts import call_through, in_thread


@pytest.mark.parametrize(
    ("stack", "purpose"),
    [
        ("uvicorn.server:serve shop:create_subprocess_exec", "command"),
        ("gunicorn.arbiter:spawn_worker gevent.os:fork", "server"),
        ("granian.server.common:start multiprocessing.popen_fork:_launch", "server"),
        ("tornado.process:fork_processes", "server"),
        ("celery.concurrency.prefork:on_start billiard.pool:start", "celery"),
        ("gunicorn.arbiter:run shop:view", "unknown"),
    ],
)
def test_innermost_caller_gives_the_purpose_of_a_fork(stack, purpose):
    assert call_through(stack, servers.fork_purpose) == purpose


def test_embedded_module_shows_mod_wsgi_under_any_program_name(fake_host):
    fake_host.load("mod_wsgi", process_group="")
    assert servers.is_mod_wsgi()


def test_load_without_a_server_on_the_stack_lasts_as_long_as_its_thread(monkeypatch):
    monkeypatch.setattr(servers, "clock", mock.Mock(**{"sleep.side_effect": TimeoutError}))

    def load_application():
        load = servers.ApplicationLoad()
        with pytest.raises(TimeoutError):
            load.wait()
        return load

    in_thread(load_application).wait()


def test_package_from_pypi_is_not_mod_wsgi(fake_host):
    fake_host.load("mod_wsgi")
    assert not servers.is_mod_wsgi()
