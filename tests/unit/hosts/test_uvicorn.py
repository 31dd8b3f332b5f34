"""What leaselib leaves alone in a server that is not uvicorn, or not as it expects."""

from functools import partial
from types import SimpleNamespace

import pytest

from leaselib._system.hosts import uvicorn
from leaselib._system.hosts.request_limit import RequestLimit
from tests.support.hosts.fake_hosts import call_through, class_of

pytestmark = pytest.mark.usefixtures("fake_host")


def test_method_of_another_object_is_not_taken_for_the_servers(caplog):
    assert uvicorn.find_server(class_of("shop", handle_exit=lambda self: None)().handle_exit) is None
    assert not caplog.messages


def test_shutdown_that_nothing_awaits_is_not_replaced(caplog):
    server = SimpleNamespace(shutdown=print)
    uvicorn.after_shutdown(server, int)
    assert server.shutdown is print
    assert "not a coroutine function" in caplog.text


def test_second_scheduler_keeps_the_limit_and_so_its_deadline():
    server = class_of("uvicorn.server", handle_exit=lambda self: None)()
    server.config = SimpleNamespace(limit_max_requests=10)
    uvicorn.recycle_between_jobs(server.handle_exit, bool)
    limit = server.config.limit_max_requests
    assert isinstance(limit, RequestLimit)
    uvicorn.recycle_between_jobs(server.handle_exit, bool)
    assert server.config.limit_max_requests is limit


def test_loader_that_is_no_method_of_the_config_costs_a_warning(caplog):
    call_through("uvicorn.config:load_app", partial(uvicorn.recycle_between_jobs, None, bool))
    assert "cannot postpone the request limit" in caplog.text
