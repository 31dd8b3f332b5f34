"""A pause of all jobs stops the jobs that are created during it, and its resume ends no other pause."""

from datetime import timedelta

import pytest

from leaselib import At, ConfigurationError, Every
from leaselib._engine.core import CodeJob
from leaselib._jobs.config.options import job_options
from leaselib._jobs.pauses.entries import GLOBAL_PAUSE, PausesByHandler
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._operations.bulk import BulkActions
from leaselib._operations.selection import Selection
from leaselib._util.clock import from_ms
from tests.missing_work.store_world import store_world
from tests.support.harness import Work
from tests.support.stores.store_registry import each_store

pytestmark = each_store("memory", others=pytest.mark.slow, variants=False)


class Site:
    """One instance with the handler `send`. `calls` has the names of the jobs that have started."""

    def __init__(self, world):
        self.world = world
        self.calls = []
        world.work = self._work
        world.instance().add_handler(function=lambda ctx: None, jitter=0)
        self.wait(1)

    def _work(self, _instance, attempt):
        self.calls.append(attempt.record.job)
        return Work()

    @property
    def store(self):
        return self.world.store

    def wait(self, seconds=3):
        self.world.advance(seconds * 1000)

    def enqueue(self, *names):
        for name in names:
            self.store.put_job(name, "send", At(from_ms(self.world.store_ms)))

    def deploy(self, schedule, **options):
        instance = self.world.instance(name=f"deploy-{len(self.world.instances)}")
        job = CodeJob("report", schedule, job_options({"jitter": 0, **options}))
        instance.decide(lambda _: instance.coordinator.add_job(job))

    def has_lost_slots(self):
        return any(state.facts.missing_ranges for state in self.store.job_states(self.store.jobs(), 1).values())


@pytest.fixture
def site(sut):
    with store_world(sut) as world:
        yield Site(world)


def paused_jobs(site):
    return sorted(job.name for job in site.store.find_jobs(state="paused"))


def test_new_stored_jobs_wait_for_the_resume(site):
    site.enqueue("old")
    site.store.pause()
    site.enqueue("new")
    site.wait()
    assert (site.calls, paused_jobs(site)) == ([], ["new", "old"])
    site.store.resume()
    site.wait()
    assert (sorted(site.calls), paused_jobs(site)) == (["new", "old"], [])


def test_new_job_waits_for_the_end_of_the_longer_pause(site):
    site.store.pause(until=timedelta(seconds=6))
    site.store.pause(until=timedelta(seconds=1))
    site.enqueue("new")
    site.wait(4)
    assert site.calls == []
    site.wait(4)
    assert site.calls == ["new"]


def test_resumed_job_runs_alone_until_the_next_pause(site):
    site.store.pause()
    site.enqueue("mail:1", "mail:10")
    site.wait()
    assert site.store.resume("mail:1") == ["mail:1"]
    assert site.store.resume("mail:1") == []
    site.enqueue("mail:2")
    site.wait()
    assert (site.calls, paused_jobs(site)) == (["mail:1"], ["mail:10", "mail:2"])
    site.store.pause()
    assert not PausesByHandler(site.store.list_entries(EntryKind.HANDLER_PAUSES)).exemptions


def test_resumed_prefix_runs_alone(site):
    site.store.pause()
    site.enqueue("mail:1", "bill:1")
    BulkActions(site.store._bind(10), actor="ann", reason="").resume(Selection(prefix="mail:"))
    site.wait()
    assert site.calls == ["mail:1"]


def test_resumed_recurring_job_catches_up_as_after_a_downtime(site):
    site.store.pause()
    site.store.put_job("digest", "send", Every(10))
    site.wait(22)
    site.store.resume("digest")
    site.wait(10)
    assert (site.calls, site.has_lost_slots()) == (["digest", "digest"], True)


def test_end_of_a_handlers_own_pause_releases_nothing(site):
    site.store.pause()
    site.enqueue("new")
    site.store.pause(handler="send")
    site.store.resume(handler="send")
    site.wait()
    assert site.calls == []
    assert site.store.resume(handler="send") == []
    site.wait()
    assert site.calls == []


def test_resume_by_name_ends_the_own_pause_first(site, caplog):
    site.deploy(Every(10))
    site.wait(1)
    site.store.pause("report")
    site.store.pause()
    site.calls.clear()
    assert site.store.resume("report") == ["report"]
    site.wait(22)
    assert site.calls == []
    assert "still waits for the pause of all jobs" in caplog.text
    assert site.store.resume("report") == ["report"]
    site.wait(10)
    assert (site.calls, site.has_lost_slots()) == (["report", "report"], True)


def test_short_pause_by_name_does_not_end_the_pause_of_all_jobs(site):
    site.store.pause()
    site.deploy(Every(10))
    site.wait()
    site.store.pause("report", until=timedelta(seconds=1))
    site.wait(22)
    assert site.calls == []


def test_resume_of_all_jobs_keeps_the_other_pauses_and_names_a_job(site, caplog):
    site.enqueue("named", "other")
    site.store.pause("named")
    site.store.pause(handler="send")
    site.store.pause()
    assert "other" in site.store.resume()
    assert "stay paused: 'named'." in caplog.text
    assert list(site.store.paused_handlers()) == ["send"]
    site.store.resume(handler="send")
    site.wait()
    assert site.calls == ["other"]


@pytest.mark.parametrize("resumed", [None, "report"])
@pytest.mark.parametrize("run_on_start", [False, True])
def test_job_that_a_deploy_adds_waits_for_the_resume(site, resumed, run_on_start):
    site.store.pause()
    site.deploy(Every(10), run_on_start=run_on_start)
    site.wait(22)
    assert site.calls == []
    site.store.resume(resumed)
    site.wait(10)
    assert (site.calls, site.has_lost_slots()) == (["report", "report"], True)


def test_restart_does_not_pause_a_resumed_job_again(site):
    site.store.pause()
    site.deploy(Every(10))
    site.wait()
    site.store.resume("report")
    site.deploy(Every(10))
    site.wait(10)
    assert site.calls == ["report", "report"]  # The first is a catch-up.


def test_resume_just_before_a_new_job_is_paused_does_not_leave_it_paused(site):
    store, execute = site.store, site.store.execute
    resumes = []

    def resume_before_the_write(requests, timeout):
        is_pausing = any(isinstance(one, UpdateJobMetadata) and "bulk_pause" in one.changes for one in requests)
        if is_pausing and not resumes:
            resumes.append("started")
            store.resume()
        return execute(requests, timeout)

    store.pause()
    site.wait(1)
    store.execute = resume_before_the_write
    site.deploy(Every(10))
    site.wait(12)
    assert (resumes, site.calls) == (["started"], ["report", "report"])  # The first is a catch-up.


def test_new_one_off_in_code_waits_for_the_resume(site):
    site.store.pause()
    site.deploy(At(from_ms(site.world.store_ms + 2000)))
    site.wait()
    assert site.calls == []
    site.store.resume()
    site.wait()
    assert site.calls == ["report"]


def test_global_pause_cannot_be_paused_as_a_handler(site):
    with pytest.raises(ConfigurationError, match="is not a handler"):
        site.store.pause(handler=GLOBAL_PAUSE)
