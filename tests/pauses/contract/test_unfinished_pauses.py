"""A pause or resume of all jobs counts as unfinished from its first write until it has reached every job."""

from contextlib import contextmanager
from datetime import timedelta
from itertools import count
from unittest import mock

import pytest

from leaselib import Every, StoreError, overview
from leaselib._jobs.pauses.entries import GLOBAL_PAUSE, UNFINISHED
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.metadata import Pause
from leaselib._leases.requests import PutEntry, UpdateJobMetadata
from leaselib._monitoring.pause_of_all_jobs import find_pause_of_all_jobs
from leaselib._operations import bulk
from leaselib._operations.storage import read_handler_pauses
from leaselib._util.clock import to_ms
from tests.support.operators.interruptions import CutOff, cut_off
from tests.support.records.instance_info import register_instance
from tests.support.stores.store_registry import each_store

pytestmark = each_store("memory", others=pytest.mark.slow, variants=False)

STORED = ["a", "b", "c"]
JOBS = [*STORED, "sync"]


@pytest.fixture
def filled(store, monkeypatch):
    monkeypatch.setattr(bulk, "JOBS_PER_QUERY", 1)
    store.put_jobs((name, "mail", Every(days=1)) for name in STORED)
    register_instance(store, "api-1", {"sync": "every 1 h"}, to_ms(store.now()))
    return store


def state_of(store):
    """Return what a page that reads no job knows."""
    found = find_pause_of_all_jobs(read_handler_pauses(store._bind(10)), to_ms(store.now()))
    return found and found.state


def paused(store):
    return [job.name for job in overview(store, JOBS) if job.all_jobs_paused]


@contextmanager
def before_write_to(store, job, action):
    """Call `action` once, just before a job's record is written."""
    send_batch, pending = store.send_batch, [action]

    def intercept(requests, timeout):
        if pending and any(isinstance(one, UpdateJobMetadata) and one.job == job for one in requests):
            pending.pop()()
        return send_batch(requests, timeout)

    with mock.patch.object(store, "send_batch", intercept):
        yield
    assert not pending


def test_pause_that_is_cut_off_at_any_write_is_true_and_can_be_finished(filled):
    states = set()
    for writes in count():
        with cut_off(filled, after_writes=writes) as outcome:
            filled.pause()
        if not outcome.was_cut_off:
            break
        states.add(state_of(filled))
        assert state_of(filled) == ("partly paused" if paused(filled) else None)
        filled.pause()
        assert (state_of(filled), paused(filled)) == ("paused", JOBS)
        filled.resume()
    assert states == {None, "partly paused"}
    assert state_of(filled) == "paused"


@pytest.mark.parametrize("has_global_pause", [True, False], ids=["paused", "imported"])
def test_resume_that_is_cut_off_at_any_write_is_true_and_can_be_finished(filled, has_global_pause):
    states = []
    for writes in count():
        filled.pause()
        if not has_global_pause:
            filled.send_request(PutEntry(EntryKind.HANDLER_PAUSES, GLOBAL_PAUSE, ""), 10)
        with cut_off(filled, after_writes=writes) as outcome:
            filled.resume()
        if not outcome.was_cut_off:
            break
        states.append(state_of(filled))
        filled.resume()
        assert (state_of(filled), paused(filled)) == (None, [])
    assert states[0] == ("paused" if has_global_pause else None)
    assert set(states[1:]) == {"partly resumed"}
    assert UNFINISHED not in {entry.name for entry in filled.list_entries(EntryKind.HANDLER_PAUSES)}


def cut():
    raise CutOff


def test_jobs_in_code_are_paused_before_any_stored_job(filled):
    with before_write_to(filled, STORED[0], cut), pytest.raises(CutOff):
        filled.pause()
    assert paused(filled) == JOBS


@pytest.mark.parametrize(
    ("slow", "opposite", "state"), [("pause", "resume", "partly resumed"), ("resume", "pause", "partly paused")]
)
def test_action_that_is_overtaken_by_its_opposite_leaves_that_unfinished(filled, caplog, slow, opposite, state):
    if slow == "resume":
        filled.pause()
    with before_write_to(filled, "b", getattr(filled, opposite)):
        getattr(filled, slow)()
    assert state_of(filled) == state
    assert f"A {opposite} of all jobs began before this {slow} had finished" in caplog.text
    getattr(filled, opposite)()
    assert (state_of(filled), paused(filled)) == (("paused", JOBS) if opposite == "pause" else (None, []))


@pytest.mark.parametrize(("transient", "state"), [(True, "partly paused"), (False, "paused")])
def test_error_of_one_job_leaves_the_pause_unfinished_only_if_repeating_can_help(filled, transient, state):
    send_batch = filled.send_batch

    def refuse_b(requests, timeout):
        if any(isinstance(one, UpdateJobMetadata) and one.job == "b" for one in requests):
            return [StoreError("refused", transient=transient, job="b") for _ in requests]
        return send_batch(requests, timeout)

    with mock.patch.object(filled, "send_batch", refuse_b), pytest.raises(StoreError, match="safe to repeat"):
        filled.pause()
    assert state_of(filled) == state


def test_mark_stops_counting_when_a_release_that_ignores_it_changes_the_global_pause(filled):
    with before_write_to(filled, "b", cut), pytest.raises(CutOff):
        filled.pause(until=timedelta(hours=1))
    later = Pause(None, to_ms(filled.now()), "bob", "")
    filled.send_request(PutEntry(EntryKind.HANDLER_PAUSES, GLOBAL_PAUSE, later.encode()), 10)
    assert state_of(filled) == "paused"
    assert filled.paused_handlers() == {}


@pytest.mark.parametrize("action", ["pause", "resume"])
def test_own_pause_that_begins_during_an_action_on_all_jobs_is_kept(filled, action):
    filled.pause(until=timedelta(hours=2))
    with before_write_to(filled, "b", lambda: filled.pause("b", until=timedelta(hours=1))):
        getattr(filled, action)()
    filled.resume()
    assert [job.name for job in overview(filled) if job.paused] == ["b"]


def test_resume_without_a_pause_writes_nothing(filled):
    assert filled.resume() == []
    assert filled.list_entries(EntryKind.HANDLER_PAUSES) == []
