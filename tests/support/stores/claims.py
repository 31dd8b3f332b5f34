"""Claim helpers and assertions for tests against real servers."""

import itertools
import json
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

import pytest

from leaselib import ClaimResponse, Run, Store, StoreError
from leaselib._leases.requests import PutEntry, UpdateJobMetadata

tokens = (f"token-{n}" for n in itertools.count())


def due(store: Store, seconds: float = 0.0) -> datetime:
    """Return the store's time rounded down to a second, plus an offset."""
    return store.now().replace(microsecond=0) + timedelta(seconds=seconds)


def claim(store: Store, slot: datetime, job: str = "job", **options: Any) -> ClaimResponse:
    """Claim a slot, by default with a new token."""
    return store.claim(job, slot, options.pop("token", None) or next(tokens), "runner", **options)


def win(store: Store, slot: datetime, job: str = "job", **options: Any) -> Run:
    """Claim a slot, assert that the claim wins, and return the run."""
    response = claim(store, slot, job, **options)
    assert response.outcome == "won", response
    assert response.run is not None
    return response.run


def assert_transient(call: Callable[[], Any], match: str = ".") -> None:
    """Assert that the call raises a transient error for the whole store."""
    with pytest.raises(StoreError, match=match) as caught:
        call()
    assert (caught.value.transient, caught.value.job) == (True, None), caught.value


def assert_read_only(owner: Store, store: Store, match: str) -> None:
    """Assert that `store` reads the same data as `owner`, and that every action fails with a permanent error."""
    run = win(owner, due(owner), "read-only")
    win(owner, due(owner), "not paused")  # A bulk pause writes nothing if every job is paused already.
    report = {"version": "1", "workers": 1, "since": 0, "jobs": "", "group": "g"}
    owner.send_request(PutEntry("instances", "r", json.dumps(report)))
    definition = json.dumps({"schedule": "every 5 s", "overlap": "allow"})
    owner.send_request(UpdateJobMetadata.of(run.job, {"since": 1, "registered:g": [definition, 1, 1]}))
    owner.pause(run.job, reason="maintenance")
    assert store.status() == owner.status() != []
    assert store.audit_log() == owner.audit_log() != []
    assert store.instances() == owner.instances() != []
    assert store.unfinished([run.job]) == owner.unfinished([run.job]) != []
    actions: dict[str, Callable[[], object]] = {
        "pause": lambda: store.pause(run.job),
        "pause all": store.pause,
        "resume": lambda: store.resume(run.job),
        "reschedule": lambda: store.reschedule(run.job, "every 5 s"),
        "cancel": lambda: store.cancel(run.job),
        "run": lambda: store.run_now(run.job, wait=0),
    }
    for name, action in actions.items():
        with pytest.raises(StoreError, match=match) as caught:
            action()
        assert not caught.value.transient, name
        assert "\n" not in str(caught.value), name
    assert [entry.action for entry in owner.audit_log()] == ["pause"]
    assert owner.get(run.job, run.slot) == run
