"""The jobs that a screen shows when it refreshes, as the dashboard's first page and `leaselib watch` do."""

from leaselib import At
from leaselib._monitoring.listing import JobListing
from leaselib._reports.rolling_cache import READS_PER_REFRESH
from leaselib._reports.survey import ROSTER_TTL_MS, Surveyor
from tests.support.job_records import HOUR, START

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
