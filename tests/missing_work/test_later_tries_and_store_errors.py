"""The next try of `ctx.retry_later()` outlasts an error of the whole store, but not a refusal of only its own write."""

from datetime import timedelta
from itertools import pairwise

import pytest

from leaselib import StoreError
from leaselib._leases.requests import GetJobStates, UpdateJobMetadata
from leaselib._leases.store_errors import RejectionError
from tests.missing_work.reminder_site import JOB, Site, fail, is_finish, is_next_try
from tests.support.plugins.tiers import slow_except

ERRORS = {
    "unreachable": lambda: StoreError("The store is unreachable.", transient=True),
    "locked": lambda: StoreError("The database is locked.", transient=True, locked=True),
    "rejected by a proxy": lambda: RejectionError("The tenant was not found.", transient=True),
    "rejected": lambda: StoreError("The password is wrong."),
}
REQUESTS_AFTER_THE_FAILURE = {"at the write": is_next_try, "at the finish": is_finish}
MOMENTS = ("before the failure", "at the failure", *REQUESTS_AFTER_THE_FAILURE, "after the write")


@pytest.fixture
def site():
    site = Site()
    with site.simulation:
        yield site


@pytest.fixture
def failure_alerts(site):
    """The subjects of the alerts about the reminder. An error of the store can have an alert of its own."""
    subjects = []
    site.scheduler.on_problem(lambda subject, text: JOB in text and subjects.append(subject))
    return subjects


class FailingStore:
    """Answers every request of a site with an error, for `duration_s` from the call of `begin`."""

    def __init__(self, site, make_error, duration_s):
        self.begins_at = self.begins_after = lambda request: False
        self._simulation = site.simulation
        self._make_error = make_error
        self._duration = timedelta(seconds=duration_s)
        self._end = None
        self._execute = site.store.execute
        site.store.execute = lambda requests, timeout: [self._answer(request, timeout) for request in requests]

    @property
    def has_begun(self):
        return self._end is not None

    def begin(self):
        self._end = self._end or self._simulation.now + self._duration

    def _answer(self, request, timeout):
        if self.begins_at(request):
            self.begin()
        if self.has_begun and self._simulation.now < self._end:
            return self._make_error()
        if self.begins_after(request):
            self.begin()
        return self._execute([request], timeout)[0]


@pytest.mark.parametrize("duration_s", slow_except([1, 10, 15], 10))
@pytest.mark.parametrize("moment", MOMENTS)
@pytest.mark.parametrize("kind", ERRORS)
def test_brief_error_of_the_whole_store_costs_no_try(site, failure_alerts, kind, moment, duration_s):
    store = FailingStore(site, ERRORS[kind], duration_s)
    if moment in REQUESTS_AFTER_THE_FAILURE:
        store.begins_at = REQUESTS_AFTER_THE_FAILURE[moment]
    elif moment == "after the write":
        store.begins_after = is_next_try

    def fail_at_the_moment(ctx):
        if moment.endswith("the failure"):
            store.begin()
        if moment == "before the failure":
            ctx.sleep(0.7 * duration_s)
        fail(ctx)

    site.play(fail_at_the_moment, minutes=13)
    assert store.has_begun
    assert (site.calls, site.runs()) == ([1, 11], [("failed", 1), ("success", 1)])
    assert (site.sent, failure_alerts, site.needs_attention()) == (["tea"], [], False)


@pytest.mark.parametrize("kind", ERRORS)
def test_brief_error_of_the_whole_store_as_a_takeover_begins_costs_no_try(site, failure_alerts, kind):
    store = FailingStore(site, ERRORS[kind], duration_s=2)

    def die(ctx):
        store.begins_at = lambda request: isinstance(request, GetJobStates) and attempts == [1, 2]
        site.simulation.kill()

    attempts = []
    site.scheduler.handler("noted")(lambda ctx, text: (attempts.append(ctx.attempt), site.remind(ctx, text)))
    site.play(die, fail, minutes=2, handler="noted")
    site.simulation.start()
    site.simulation.advance(minutes=15)
    assert store.has_begun
    assert (site.runs(), site.sent, failure_alerts) == ([("failed", 2), ("success", 1)], ["tea"], [])


@pytest.mark.parametrize("kind", ERRORS)
def test_error_of_the_whole_store_beyond_the_lease_only_delays_the_next_try(site, kind):
    store = FailingStore(site, ERRORS[kind], duration_s=190)
    site.simulation.start()
    site.play(lambda ctx: (store.begin(), fail(ctx)), minutes=16, max_runtime=10)
    assert (site.calls, site.runs()) == ([1, 14], [("failed", 1), ("success", 1)])


@pytest.mark.parametrize("job", [JOB, None], ids=["error of the job", "error of the store"])
@pytest.mark.parametrize("refused_type", [UpdateJobMetadata, GetJobStates])
def test_store_that_refuses_only_the_next_try_ends_the_run_and_keeps_other_jobs_running(
    site, failure_alerts, caplog, refused_type, job
):
    ticks = []
    site.scheduler.every(5, name="healthy")(lambda: ticks.append(site.simulation.now))
    execute = site.store.execute

    def answer(request, timeout):
        is_refused = is_next_try(request) if refused_type is UpdateJobMetadata else is_read_of_the_running_job(request)
        return StoreError("No permission.", job=job) if is_refused else execute([request], timeout)[0]

    def is_read_of_the_running_job(request):
        return isinstance(request, GetJobStates) and JOB in request.jobs and site.runs() == [("running", 1)]

    def refuse_and_fail(ctx):
        site.store.execute = lambda requests, timeout: [answer(request, timeout) for request in requests]
        fail(ctx)

    site.play(refuse_and_fail, minutes=3)
    assert (site.runs(), len(failure_alerts)) == ([("failed", 1)], 1)
    assert site.store.runs(JOB)[0].error == "OSError: no mail today (the store refused the next try)"
    assert caplog.text.count("Cannot update the tries of job 'remind:1'. No permission.") == 1
    gaps = [later - earlier for earlier, later in pairwise([*ticks, site.simulation.now])]
    assert max(gaps) <= timedelta(seconds=20)
    site.store.execute = execute
    site.command("rerun", JOB, "--missing", "--yes", "--detach")
    site.simulation.advance(minutes=1)
    assert site.sent == ["tea"]


def test_last_try_gives_up_although_the_store_would_refuse_another(site, caplog):
    def refuse_and_fail(ctx):
        site.intercept(lambda request: isinstance(request, UpdateJobMetadata), lambda _: StoreError("Full.", job=JOB))
        fail(ctx)

    site.play(fail, fail, refuse_and_fail, minutes=32)
    assert site.store.runs(JOB)[0].error == "OSError: no mail today (gave up after try 3)"
    assert "Cannot update the tries" not in caplog.text


def test_rejection_that_follows_a_brief_outage_costs_no_try(site):
    outage = FailingStore(site, ERRORS["unreachable"], duration_s=0.01)
    rejection = FailingStore(site, ERRORS["rejected"], duration_s=10)
    rejection.begins_at = is_next_try
    site.play(lambda ctx: (outage.begin(), fail(ctx)), minutes=13)
    assert (site.calls, site.runs()) == ([1, 11], [("failed", 1), ("success", 1)])


def test_malformed_job_ends_its_tries_even_while_the_whole_store_rejects_requests(site):
    store = FailingStore(site, ERRORS["rejected"], duration_s=10)
    execute = site.store.execute
    read_errors = iter([ERRORS["rejected"](), StoreError("The record is malformed.", job=JOB)])

    def answer(request, timeout):
        is_affected = store.has_begun and isinstance(request, GetJobStates)
        return (is_affected and next(read_errors, None)) or execute([request], timeout)[0]

    site.store.execute = lambda requests, timeout: [answer(request, timeout) for request in requests]
    site.play(lambda ctx: (store.begin(), fail(ctx)), minutes=3)
    assert site.store.runs(JOB)[0].error == "OSError: no mail today (the store refused the next try)"
