"""`cancel` of a one-off that is waiting, whether it is stored or defined in code."""

from datetime import timedelta

import pytest

from leaselib import At, Every, Scheduler, UnknownJobError
from leaselib._leases.requests import Cancel
from leaselib.testing import Simulation
from tests.missing_work.reminder_site import JOB, Site, fail
from tests.support.waiting import until
from tests.unit.scheduler.launch import FAR_AHEAD, HOUR, START, Launch


def test_only_a_waiting_one_off_is_deleted(store):
    for name, schedule in {"one-off": FAR_AHEAD, "kept": FAR_AHEAD, "recurring": Every(days=1)}.items():
        store.put_job(name, "mail", schedule)
    assert store.cancel("one-off") == store.cancel("recurring") == store.cancel("kept", "2020-01-01T00:00Z") == []
    store.cancel_all()
    assert sorted(job.name for job in store.find_jobs()) == ["kept", "recurring"]
    assert [(entry.job, entry.action) for entry in store.audit_log()] == [("one-off", "delete")]
    with pytest.raises(UnknownJobError):
        store.cancel("one-off")


def test_try_is_withdrawn_if_its_run_fails_just_before_the_cancellation():
    site = Site()
    with site.simulation:
        site.play(lambda ctx: (site.simulation.kill(), ctx.sleep(10)), fail, minutes=1.2)
        site.simulation.start()
        site.intercept(
            lambda request: isinstance(request, Cancel),
            lambda execute: (site.simulation.advance(minutes=2), execute())[1],
        )
        site.store.cancel(JOB)
        site.simulation.advance(minutes=60)
    assert (len(site.calls), site.sent) == (2, [])


@pytest.mark.parametrize("restart_after_s", [1, 3600, 7200])
def test_cancelled_one_off_in_code_does_not_run_and_is_not_missed(restart_after_s):
    app = Launch()
    with Simulation(app.scheduler, at=START) as simulation:
        simulation.advance(10)
        app.scheduler.cancel("launch")
        simulation.advance(restart_after_s)
        simulation.kill()
        simulation.start()
        simulation.advance(hours=2)
        view = app.scheduler.view("launch")
    assert (app.slots, app.alerts, view.next, view.needs_rerun, view.failed) == ([], [], None, False, False)
    assert view.state == "waiting"


@pytest.mark.parametrize("new_time", [START + HOUR / 2, START + 2 * HOUR])
def test_new_time_in_code_ends_the_cancellation(new_time):
    app = Launch()
    with Simulation(app.scheduler, at=START) as simulation:
        app.scheduler.cancel("launch")
        simulation.advance(minutes=29, seconds=50)
        app.define(new_time)
        simulation.advance_to(new_time + timedelta(seconds=10))
        assert app.slots == [new_time]
        simulation.advance(hours=2)
    assert (app.slots, app.alerts) == ([new_time], [])


def test_new_time_in_code_can_be_cancelled_before_it_is_registered():
    app = Launch()
    with Simulation(app.scheduler, at=START) as simulation:
        app.scheduler.cancel("launch")
        simulation.advance(10)
        app.define(START + 2 * HOUR)
        app.scheduler.cancel("launch")
        simulation.advance(hours=3)
    assert (app.slots, app.alerts) == ([], [])


@pytest.mark.parametrize("action", ["cancel", "run_now"])
def test_new_time_in_code_is_caught_up_if_it_has_just_passed(action):
    app = Launch()
    with Simulation(app.scheduler, at=START) as simulation:
        getattr(app.scheduler, action)("launch")
        simulation.advance(10)
        simulation.kill()
        app.define(START + 2 * HOUR)
        simulation.advance(hours=2)
        simulation.start()
        simulation.advance(hours=1)
    assert (app.slots.count(START + 2 * HOUR), app.alerts) == (1, [])


def test_reset_ends_the_cancellation():
    app = Launch()
    with Simulation(app.scheduler, at=START) as simulation:
        app.scheduler.cancel("launch")
        simulation.advance(10)
        app.scheduler.reschedule("launch", None)
        simulation.advance(hours=2)
    assert app.slots == [START + HOUR]


def test_later_reschedule_outlasts_a_new_time_in_code():
    app = Launch()
    with Simulation(app.scheduler, at=START) as simulation:
        app.scheduler.cancel("launch")
        app.scheduler.reschedule("launch", At(START + 3 * HOUR))
        app.define(START + 2 * HOUR)
        simulation.advance(hours=4)
    assert app.slots == [START + 3 * HOUR]


@pytest.mark.slow
def test_one_off_in_code_can_be_cancelled_before_it_is_registered(store):
    scheduler = Scheduler(store)
    scheduler.add(print, FAR_AHEAD, name="launch")
    scheduler.cancel("launch")
    with scheduler:
        until(lambda: store.job_states(["launch"], 0)["launch"].facts.is_defined, "the registration")
        assert scheduler.view("launch").next is None
