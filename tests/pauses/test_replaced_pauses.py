"""A pause replaces an earlier one, and says so if that shortens another actor's."""

from datetime import timedelta

import pytest

from leaselib import Every, MemoryStore
from leaselib.dashboard import dashboard
from tests.support.operators.dashboard import allow_all, fetch, hidden_fields

HOUR = timedelta(hours=1)
NIGHT_SHIFT = {"actor": "night-shift", "reason": "wrong prices"}
job_or_handler = pytest.mark.parametrize("target", [{"job": "sync"}, {"handler": "push"}], ids=["job", "handler"])


@pytest.fixture
def store():
    store = MemoryStore()
    store.put_job("sync", "push", Every(hours=1))
    return store


@job_or_handler
@pytest.mark.parametrize(("until", "end"), [(None, "without an end"), (8 * HOUR, "until 2")])
def test_shorter_pause_names_the_one_that_it_replaces(store, caplog, target, until, end):
    store.pause(**target, until=until, **NIGHT_SHIFT)
    for _ in range(2):
        store.pause(**target, until=HOUR, actor="worker", reason="rate limit")
    (warning,) = caplog.messages
    assert f"'night-shift' set {end}" in warning
    assert "wrong prices" in warning


@job_or_handler
@pytest.mark.parametrize(
    ("earlier", "later"),
    [
        (NIGHT_SHIFT, {"actor": "night-shift", "until": HOUR}),
        (NIGHT_SHIFT, {"actor": "ann"}),
        ({**NIGHT_SHIFT, "until": HOUR}, {"actor": "ann", "until": 2 * HOUR}),
        ({"actor": "web-1", "reason": "429", "until": 2 * HOUR}, {"actor": "web-2", "reason": "429", "until": HOUR}),
    ],
    ids=["own pause", "no end", "longer", "same code on another host"],
)
def test_other_replacements_are_not_reported(store, caplog, target, earlier, later):
    store.pause(**target, **earlier)
    store.pause(**target, **later)
    assert caplog.messages == []


@job_or_handler
def test_pause_after_a_resume_is_not_reported(store, caplog, target):
    store.pause(**target, **NIGHT_SHIFT)
    store.resume(**target, actor="night-shift")
    store.pause(**target, until=HOUR, actor="ann")
    assert caplog.messages == []


def test_pause_of_one_job_does_not_replace_the_pause_of_all_jobs(store, caplog):
    store.pause(**NIGHT_SHIFT)
    store.pause("sync", until=HOUR, actor="ann")
    assert (store.status(["sync"])[0].paused.until, caplog.text) == (None, "")


@pytest.mark.parametrize(
    ("target", "page", "action"),
    [({"job": "sync"}, "/job?name=sync", "pause"), ({"handler": "push"}, "/handlers", "pause_handler")],
)
def test_dashboard_names_a_pause_that_was_set_after_its_page_was_opened(store, target, page, action):
    app = dashboard(store, authorize=allow_all)
    form = hidden_fields(fetch(app, page).body, action)
    store.pause(**target, **NIGHT_SHIFT)
    refusal = fetch(app, "/act", {**form, "hours": "1"})
    assert refusal.status == 409
    assert "replaces the pause by night-shift (“wrong prices”) , which has no end" in refusal.text
