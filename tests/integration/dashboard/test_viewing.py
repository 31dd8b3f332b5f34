"""Who may view a mounted dashboard."""

import pytest

from leaselib.dashboard import dashboard
from leaselib.dashboard._pages import ROUTES
from tests.support.operators.dashboard import allow_all, fetch, hidden_fields


def deny_only_viewing(environ, action, job):
    return action != "view" and "ann"


@pytest.mark.parametrize(
    ("authorize", "remedy"),
    [(None, "pass authorize="), (lambda *_: None, "'view'"), (lambda *_: "", "'view'"), (deny_only_viewing, "'view'")],
)
def test_visitor_without_permission_learns_nothing_about_the_store(store, authorize, remedy):
    store.add_run("sync")
    form = hidden_fields(fetch(dashboard(store, authorize=allow_all), "/job?name=sync").body, "pause")
    app = dashboard(store, authorize=authorize, hosts=["127.0.0.1"])
    responses = [fetch(app, f"/{route}?name=sync") for route in (*ROUTES, "unknown")]
    responses += [fetch(app, "/act", form), fetch(app, HTTP_HOST="other.example"), fetch(app, REQUEST_METHOD="PUT")]
    ((status, text),) = {(response.status, response.body) for response in responses}
    assert status == 403
    assert remedy in text
    assert store.namespace not in text
    assert store.audit_log() == []


def test_async_authorize_admits_nobody(store, caplog):
    async def deny(*_):
        return None

    store.add_run("sync")
    app = dashboard(store, authorize=deny)
    assert {fetch(app, f"/{route}?name=sync").status for route in ROUTES} == {500}
    assert "authorize returned a coroutine" in caplog.text


def test_permission_to_view_gives_a_read_only_dashboard(store):
    store.add_run("sync")
    app = dashboard(store, authorize=lambda environ, action, job: (action, job) == ("view", "*"))
    page = fetch(app, "/job?name=sync")
    assert page.status == 200
    assert "api-1" in page.text
    assert "<form" not in page.body
