"""The jobs that a screen shows when it refreshes, as the dashboard's first page and `leaselib watch` do."""

import pytest

from leaselib import At, StoredJob
from leaselib._monitoring.large_values import MAX_KEPT_LENGTH
from leaselib._monitoring.listing import JobListing
from leaselib._monitoring.reports import survey
from leaselib._monitoring.reports.rolling_cache import READS_PER_REFRESH
from leaselib._monitoring.reports.survey import ROSTER_TTL_MS, Surveyor
from leaselib._operations.storage import JOBS_PER_QUERY
from leaselib.cli import run_command
from tests.support.records.job_records import HOUR, START

LATER = At(START + HOUR)


def shown_jobs(surveyor, records):
    listing = JobListing(records.store._bind(10), None)
    return {job.name for job in surveyor.take(listing, listing.counts(), records.now).jobs}


def test_new_job_appears_within_seconds_although_the_number_of_jobs_is_unchanged(scripted):
    others = {f"job{number}" for number in range(READS_PER_REFRESH)}  # With fewer jobs, the list is not cached.
    for name in (*others, "old"):
        scripted.put(name, LATER)
    surveyor = Surveyor()
    assert shown_jobs(surveyor, scripted) == others | {"old"}
    scripted.store.delete_job("old")
    scripted.put("new", LATER)
    scripted.sleep(ROSTER_TTL_MS / 1000)
    assert shown_jobs(surveyor, scripted) == others | {"new"}


@pytest.mark.parametrize(("length", "is_complete"), [(MAX_KEPT_LENGTH // 2, True), (MAX_KEPT_LENGTH, False)])
def test_store_with_many_large_values_is_surveyed_like_one_with_many_jobs(scripted, monkeypatch, length, is_complete):
    monkeypatch.setattr(survey, "LARGE_VALUE_BUDGET", 10 * MAX_KEPT_LENGTH)
    names = [f"job{number:03}" for number in range(2 * JOBS_PER_QUERY)]
    scripted.store.put_jobs(StoredJob(name, "mail", LATER, {"text": "x" * length}) for name in names)
    scripted.store.pause(names[-1])
    surveyor = Surveyor()
    for _ in range(2):
        listing = JobListing(scripted.store._bind(10), None)
        found = surveyor.take(listing, listing.counts(), scripted.now)
        assert found.is_complete == (len(found.jobs) == len(names)) == is_complete
        assert [job.name for job in found.jobs if job.paused] == names[-1:]
        assert found.may_hide_problems == (listing.awaits_sweep and not is_complete)


def test_status_reads_no_page_of_jobs_beside_a_survey_that_is_over_budget(scripted, monkeypatch, capsys):
    monkeypatch.setattr(survey, "LARGE_VALUE_BUDGET", 10 * MAX_KEPT_LENGTH)
    monkeypatch.setattr("leaselib.cli._store.overview", lambda *_, **__: pytest.fail("The page was read."))
    scripted.store.put_jobs(StoredJob(f"job{n}", "mail", LATER, {"text": "x" * MAX_KEPT_LENGTH}) for n in range(150))
    assert run_command(["status"], "sqlite:///jobs.db", scripted.store) == 0
    assert "150 jobs" in capsys.readouterr().out
