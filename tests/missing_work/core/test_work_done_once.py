"""A repair does each missing piece of work once, whatever the kind of job, and a dismissal prevents it."""

from datetime import timedelta

import pytest

from leaselib import At, Cron, RunRefusedError, Scheduler, StoreError, overview
from leaselib._operations.dismissing import Dismissing
from leaselib._util.clock import from_ms
from leaselib.testing import Simulation
from tests.support.harness import spec
from tests.support.harness.core_scenarios import MINUTE_MS
from tests.support.harness.incidents import Incident, both_kinds, lost, queue_reruns, slot, start


def extra_run(job):
    started = job.store.run_now("job")
    job.world.advance(100)
    return started


def manual_runs(job):
    return [run for run in job.store.runs("job") if run.reason == "manual"]


def assert_is_healthy(job):
    job.assert_nothing_needs_a_rerun()
    assert (job.view.failed, job.view.failed_slots, job.view.lost, job.view.queued_reruns) == (False, (), (), 0)


# Extra runs of a recurring job


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("then", ["nothing", "hand-over", "export"])
def test_failed_extra_runs_add_no_work_to_a_failed_slot(kind, then):
    job = Incident(kind, 0, broken={0})
    extra_run(job)
    job.duration_ms = 1_000
    extra_run(job)
    if then == "hand-over":
        job.instance.stop()
        start(job.world, kind, "b")
    job.world.advance(15_000)
    if then == "export":
        job.switch_stores()
    assert job.view.failed_slots == (from_ms(slot(0)),)
    job.broken.clear()
    assert job.queue() == 1
    assert job.view.last.rerun_of == from_ms(slot(0))
    assert_is_healthy(job)


@both_kinds
def test_failed_extra_runs_alone_are_no_missing_work(kind):
    job = Incident(kind, 0)
    job.broken.add(0)
    extra_run(job)
    extra_run(job)
    job.rerun()
    job.broken.clear()
    assert (job.queue(), job.view.failed, job.view.failed_slots) == (0, True, ())
    job.world.advance(MINUTE_MS)
    assert_is_healthy(job)


def test_failed_extra_run_adds_no_work_to_a_lost_slot():
    job = Incident("code", 1)
    job.broken.add(1)
    extra_run(job)
    job.broken.clear()
    assert [job.queue(), job.queue()] == [1, 0]
    assert_is_healthy(job)


def test_closing_an_extra_run_leaves_the_latest_slot_failed():
    job = Incident("code", 1, broken={1})
    extra_run(job)
    job.rerun(0)
    assert (job.view.failed, job.view.failed_slots) == (True, (from_ms(slot(1)),))


def test_slot_of_the_former_schedule_is_no_extra_run_after_a_takeover():
    job = Incident("code", 0)
    job.broken.add(1)
    job.duration_ms = 20_000
    job.world.advance(slot(1) - 5_000 - job.world.store_ms)
    job.world.instance(spec(every=86_400), name="new")
    job.world.advance(8_000)
    job.instance.kill()
    job.world.advance(2 * MINUTE_MS)
    assert (job.view.last.attempt, job.view.failed_slots) == (2, (from_ms(slot(1)),))


# covers_missed


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("overlap", ["skip", "allow"])
def test_one_extra_run_serves_all_queued_reruns(kind, overlap):
    job = Incident(kind, 3, broken={3}, covers_missed=True, overlap=overlap)
    start(job.world, kind, "b", covers_missed=True, overlap=overlap)
    job.broken.clear()
    job.duration_ms = 5_000
    assert queue_reruns(job.world)
    job.world.advance(20_000)
    assert [run.rerun_of for run in manual_runs(job)] == [None]
    assert_is_healthy(job)


@both_kinds
def test_covered_slots_are_never_repeated_but_a_named_success_is(kind):
    job = Incident(kind, 1, broken={1, 2}, covers_missed=True)
    job.world.advance(2 * MINUTE_MS)
    assert_is_healthy(job)
    assert len(job.view.failures) == (2 if kind == "code" else 0)
    for number in range(4):
        job.rerun(number)
    assert job.reruns == [3]


@both_kinds
@pytest.mark.parametrize("is_broken", [False, True])
def test_long_repair_of_a_job_with_covers_missed_ends(kind, is_broken):
    job = Incident(kind, 3, broken={3}, covers_missed=True)
    job.broken = {3} if is_broken else set()
    job.duration_ms = 1_000
    done, failed = job.follow()
    assert (bool(done), bool(failed), bool(lost(job.world))) == (not is_broken, is_broken, is_broken)
    assert len(manual_runs(job)) == (failed or 1)


# One-offs


def one_off(ending):
    """Return a one-off that has failed or was lost. Its handler is still broken."""
    job = Incident("stored", 0)
    job.broken.add(0)
    job.instance.freeze(5_000)
    limits = {"max_late": 1, "catch_up": 0} if ending == "lost" else {}
    job.store.put_job("job", "send", At(job.store.now()), **limits)
    job.world.advance(9_000)
    assert (job.view.failed, bool(job.view.lost)) == (True, ending == "lost")
    return job


each_ending = pytest.mark.parametrize("ending", ["failed", "lost"])


@each_ending
@pytest.mark.parametrize("is_queued", [False, True])
def test_extra_run_completes_a_one_off(ending, is_queued):
    job = one_off(ending)
    job.broken.clear()
    if is_queued:
        assert queue_reruns(job.world) == 1
    extra_run(job)
    job.world.advance(6_000)
    assert len(manual_runs(job)) == 1
    assert_is_healthy(job)


@each_ending
@pytest.mark.parametrize("complete", [Incident.rerun, extra_run])
def test_failed_repetition_does_not_reopen_a_completed_one_off(ending, complete):
    job = one_off(ending)
    job.broken.clear()
    complete(job)
    job.broken.add(0)
    with pytest.raises(RunRefusedError, match="already succeeded"):
        extra_run(job)
    job.store.rerun("job", job.store.runs("job")[0].slot)
    job.world.advance(2_000)
    job.assert_nothing_needs_a_rerun()
    job.switch_stores()
    job.assert_nothing_needs_a_rerun()


@both_kinds
def test_repetition_that_fails_in_the_next_store_does_not_reopen_its_slot(kind):
    job = Incident(kind, 0)
    job.duration_ms = 600_000
    job.rerun(0)
    job.instance.kill()
    job.world.advance(31_000)
    job.duration_ms, job.broken = 10, {0}
    job.switch_stores()
    assert job.store.runs("job")[0].status == "failed"
    job.assert_nothing_needs_a_rerun()


@pytest.mark.parametrize("offset_ms", [0, -3_600_000])
def test_one_off_that_is_put_again_after_its_success_is_new_work(offset_ms):
    job = one_off("failed")
    job.broken.clear()
    job.rerun()
    job.broken.add(0)
    job.store.put_job("job", "send", At(from_ms(job.world.now_ms + offset_ms)))
    job.world.advance(4_000)
    assert job.queue() == 1


def test_one_off_is_not_rerun_beside_its_next_try():
    job = one_off("failed")
    first_try = job.view.last
    job.duration_ms = 1_000
    failed_try = extra_run(job)
    job.store.reschedule("job", "in 1h")
    job.world.advance(2_000)
    assert (job.view.failed, job.view.failed_slots, job.queue()) == (True, (), 0)
    for named in (None, first_try.slot, failed_try.slot):
        with pytest.raises(StoreError, match=r"twice.*leaselib run"):
            job.store.rerun("job", named)


# Dismissals


@both_kinds
def test_failed_slots_are_dismissed_singly_and_together(kind):
    job = Incident(kind, 1, broken={1, 2, 3})
    job.world.advance(2 * MINUTE_MS)
    job.rerun(2)
    assert job.store.dismiss("job", job.view.last.slot) == 1  # A rerun stands for its original.
    assert job.store.dismiss("job", from_ms(slot(2))) == 0
    assert job.store.dismiss("job") == 1
    assert (job.view.failed, job.view.failed_slots) == (True, (from_ms(slot(1)), from_ms(slot(3))))
    assert Dismissing(job.store._bind(1), actor="ann", reason="").dismiss_failures("job") == 2
    assert_is_healthy(job)


@pytest.mark.parametrize("named", [None, from_ms(slot(0))])
def test_dismissed_lost_slot_does_not_come_back_as_a_failure(named):
    job = Incident("code", 1, broken={0})
    job.rerun(0)
    assert job.store.dismiss("job", named) == 1
    assert_is_healthy(job)


@each_ending
def test_dismissed_one_off_is_not_rerun_in_bulk(ending):
    job = one_off(ending)
    assert job.store.dismiss("job", *job.view.failed_slots) == 1
    assert queue_reruns(job.world) == 0
    assert not job.view.failed


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failures", "minutes", "listed", "warns"),
    [(3, 60, 3, True), (2, 60, 2, True), (3, 7, 2, True), (3, 2, 1, False)],
    ids=["gave up", "succeeded", "still trying", "one try"],
)
@pytest.mark.parametrize("how", ["put_job", "reschedule"])
def test_one_off_that_becomes_recurring_warns_about_its_tries(caplog, how, failures, minutes, listed, warns):
    scheduler = Scheduler("memory://")
    calls = []

    @scheduler.handler("remind")
    def remind(ctx):
        calls.append(ctx.slot)
        if len(calls) <= failures:
            if len(calls) < 3:
                scheduler.put_job("job", "remind", At(ctx.slot + timedelta(minutes=5)))
            raise ConnectionError

    with Simulation(scheduler, raise_errors=False) as simulation:
        scheduler.put_job("job", "remind", At(simulation.now + timedelta(minutes=1)))
        simulation.advance(minutes=minutes)
        caplog.clear()
        if how == "put_job":
            scheduler.put_job("job", "remind", Cron("0 9 * * *"))
        else:
            scheduler.reschedule("job", Cron("0 9 * * *"))
        simulation.advance(minutes=1)
        (job,) = overview(simulation.store)
    assert len(job.failed_slots) == listed
    assert ("each of its failed tries" in caplog.text) == warns


def test_failed_slots_are_listed_again_after_a_time_as_a_one_off():
    scheduler = Scheduler("memory://")
    scheduler.handler("mail")(lambda ctx: 1 / 0)
    with Simulation(scheduler, raise_errors=False) as simulation:
        scheduler.put_job("job", "mail", Cron("0 9 * * *"))
        simulation.advance(days=3)
        scheduler.put_job("job", "mail", At(simulation.now + timedelta(hours=2)))
        scheduler.put_job("job", "mail", Cron("0 9 * * *"))
        assert len(overview(simulation.store)[0].failed_slots) == 3
