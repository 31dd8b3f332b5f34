"""The dashboard on every store: it shows what is there, writes nothing while it looks, and acts."""

from __future__ import annotations

import re
from datetime import timedelta

from leaselib import Store
from leaselib._model.requests import ListEntries
from leaselib.dashboard import dashboard
from leaselib.dashboard._looks import looking
from leaselib.stores._connection import NotInitializedError
from tests.support.dashboard import ask
from tests.support.store_registry import StoreUnderTest


def epoch(store: Store) -> str:
    """The store's, or an empty one if nobody has used it."""
    try:
        return looking(store).ping().epoch
    except NotInitializedError:
        return ""


def test_it_shows_a_store_without_beginning_it_and_acts_there(sut: StoreUnderTest) -> None:
    fresh = sut.connect("a-namespace-that-nobody-uses")
    before = epoch(fresh)
    assert ask(dashboard(fresh)).status == 200
    assert epoch(fresh) == before
    store = sut.store
    slot = store.now().replace(microsecond=0) - timedelta(seconds=1)
    assert store.claim("sync", slot, "token", "api-1", max_late=60).outcome == "won"
    looks = dashboard(store)
    for page in ("/", "/job?name=sync", "/instances", "/store", "/log"):
        assert ask(looks, page).status == 200, page
    assert "api-1" in ask(looks).text
    assert store.send_requests([ListEntries("dashboard")], 5) == [[]], "only whoever may act needs a key"
    app = dashboard(store, authorize=lambda environ, act, job: "ann")
    (form,) = re.findall(r'class="act pause".*?</form>', ask(app, "/job?name=sync").body)
    assert ask(app, "/act", dict(re.findall(r'type="hidden" name="(.*?)" value="(.*?)"', form))).status == 303
    assert [(act.verb, act.by) for act in store.acts()] == [("pause", "ann")]
    assert "paused" in ask(looks).text
