"""`run_now` of a waiting one-off starts it at once, instead of at its time."""

import threading
from datetime import timedelta

import pytest

from leaselib import At, RunRefusedError, Scheduler
from leaselib.testing import Simulation
from tests.missing_work.reminder_site import JOB, MINUTE, Site, fail
from tests.support.waiting import until
from tests.unit.scheduler.launch import FAR_AHEAD, HOUR, START, Launch

LONG_JITTER = {"jitter": "100d", "max_late": "200d"}


def add_one_off(scheduler, kind, function, when, **options):
    if kind == "code":
        scheduler.add(function, when, name="mail", **options)
    else:
        scheduler.handler("send", **options)(function)
        scheduler.put_job("mail", "send", when)


each_kind = pytest.mark.parametrize("kind", ["code", "stored"])


@each_kind
def test_one_off_starts_only_once(kind):
    scheduler, calls = Scheduler("memory://"), []
    with Simulation(scheduler, at=START) as simulation:
        add_one_off(scheduler, kind, lambda: calls.append(1), At(START + HOUR))
        simulation.advance(10)
        assert scheduler.run_now("mail") == "won"
        simulation.advance(1)
        assert calls == [1]
        simulation.kill()
        simulation.start()
        simulation.advance(hours=8)
        assert (calls, scheduler.view("mail").needs_rerun) == ([1], False)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "is_due"), [("code", False), ("stored", False), ("stored", True)])
def test_one_off_starts_without_its_jitter(store, kind, is_due):
    scheduler, is_sent = Scheduler(store, poll_interval=0.1), threading.Event()
    add_one_off(scheduler, kind, is_sent.set, FAR_AHEAD, **LONG_JITTER)
    with scheduler:
        if is_due:
            # A time before the instance's start would be caught up within 30 seconds, and so race with `run_now`.
            until(store.instances, "the instance's start")
            scheduler.put_job("mail", "send", At(store.now()))
        until(lambda: store.job_states(["mail"], 0)["mail"].facts.due_ms, "the registration")
        assert scheduler.run_now("mail") in ("won", "queued")
        until(is_sent.is_set, "the mail")
        until(lambda: scheduler.view("mail").state == "success", "its success")
        assert store.job_states(["mail"], 0)["mail"].facts.due_ms is None


@each_kind
def test_early_start_that_fails_is_missing_work(kind):
    scheduler = Scheduler("memory://")
    with Simulation(scheduler, at=START, raise_errors=False) as simulation:
        add_one_off(scheduler, kind, fail, At(START + HOUR))
        scheduler.run_now("mail")
        simulation.advance(hours=2)
        assert scheduler.view("mail").needs_rerun


@each_kind
def test_one_off_stays_due_while_all_threads_are_busy(kind):
    scheduler, calls = Scheduler("memory://", max_workers=1), []
    scheduler.handler("block")(lambda ctx: ctx.sleep(120))
    with Simulation(scheduler, at=START) as simulation:
        add_one_off(scheduler, kind, lambda: calls.append(1), At(START + HOUR))
        scheduler.enqueue("block")
        simulation.advance(5)
        with pytest.raises(RunRefusedError) as refusal:
            scheduler.store.run_now("mail", wait=0)
        simulation.advance(minutes=5)
        assert (refusal.value.outcome, calls) == ("queued", [1])
        simulation.advance(hours=2)
    assert calls == [1]


@pytest.mark.parametrize("pause", [{"name": "mail"}, {"handler": "send"}, {}], ids=["job", "handler", "all"])
def test_paused_one_off_starts_when_the_pause_ends(pause):
    scheduler, calls = Scheduler("memory://"), []
    with Simulation(scheduler, at=START) as simulation:
        add_one_off(scheduler, "stored", lambda: calls.append(simulation.now), At(START + HOUR))
        scheduler.pause(**pause, until=START + 10 * MINUTE)
        assert (scheduler.run_now("mail"), simulation.now) == ("queued", START)
        simulation.advance(hours=2)
    assert [(call - START) // MINUTE for call in calls] == [10]


@pytest.mark.parametrize("pause", [{"name": "mail"}, {"handler": "send"}, {}], ids=["job", "handler", "all"])
@pytest.mark.parametrize("limit", [{"max_late": 60}, {"catch_up": 60}], ids=["max_late", "catch_up"])
@pytest.mark.parametrize("owner", ["job", "handler"])
def test_paused_one_off_with_a_limit_keeps_its_time(pause, limit, owner):
    scheduler, slots = Scheduler("memory://"), []
    scheduler.handler("send", **(limit if owner == "handler" else {}))(lambda ctx: slots.append(ctx.slot))
    with Simulation(scheduler, at=START) as simulation:
        scheduler.put_job("mail", "send", At(START + HOUR), **(limit if owner == "job" else {}))
        simulation.advance(1)
        scheduler.pause(**pause, until=START + 10 * MINUTE)
        assert scheduler.run_now("mail") == "paused"
        simulation.advance(hours=2)
    assert slots == [START + HOUR]


def test_one_off_with_a_limit_starts_early_once_it_is_resumed_from_a_pause_of_all_jobs():
    scheduler, calls = Scheduler("memory://"), []
    with Simulation(scheduler, at=START) as simulation:
        add_one_off(scheduler, "stored", lambda: calls.append(1), At(START + HOUR), max_late=60)
        scheduler.pause()
        simulation.advance(10)
        scheduler.resume("mail")
        assert scheduler.run_now("mail") == "won"
        simulation.advance(hours=2)
    assert calls == [1]


def test_paused_one_off_in_code_starts_when_the_pause_ends():
    app = Launch()
    with Simulation(app.scheduler, at=START) as simulation:
        app.scheduler.pause("launch", until=START + 10 * MINUTE)
        assert app.scheduler.run_now("launch") == "queued"
        simulation.advance(minutes=9)
        assert app.slots == []
        simulation.advance(hours=2)
    assert app.slots == [START + timedelta(milliseconds=1)]


def test_paused_one_off_in_code_with_a_limit_keeps_its_time():
    app = Launch(catch_up="1m")
    with Simulation(app.scheduler, at=START) as simulation:
        app.scheduler.pause("launch", until=START + 10 * MINUTE)
        assert app.scheduler.run_now("launch") == "paused"
        simulation.advance(hours=2)
    assert app.slots == [START + HOUR]


def test_one_off_in_code_runs_again_once_its_code_has_a_new_time():
    app = Launch()
    with Simulation(app.scheduler, at=START) as simulation:
        assert app.scheduler.run_now("launch") == "won"
        app.define(START + 2 * HOUR)
        simulation.advance(hours=3)
    assert app.slots[1:] == [START + 2 * HOUR]


@pytest.mark.parametrize("waited", [timedelta(0), MINUTE])
def test_waiting_try_keeps_its_slot_and_its_number(waited):
    site, slots = Site(), []
    with site.simulation:
        site.play(*[lambda ctx: (slots.append(ctx.slot), fail(ctx))] * 3, minutes=1, jitter=0)
        for _ in range(2):
            site.simulation.advance(waited.total_seconds())
            assert site.scheduler.run_now(JOB) == "won"
        site.simulation.advance(hours=2)
        assert (slots, site.sent, site.needs_attention()) == ([site.start + MINUTE] * 3, [], True)
