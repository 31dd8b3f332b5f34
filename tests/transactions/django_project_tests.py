"""The tests of a Django project that enqueues jobs. `test_django.py` copies and runs this file."""

from contextlib import suppress

from django.db import connection, transaction
from django.test import TestCase, TransactionTestCase

from leaselib import At, Scheduler
from leaselib.integrations.django import scheduler
from leaselib.testing import Simulation

mailed = []
plain_scheduler = Scheduler("memory://")


@scheduler.handler
def welcome(user):
    assert user != "broken"
    mailed.append(user)


def sign_up(user, *, fails=False):
    with suppress(KeyError), transaction.atomic():
        scheduler.enqueue(welcome, kwargs={"user": user})
        if fails:
            raise KeyError(user)


def waiting_users():
    return sorted(job.kwargs["user"] for job in scheduler.find_jobs(handler="welcome"))


class SimulationChecks:
    def test_simulation_runs_only_the_committed_job(self):
        mailed.clear()
        with Simulation(scheduler) as simulation:
            sign_up("kept")
            sign_up("discarded", fails=True)
            simulation.advance(seconds=5)
        assert mailed == ["kept"]


class EachTestFindsOnlyItsOwnJobs(SimulationChecks, TestCase):
    @classmethod
    def setUpTestData(cls):
        sign_up("class")

    def test_view(self):
        assert waiting_users() == ["class"]
        name = scheduler.enqueue(welcome, kwargs={"user": "test"})
        assert scheduler.view(name).state == "waiting"
        sign_up("discarded", fails=True)
        assert waiting_users() == ["class", "test"]

    def test_captured_callbacks(self):
        with self.captureOnCommitCallbacks(execute=True):
            sign_up("captured")
        assert waiting_users() == ["captured", "class"]

    def test_plain_scheduler(self):
        plain_scheduler.enqueue("welcome")
        assert len(list(plain_scheduler.find_jobs())) == 1

    def test_rollback_of_a_failed_job_is_not_reported(self):
        with Simulation(scheduler, raise_errors=False) as simulation:
            # Use a block like the test's own. Any other would hold the job until its end.
            with self.assertLogs("leaselib"):
                blocks = self._enter_atomics()
                name = scheduler.enqueue(welcome, kwargs={"user": "broken"})
                simulation.advance(seconds=5)
                assert scheduler.view(name).state == "failed"
                self._rollback_atomics(blocks)
            with self.assertNoLogs("leaselib", "WARNING"):
                assert scheduler.view(name) is None

    def test_job_waits_for_the_end_of_atomic_as_in_production(self):
        mailed.clear()
        with Simulation(scheduler) as simulation:
            with transaction.atomic():
                name = scheduler.enqueue(welcome, kwargs={"user": "late"}, delay="1d")
                assert scheduler.run_now(name) == "queued"
                simulation.advance(seconds=5)
                assert mailed == []
            simulation.advance(seconds=5)
        assert mailed == ["late"]

    def test_named_jobs(self):
        assert waiting_users() == ["class"]
        for user in ("first", "edited"):
            scheduler.put_job("named", "welcome", At("2099-01-01T00:00Z"), kwargs={"user": user})
        with transaction.atomic():
            for job in list(scheduler.find_jobs(handler="welcome")):
                assert scheduler.delete_job(job.name)
            for name in ("named", "new"):
                job = {"name": name, "handler": "welcome", "schedule": At("2098-01-01T00:00Z")}
                scheduler.put_jobs([{**job, "kwargs": {"user": "discarded"}}])
            assert waiting_users() == ["discarded", "discarded"]
            transaction.set_rollback(True)
        assert waiting_users() == ["class", "edited"]
        assert scheduler.delete_job(next(scheduler.find_jobs(prefix="welcome:")).name)

    def test_pause_after_an_edit_outlasts_only_the_views_rollback(self):
        assert waiting_users() == ["class"]
        scheduler.put_job("held", "welcome", At("2098-01-01T00:00Z"), kwargs={"user": "held"})
        with transaction.atomic():
            scheduler.put_job("held", "welcome", At("2099-01-01T00:00Z"), kwargs={"user": "held"})
            scheduler.pause("held")
            transaction.set_rollback(True)
        assert scheduler.get_job("held").paused

    test_named_jobs_again = test_named_jobs
    test_view_again = test_view
    test_captured_callbacks_again = test_captured_callbacks
    test_plain_scheduler_again = test_plain_scheduler


class BesideUncommittedPuts(TestCase):
    """A put with `connection=` lasts for the whole class."""

    @classmethod
    def setUpTestData(cls):
        if scheduler.settings.database:
            scheduler.put_job("later", "other", At("2099-01-01T00:00Z"), connection=connection)

    def test_1(self):
        assert waiting_users() == []
        with self.captureOnCommitCallbacks(execute=True):
            sign_up("captured")
        assert waiting_users() == ["captured"]

    test_2 = test_3 = test_1


class RealCommits(SimulationChecks, TransactionTestCase):
    def test_job_exists_only_after_a_commit(self):
        assert waiting_users() == []
        sign_up("discarded", fails=True)
        with transaction.atomic():
            name = scheduler.enqueue(welcome, kwargs={"user": "kept"})
        assert waiting_users() == ["kept"]
        assert scheduler.delete_job(name)
