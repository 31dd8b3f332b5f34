"""Job filters, counts and lookups, and the views of registered and stored jobs."""

import copy
from unittest import mock

import pytest

from leaselib import At, overview
from leaselib._model.metadata import EntryKind
from leaselib._model.requests import GetJobStates, ListEntries, ListJobs
from leaselib._monitoring import listing
from leaselib._monitoring.listing import JobPage, job_counts, job_page
from leaselib._util.clock import to_ms
from tests.support.instance_info import register_instance
from tests.support.job_records import HOUR, HOURLY, START, Records


@pytest.mark.parametrize("release", ["current", "older"])
def test_each_filter_finds_its_jobs(release):
    records = Records()
    jobs = ["failed", "healthy", "overdue", "paused", "running"]
    if release == "older":
        register_instance(records.store, "a", dict.fromkeys(jobs, HOURLY), records.wall_ms())
    else:
        records.start("a")
        for job in jobs:
            records.register(job)
    records.store.pause("paused")
    records.store.pause("healthy", until=START + HOUR / 2)
    records.set_time(1)
    records.run("failed", "failed")
    records.run("healthy")
    records.run("running", None, lease=1000)
    if release == "older":
        records.update("failed", failed=None, failures=None)
    records.set_time(1, 5)
    expected = {"all": jobs, **{name: [name] for name in ("failed", "overdue", "running", "paused")}}
    assert {name: job_page(records.store, name).names for name in expected} == expected
    assert job_counts(records.store) == {name: (len(names), False) for name, names in expected.items()}


def test_pages_and_searches_say_whether_more_follows(records, monkeypatch):
    for number in range(12):
        records.register(f"Job{number:02}")
    assert job_page(records.store, offset=9, limit=2) == JobPage(["Job09", "Job10"], has_more=True)
    assert job_page(records.store, offset=10, limit=2) == JobPage(["Job10", "Job11"], has_more=False)
    assert job_page(records.store, search="job1", limit=1) == JobPage(["Job10"], has_more=True)
    monkeypatch.setattr(listing, "MAX_SEARCHED_NAMES", 5)
    assert job_page(records.store, search="job1", limit=1) == JobPage([], has_more=False, truncated=True)


@pytest.mark.parametrize(("limit", "text"), [(2, "2+"), (3, "3")])
def test_count_says_when_it_is_capped(records, monkeypatch, limit, text):
    monkeypatch.setattr(listing, "COUNT_LIMIT", limit)
    monkeypatch.setattr(listing, "OVERDUE_COUNT_LIMIT", limit)
    for job in "abc":
        records.register(job)
    records.set_time(2)
    counts = job_counts(records.store)
    assert str(counts["all"]) == str(counts["overdue"]) == text


def test_reading_one_job_reads_no_other(records):
    for number in range(20):
        records.register(f"job{number}")
    store = records.store
    with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send_batch:
        assert overview(store, ["job7"])[0].has_instance
        assert store.has_job("job7")
        assert [instance.name for instance in store.instances_with_job("job7")] == ["a"]
        assert store.instances()[0].jobs["job7"] == {"schedule": HOURLY}
        assert job_counts(store)["all"].value == 20
    requests = [request for call in send_batch.call_args_list for request in call.args[0]]
    assert {request.jobs for request in requests if isinstance(request, GetJobStates)} == {("job7",)}
    assert {request.kind for request in requests if isinstance(request, ListEntries)} == {EntryKind.INSTANCES}
    assert not any(isinstance(request, ListJobs) for request in requests)


def test_own_registration_takes_precedence_over_that_of_the_group(records):
    second = records.start("b", job_count=2, handlers=("remind",))
    records.register("shared")
    records.register("added", holder=second.key)
    records.register("removed")
    records.update("removed", **{f"registered:{second.key}": [None, 0, 0]})
    records.put("stored", At(START + HOUR))
    instances = {instance.name: instance for instance in records.store.instances()}
    assert list(instances["a"].jobs) == ["removed", "shared"]
    assert copy.deepcopy(instances["b"].jobs) == {"added": {"schedule": HOURLY}, "shared": {"schedule": HOURLY}}
    assert (instances["b"].job_count, instances["b"].handlers) == (2, ("remind",))
    for job, expected in {"shared": "ab", "added": "b", "removed": "a", "stored": "b", "unknown": ""}.items():
        assert sorted(instance.name for instance in records.store.instances_with_job(job)) == list(expected)
        assert records.store.has_job(job) == bool(expected)


@pytest.mark.parametrize("difference", [{}, {"function": "forum.work"}, {"schedule": "every 2 h"}, {"lease_ms": 1}])
def test_definitions_differ_only_while_running_instances_disagree(records, difference):
    records.register("job")
    register_instance(records.store, "old", {"job": HOURLY}, records.wall_ms())
    records.start("b", group="v2")
    records.register("job", holder="v2", **difference)
    assert overview(records.store)[0].definitions_differ == bool(difference)
    records.stop("b")
    assert not overview(records.store)[0].definitions_differ


def test_success_clears_the_failed_flag_but_keeps_the_failures(records):
    records.register("job")
    for hour, status in enumerate(["failed", "failed", "success"], start=1):
        records.set_time(hour)
        records.run("job", status)
        (view,) = overview(records.store)
        assert view.failed == (status == "failed")
    assert view.failures == (START + 2 * HOUR, START + HOUR)


def test_missed_one_off_is_finished_and_failed(records):
    records.put("once", At(START + HOUR))
    records.set_time(2)
    records.update("once", due=None, failed=True, skipped=[to_ms(START + HOUR), "missed", 1])
    (view,) = overview(records.store)
    assert (view.finished, view.missed, view.failed) == (True, True, True)
    assert (view.handler_missing, view.overdue, view.next) == (False, None, None)


def test_malformed_stored_definition_affects_only_its_job(records):
    records.put("bad", At(START + HOUR))
    records.put("good", At(START + HOUR))
    records.update("bad", stored="[]")
    records.set_time(2)
    assert [bool(view.error) for view in overview(records.store)] == [True, False]
    assert list(records.scan()) == ["good 1:00:00"]
