"""What tests on servers ask of a store, in a few words."""

from __future__ import annotations

import itertools
import json
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

import pytest

from leaselib import ClaimAnswer, Run, Store, StoreError
from leaselib._model.requests import PutEntry

tokens = (f"token-{n}" for n in itertools.count())


def due(store: Store, seconds: float = 0.0) -> datetime:
    """The whole second on the server's clock, or so many after it."""
    return store.now().replace(microsecond=0) + timedelta(seconds=seconds)


def claim(store: Store, slot: datetime, job: str = "job", **options: Any) -> ClaimAnswer:
    """A claim with a token of its own."""
    return store.claim(job, slot, options.pop("token", None) or next(tokens), "runner", **options)


def win(store: Store, slot: datetime, job: str = "job", **options: Any) -> Run:
    """A claim that must be won."""
    answer = claim(store, slot, job, **options)
    assert answer.outcome == "won", answer
    assert answer.run is not None
    return answer.run


def assert_transient(call: Callable[[], Any], says: str = ".") -> None:
    """The call ends in a transient StoreError that is about no job alone."""
    with pytest.raises(StoreError, match=says) as caught:
        call()
    assert (caught.value.transient, caught.value.job) == (True, None), caught.value


def can_look_and_not_steer(owner: Store, store: Store, says: str) -> None:
    """`store` reads all that people are shown; whatever changes something is a permanent StoreError of one sentence."""
    run = win(owner, due(owner), "looked at")
    owner.send_request(PutEntry("instances", "r", json.dumps({"version": "1", "workers": 1, "since": 0, "jobs": "x"})), 10)
    owner.send_request(PutEntry("code", "x", json.dumps({run.job: {"schedule": "every 5 s", "overlap": "allow"}})), 10)
    owner.pause(run.job, why="rights")
    for look in (Store.status, Store.acts, Store.instances, Store.unfinished):
        arguments = ([run.job],) if look is Store.unfinished else ()
        assert look(store, *arguments) == look(owner, *arguments) != []
    steer: dict[str, Callable[[], object]] = {
        "pause": lambda: store.pause(run.job),
        "pause all": store.pause,
        "resume": lambda: store.resume(run.job),
        "reschedule": lambda: store.reschedule(run.job, "every 5 s"),
        "cancel": lambda: store.cancel(run.job),
        "run": lambda: store.run_now(run.job, wait=0),
    }
    for name, act in steer.items():
        with pytest.raises(StoreError, match=says) as caught:
            act()
        assert not caught.value.transient, name
        assert "\n" not in str(caught.value), name
    assert [act.verb for act in owner.acts()] == ["pause"]
    assert owner.get(run.job, run.slot) == run
