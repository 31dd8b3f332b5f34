"""What leaselib leaves alone in a server that is not uvicorn, or not as it expects."""

from functools import partial
from types import SimpleNamespace

import pytest

from leaselib._hosts import uvicorn
from tests.support.fake_hosts import class_of

pytestmark = pytest.mark.usefixtures("fake_host")


def test_method_of_another_object_is_not_taken_for_the_servers(caplog):
    assert uvicorn.find_server(class_of("shop", handle_exit=lambda self: None)().handle_exit) is None
    assert not caplog.messages


@pytest.mark.parametrize("wrap", [partial, lambda function: function], ids=["partial", "function"])
def test_handler_of_uvicorn_that_is_no_method_costs_a_warning(caplog, wrap):
    def handle_exit():
        pass

    handle_exit.__module__ = "uvicorn.server"
    assert uvicorn.find_server(wrap(handle_exit)) is None
    assert "not a method of the server" in caplog.text


def test_shutdown_that_nothing_awaits_is_not_replaced(caplog):
    server = SimpleNamespace(shutdown=print)
    uvicorn.after_shutdown(server, int)
    assert server.shutdown is print
    assert "not a coroutine function" in caplog.text


def test_second_scheduler_keeps_the_limit_and_so_its_deadline():
    server = SimpleNamespace(config=SimpleNamespace(limit_max_requests=10))
    uvicorn.recycle_between_jobs(server, bool)
    limit = server.config.limit_max_requests
    uvicorn.recycle_between_jobs(server, bool)
    assert server.config.limit_max_requests is limit
