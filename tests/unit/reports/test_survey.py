"""The jobs that a screen shows when it refreshes, as the dashboard's first page and `leaselib watch` do."""

import pytest

from leaselib import At, StoredJob
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.requests import Finish, PutEntry, UpdateJobMetadata
from leaselib._monitoring.large_values import MAX_KEPT_LENGTH
from leaselib._monitoring.listing import JobListing
from leaselib._monitoring.reports import survey
from leaselib._monitoring.reports.rolling_cache import READS_PER_REFRESH
from leaselib._monitoring.reports.survey import ROSTER_TTL_MS, Surveyor
from leaselib._operations.storage import JOBS_PER_QUERY
from leaselib._util.clock import to_ms
from leaselib.cli import run_command
from tests.support.records import stored_runs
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


def take(surveyor, records):
    listing = JobListing(records.store._bind(10), None)
    return surveyor.take(listing, listing.counts(), records.now)


@pytest.mark.parametrize("sample_limit", [1_000, 50], ids=["small store", "large store"])
def test_backlog_that_has_gone_between_two_surveys_is_not_shown(scripted, monkeypatch, sample_limit):
    monkeypatch.setattr(survey, "SAMPLE_LIMIT", sample_limit)
    names = [f"mail{number}" for number in range(3 * READS_PER_REFRESH)]
    scripted.store.put_jobs(StoredJob(name, "mail", At(START)) for name in names)
    surveyor = Surveyor()

    def waiting():
        found = take(surveyor, scripted)
        return found.count_waiting("mail", found.jobs).value

    assert waiting() == len(names)
    for name in names[5:]:  # This is what a run leaves in the record of its one-off.
        scripted.store.send_request(UpdateJobMetadata.of(name, {"due": None}))
    assert waiting() == 5


def test_only_the_handlers_that_fit_the_screen_or_have_a_problem_are_read(scripted, monkeypatch):
    monkeypatch.setattr(survey, "SAMPLE_LIMIT", 5)
    store = scripted.store
    served = ("a", "b", "healthy", "idle", "paused job", "unrunnable")
    report = InstanceInfo("worker", "2.2.0", 8, to_ms(START), group="group", handlers=served)
    store.send_request(PutEntry(EntryKind.INSTANCES, report.entry_name, report.encode()))
    store.put_jobs(StoredJob(name, name, LATER) for name in {*served, "no instance"} - {"idle"})
    store.pause("paused job")
    monkeypatch.setattr(JobFacts, "unrunnable_cause", property(lambda facts: facts.handler == "unrunnable" and "Why"))
    found = take(Surveyor(max_handlers=2), scripted)
    assert {job.name for job in found.jobs} == found.handlers == {"a", "b", "no instance", "paused job", "unrunnable"}
    assert found.unread_handlers == len({"healthy", "idle", "remind"})  # The fixture's instance has the last one.


def test_job_that_starts_during_a_survey_is_read_again_by_the_next(scripted, monkeypatch):
    monkeypatch.setattr("leaselib._monitoring.reports.rolling_cache.READS_PER_REFRESH", 0)
    scripted.put("mail", At(START))
    listing = JobListing(scripted.store._bind(10), None)
    counts = listing.counts()
    stored_runs.run(scripted.store, "mail", "running")
    surveyor = Surveyor()
    (run,) = surveyor.take(listing, counts, scripted.now).jobs[0].unfinished
    assert scripted.store.send_request(Finish("mail", to_ms(run.slot), run.token, "success"))
    assert not take(surveyor, scripted).jobs[0].unfinished
