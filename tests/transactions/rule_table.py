"""The rule as one table: each call and each pair of calls, by their ending. `test_rule.py` runs it in each setup.

A change is seen by its own transaction at once, and by others only after a commit. If the store is the application's
database, it is there as soon as the rows are. Only a pause or a resume acts at once, and outlasts a rollback.
"""

import itertools
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

import pytest

from leaselib import At, ConfigurationError, Scheduler, UnknownJobError, open_store
from tests.transactions.sites import open_site

NOW = datetime.now(UTC).replace(microsecond=0)
TIMES = {label: At(NOW + timedelta(days=days)) for days, label in enumerate(["first", "put", "batch", "moved"], 1)}


class Job(NamedTuple):
    time: str
    paused: bool = False


def put(job, time):
    return Job(time, paused=bool(job and job.paused))


# Each call, and what it makes of a job. None is no job.
CALLS = {
    "put_job": (lambda on, name: on.put_job(name, "mail", TIMES["put"]), lambda job: put(job, "put")),
    "put_paused": (lambda on, name: on.put_job(name, "mail", TIMES["put"], paused=True), lambda _: Job("put", True)),
    "put_jobs": (lambda on, name: on.put_jobs([(name, "mail", TIMES["batch"])]), lambda job: put(job, "batch")),
    "delete_job": (lambda on, name: on.delete_job(name), lambda _: None),
    "cancel": (lambda on, name: on.cancel(name), lambda _: None),
    "reschedule": (lambda on, name: on.reschedule(name, TIMES["moved"]), lambda job: job._replace(time="moved")),
    "run_now": (lambda on, name: on.run_now(name), lambda job: job._replace(time="now")),
    "pause": (lambda on, name: on.pause(name), lambda job: job._replace(paused=True)),
    "resume": (lambda on, name: on.resume(name), lambda job: job._replace(paused=False)),
}
AT_ONCE = ("pause", "resume")
NEED_A_JOB = ("cancel", "reschedule", "run_now", *AT_ONCE)
SEQUENCES = [(), *((call,) for call in CALLS), *itertools.product(CALLS, repeat=2)]
if os.environ["SHOP_CALLS"] == "singles":
    SEQUENCES = [calls for calls in SEQUENCES if len(calls) < 2]

names = (f"mail:{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def site():
    with open_site() as site:
        yield site


@pytest.fixture(scope="module")
def scheduler(site):
    scheduler = Scheduler(site.store_url)
    scheduler.store.ping()
    yield scheduler
    scheduler.store.close()


@pytest.fixture(scope="module")
def seen_by_others(site, scheduler):
    with open_store(site.store_url) as store, ThreadPoolExecutor(1) as thread:
        yield lambda name: describe(thread.submit(store.get_job, name).result())


def describe(job):
    if job is None:
        return None
    return Job(next((label for label, time in TIMES.items() if time == job.schedule), "now"), job.paused)


@contextmanager
def refused_unless(is_possible):
    if is_possible:
        yield
    else:
        with pytest.raises(UnknownJobError):
            yield


@pytest.mark.parametrize("ending", ["commit", "rollback", "savepoint"])
@pytest.mark.parametrize("calls", SEQUENCES, ids=lambda calls: "-".join(calls) or "nothing")
def test_rule(site, scheduler, seen_by_others, calls, ending):
    for start in ("absent", "waiting", "paused", "enqueued"):
        name = next(names)
        stored = None if start in ("absent", "enqueued") else Job("first", start == "paused")
        if stored:
            scheduler.put_job(name, "mail", TIMES["first"], paused=stored.paused)
        own, at_commit, has_changed = stored, [], start == "enqueued"
        with site.transaction(ending, on_commit=lambda: at_commit.append(seen_by_others(name))):  # noqa: B023
            if start == "enqueued":
                name, own = scheduler.enqueue("mail", at=TIMES["first"].when), Job("first")
            for call in calls:
                make, effect = CALLS[call]
                is_possible = own is not None or call not in NEED_A_JOB
                if call == "cancel" and own is None and has_changed:
                    is_possible = True  # It waits, because another request may put the job before the commit.
                has_changed |= is_possible and call not in AT_ONCE
                with refused_unless(is_possible):
                    make(scheduler, name)
                if is_possible:
                    own = effect(own)
                    stored = effect(stored) if call in AT_ONCE and stored else stored
                assert describe(scheduler.get_job(name)) == own, start
            if not site.shares_file:  # Nobody else can write there, so a pause need not be visible yet.
                assert seen_by_others(name) == stored, start
        expected = own if ending == "commit" else stored
        assert seen_by_others(name) == expected, start
        if site.is_shared and ending == "commit":
            assert at_commit == [expected], start


STORE_CALLS = {
    "put_job": lambda store, name: store.put_job(name, "mail", TIMES["put"]),
    "put_jobs": lambda store, name: store.put_jobs([(name, "mail", TIMES["put"])]),
    "delete_job": lambda store, name: store.delete_job(name),
    "reschedule": lambda store, name: store.reschedule(name, TIMES["moved"]),
    "cancel": lambda store, name: store.cancel(name),
    "run_now": lambda store, name: store.run_now(name),
    "rerun": lambda store, name: store.rerun(name),
    "pause": lambda store, name: store.pause(name),
    "resume": lambda store, name: store.resume(name),
}


@pytest.mark.parametrize("call", STORE_CALLS)
def test_store_refuses_a_job_whose_change_waits(site, scheduler, seen_by_others, call):
    name = next(names)
    scheduler.put_job(name, "mail", TIMES["first"])
    with site.transaction("rollback"):
        scheduler.put_job(name, "mail", TIMES["batch"])
        with pytest.raises(ConfigurationError, match="after the commit"):
            STORE_CALLS[call](scheduler.store, name)
    assert seen_by_others(name) == Job("first")
