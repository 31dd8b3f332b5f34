"""Concurrent puts of one one-off share a write, but only if a run is still to come for each of them."""

from datetime import timedelta

import pytest

from leaselib import At, Every, MemoryStore
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._operations import updates
from tests.support.records import stored_runs
from tests.support.stores.store_registry import each_store

MOMENT = timedelta(milliseconds=200)


class Race:
    """Lets a rival act between the read and the first write of a put."""

    def __init__(self, store, monkeypatch):
        self.store = store
        self.when = store.now().replace(microsecond=0) - timedelta(seconds=3)
        self._monkeypatch = monkeypatch
        self.put(self.when - MOMENT)

    def put(self, when, handler="reindex", **arguments):
        return self.store.put_job("job", handler, At(when), **arguments)

    def run(self, rival, when, **arguments):
        """Return the job's schedule after both calls."""
        write = updates.write_changes

        def write_after_rival(*args):
            self._monkeypatch.setattr(updates, "write_changes", write)
            rival()
            return write(*args)

        self._monkeypatch.setattr(updates, "write_changes", write_after_rival)
        assert self.put(when, **arguments)
        return self.store.get_job("job").schedule


@pytest.fixture
def race(store, monkeypatch):
    return Race(store, monkeypatch)


def test_concurrent_puts_share_a_write_and_a_later_put_does_not(race):
    assert race.run(lambda: race.put(race.when), race.when + MOMENT) == At(race.when)
    assert race.put(race.when + MOMENT)
    assert race.store.get_job("job").next_run_time == race.when + MOMENT


@each_store("memory", others=pytest.mark.slow)
@pytest.mark.parametrize(
    "difference",
    [{"kwargs": {"page": 2}}, {"handler": "other"}, {"retention": 60}, {"max_attempts": 1}, {"paused": True}],
    ids=str,
)
def test_put_with_any_other_difference_is_written(race, difference):
    assert race.run(lambda: race.put(race.when), race.when + MOMENT, **difference) == At(race.when + MOMENT)


def test_put_for_a_more_distant_time_is_written(race):
    later = race.when + timedelta(milliseconds=1_001)
    assert race.run(lambda: race.put(race.when), later) == At(later)


@pytest.mark.parametrize("fate", ["started", "deleted"])
def test_put_is_written_if_the_other_job_no_longer_waits(race, fate):
    def rival():
        race.put(race.when)
        if fate == "deleted":
            race.store.delete_job("job")
        else:
            stored_runs.run(race.store, "job", "running")

    race.run(rival, race.when + MOMENT)
    assert race.store.get_job("job").next_run_time == race.when + MOMENT


@pytest.mark.parametrize(
    ("rival_kind", "own_kind"), [("one-off", "recurring"), ("recurring", "one-off"), ("malformed", "one-off")]
)
def test_put_is_written_unless_both_jobs_are_one_offs(scripted, rival_kind, own_kind):
    store = scripted.store
    schedules = {"one-off": At(store.now() + timedelta(minutes=1)), "recurring": Every(hours=1)}

    def rival(_):
        store.put_job("job", "reindex", schedules.get(rival_kind, Every(hours=2)))
        if rival_kind == "malformed":
            scripted.update("job", stored="{")

    store.before(UpdateJobMetadata, rival)
    assert store.put_job("job", "reindex", schedules[own_kind])
    assert store.get_job("job").schedule == schedules[own_kind]


def test_put_in_a_transaction_is_written(monkeypatch):
    race = Race(MemoryStore(), monkeypatch)
    assert race.run(lambda: race.put(race.when), race.when + MOMENT, connection=object()) == At(race.when + MOMENT)
