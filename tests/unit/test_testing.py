"""What leaselib.testing promises to the tests of other programs. Nothing here sleeps, and no thread is made."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from contextlib import contextmanager
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest

import leaselib
from leaselib import Aborted, ConfigurationError, RunContext, Scheduler
from leaselib.testing import FakeContext, Simulation

pytest_plugins = ["leaselib.testing.fixtures"]

Simulate = Callable[..., Simulation]
NEW_YEAR = datetime(2026, 1, 1, tzinfo=timezone.utc)


@pytest.fixture
def scheduler() -> Scheduler:
    """One whose own store can't be reached: no simulation asks it for anything."""
    return Scheduler("redis://127.0.0.1:1/0", max_workers=4)


@pytest.fixture(autouse=True)
def no_threads() -> Any:
    """All is done in the test's own."""
    before = threading.active_count()
    yield
    assert threading.active_count() == before


def told(simulation: Simulation) -> list[tuple[str, int | None, str | None]]:
    """Name, attempt and reason of each event."""
    return [(event.name, event.attempt, event.reason) for event in simulation.events]


def minutes(simulation: Simulation) -> float:
    """How many have passed."""
    return (simulation.now - NEW_YEAR) / timedelta(minutes=1)


def test_only_the_fixtures_need_pytest() -> None:
    files = Path(leaselib.__file__).parent.rglob("*.py")
    assert [path.name for path in files if "import pytest" in path.read_text("utf-8")] == ["fixtures.py"]


# ---- time ------------------------------------------------------------------------------------------------------------


def test_what_is_due_runs_when_the_clock_comes_to_it_and_in_the_tests_thread(
    scheduler: Scheduler, simulate: Simulate
) -> None:
    ran: list[Any] = []
    scheduler.every(minutes=5, name="job")(lambda ctx: ran.append((ctx.slot, threading.current_thread())))
    simulation = simulate(scheduler)
    simulation.advance(minutes=4, seconds=59.999)
    assert ran == []
    simulation.advance(0.001)
    assert ran == [(NEW_YEAR + timedelta(minutes=5), threading.main_thread())]
    simulation.advance(timedelta(minutes=10))
    assert len(ran) == 3
    simulation.advance_to(datetime(2026, 1, 1, 1, tzinfo=timezone.utc))
    assert len(ran) == 12
    assert [run.status for run in simulation.store.runs("job")] == ["success"] * 12


def test_cron_jobs_follow_their_zone_through_a_change_of_clocks(scheduler: Scheduler, simulate: Simulate) -> None:
    ran: list[str] = []
    scheduler.cron("0 6 * * *", tz="Europe/Paris", name="job")(lambda ctx: ran.append(f"{ctx.slot:%d %H}"))
    simulate(scheduler, at=datetime(2026, 3, 28, tzinfo=ZoneInfo("Europe/Paris"))).advance(days=2)
    assert ran == ["28 05", "29 04"]


def test_a_sleeping_handler_moves_the_clock_and_keeps_its_run_while_others_go_on(
    scheduler: Scheduler, simulate: Simulate
) -> None:
    ran: list[tuple[str, int]] = []

    @scheduler.every(hours=1)
    def long(ctx: RunContext) -> None:
        ctx.sleep(600)
        ran.append(("long", simulation.now.minute))

    scheduler.every(minutes=4, name="short")(lambda: ran.append(("short", simulation.now.minute)))
    simulation = simulate(scheduler, instances=2)
    simulation.advance(hours=1)
    assert ran[-4:] == [("short", 0), ("short", 4), ("short", 8), ("long", 10)]
    assert simulation.now == NEW_YEAR + timedelta(hours=1, minutes=10)
    assert "lost" not in {event.name for event in simulation.events}


def test_runs_that_outlast_their_interval_end_all_the_same(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(minutes=1, name="job", overlap="allow")(lambda ctx: ctx.sleep(90))
    simulation = simulate(scheduler)
    simulation.advance(minutes=3)
    assert minutes(simulation) < 10
    assert {run.status for run in simulation.store.runs("job")} <= {"success", "running"}


def test_max_runtime_ends_a_sleep_when_it_is_over(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(minutes=5, name="job", max_runtime=30)(lambda ctx: ctx.sleep(3600))
    simulation = simulate(scheduler)
    simulation.advance(minutes=5)
    assert minutes(simulation) == 5.5
    assert told(simulation)[-1][0] == "failed"


@pytest.mark.parametrize("wait", [lambda signal: signal.wait(), lambda signal: signal.wait(20)])
def test_a_wait_for_the_signal_moves_the_clock_too(
    wait: Callable[[threading.Event], bool], scheduler: Scheduler, simulate: Simulate
) -> None:
    seen: list[bool] = []
    scheduler.every(minutes=5, name="job", max_runtime=10)(lambda ctx: seen.append(wait(ctx.signal)))
    simulation = simulate(scheduler)
    simulation.advance(minutes=5)
    assert (seen, simulation.now.second) == ([True], 10)


def test_a_wait_that_nothing_ends_is_an_error_and_no_hang(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(minutes=5, name="job")(lambda ctx: ctx.signal.wait())
    with pytest.raises(ConfigurationError, match="at_check"):
        simulate(scheduler).advance(minutes=5)


# ---- errors and events -----------------------------------------------------------------------------------------------


def test_what_a_handler_raises_comes_out_of_the_call_that_let_it_run(scheduler: Scheduler, simulate: Simulate) -> None:
    @scheduler.every(minutes=5)
    def job() -> None:
        raise ZeroDivisionError("in job")

    simulation = simulate(scheduler)
    with pytest.raises(ZeroDivisionError, match="in job") as caught:
        simulation.advance(hours=1)
    assert caught.traceback[-1].name == "job"
    assert minutes(simulation) == 5
    with pytest.raises(ZeroDivisionError):
        scheduler.run_now("job")
    assert [name for name, *_ in told(simulation)] == ["start", "failed"] * 2


def test_a_handlers_error_is_not_raised_in_another_handler_that_waits(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(hours=1, name="waits")(lambda ctx: ctx.sleep(600))
    scheduler.cron("5 * * * *", name="fails")(lambda: 1 // 0)
    simulation = simulate(scheduler, at=NEW_YEAR + timedelta(minutes=30))
    with pytest.raises(ZeroDivisionError):
        simulation.advance(minutes=30)
    assert simulation.store.runs("waits")[0].status == "success"


def test_errors_are_only_told_if_the_test_wants_that(
    scheduler: Scheduler, simulate: Simulate, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    alarms: list[str | None] = []
    scheduler.on("failed", lambda event: alarms.append(event.error))
    scheduler.every(minutes=5, name="job")(lambda: 1 // 0)
    simulate(scheduler, raise_errors=False).advance(minutes=10)
    assert len(alarms) == 2
    assert alarms[0] == "ZeroDivisionError: integer division or modulo by zero"
    assert "ZeroDivisionError" in caplog.text


def test_pytest_fail_in_a_handler_fails_the_test_in_any_case(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(minutes=5, name="job")(lambda: pytest.fail("no"))
    with pytest.raises(pytest.fail.Exception):
        simulate(scheduler, raise_errors=False).advance(minutes=5)


def test_a_listeners_assertion_is_seen(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(minutes=5, name="job")(lambda: None)

    @scheduler.on("success")
    def listener(event: Any) -> None:
        assert event.job == "another"

    with pytest.raises(AssertionError):
        simulate(scheduler).advance(minutes=5)


def test_around_is_entered(scheduler: Scheduler, simulate: Simulate) -> None:
    steps: list[str] = []

    @contextmanager
    def around() -> Any:
        steps.append("in")
        yield
        steps.append("out")

    scheduler.every(minutes=5, name="job", around=around)(lambda: steps.append("job"))
    simulate(scheduler).advance(minutes=5)
    assert steps == ["in", "job", "out"]


def test_of_several_the_first_is_the_outermost_and_each_may_ask_for_the_context(
    scheduler: Scheduler, simulate: Simulate
) -> None:
    steps: list[str] = []

    @contextmanager
    def outside(ctx: Any) -> Any:
        steps.append(f"{ctx.job} {ctx.attempt}")
        yield
        steps.append("out")

    @contextmanager
    def inside() -> Any:
        steps.append("in")
        yield

    scheduler.every(minutes=5, name="job", around=[outside, [None, inside]])(lambda: steps.append("job"))
    simulate(scheduler).advance(minutes=5)
    assert steps == ["job 1", "in", "job", "out"]


# ---- the scheduler ---------------------------------------------------------------------------------------------------


def test_meanwhile_the_scheduler_counts_as_started(scheduler: Scheduler) -> None:
    ran: list[str] = []
    scheduler.every(hours=1, name="first")(lambda: ran.append(scheduler.run_now("second")))
    scheduler.every(hours=1, name="second")(lambda: ran.append(str(len(scheduler.running))))
    store = scheduler.store
    with Simulation(scheduler, at=NEW_YEAR + timedelta(minutes=1)) as simulation:
        assert scheduler.start().health().started
        assert scheduler.run_now("first") == "won"
        assert ran == ["2", "won"]
        assert scheduler.store is simulation.store
        assert scheduler.stop()
        assert not scheduler.health().started
        scheduler.start()
        assert scheduler.runner == "instance-2"
    assert scheduler.store is store
    assert scheduler.runner is None


def test_only_the_jobs_that_are_named_run(scheduler: Scheduler, simulate: Simulate) -> None:
    for name in ("a", "b", "c"):
        scheduler.every(minutes=5, name=name)(lambda: None)
    simulation = simulate(scheduler, "a", "c")
    simulation.advance(minutes=5)
    assert simulation.store.jobs() == ["a", "c"]
    with pytest.raises(ConfigurationError, match="'b'"):
        scheduler.run_now("b")


@pytest.mark.parametrize(
    ("wrong", "says"),
    [
        (lambda scheduler: Simulation("jobs"), "your Scheduler; this is 'jobs'"),
        (lambda scheduler: Simulation(scheduler, "nix"), "no job 'nix'"),
        (lambda scheduler: FakeContext().at_check(1, None), "without calling it"),
        (lambda scheduler: FakeContext(resume=object()), "JSON value"),
        (lambda scheduler: Simulation(scheduler, at=datetime(2026, 1, 1)), "aware datetime"),
        (lambda scheduler: Simulation(scheduler).advance_to(NEW_YEAR - timedelta(days=1)), "can't go back"),
        (lambda scheduler: Simulation(scheduler, instances=2).__enter__().kill(), "instance-1, instance-2"),
    ],
)
def test_what_can_not_work_says_what_to_write(wrong: Any, says: str, scheduler: Scheduler) -> None:
    with pytest.raises(ConfigurationError, match=says):
        wrong(scheduler)


def test_a_scheduler_that_runs_is_not_simulated(scheduler: Scheduler) -> None:
    with Simulation(scheduler), pytest.raises(ConfigurationError, match="LEASELIB_DISABLED=1"):
        Simulation(scheduler).__enter__()


# ---- several instances -----------------------------------------------------------------------------------------------


def counting(ctx: RunContext) -> None:
    """Goes through the numbers from 0 to 3; a run's later attempt begins where it was."""
    for number in range(ctx.resume or 0, 4):
        ctx.check()
        DONE.append((ctx.attempt, number))
        ctx.checkpoint(number + 1, flush=number == 1)


DONE: list[tuple[int, int]] = []


@pytest.fixture(autouse=True)
def nothing_done() -> None:
    """At the beginning of each test."""
    DONE.clear()


def test_when_an_instance_dies_another_goes_on_from_the_stored_checkpoint(
    scheduler: Scheduler, simulate: Simulate
) -> None:
    """What was only remembered is lost, as in life."""
    scheduler.every(minutes=5, name="job")(counting)
    simulation = simulate(scheduler, instances=2)
    simulation.after_checkpoint(3, simulation.kill)
    simulation.advance(minutes=6)
    assert DONE == [(1, 0), (1, 1), (1, 2), (2, 2), (2, 3)]
    assert told(simulation) == [("start", 1, "scheduled"), ("start", 2, "takeover"), ("success", 2, None)]
    assert simulation.events[1].at == NEW_YEAR + timedelta(minutes=5, seconds=30), "when the lease was over"


def test_a_frozen_instance_is_told_when_it_wakes_that_another_took_over(
    scheduler: Scheduler, simulate: Simulate
) -> None:
    scheduler.every(minutes=5, name="job")(counting)
    simulation = simulate(scheduler, instances=2)
    simulation.at_check(2, lambda: simulation.freeze(60))
    simulation.advance(minutes=7)
    assert DONE == [(1, 0), (2, 0), (2, 1), (2, 2), (2, 3)]
    assert told(simulation) == [
        ("start", 1, "scheduled"), ("start", 2, "takeover"), ("success", 2, None), ("lost", 1, "unreachable"),
    ]  # fmt: skip


def test_a_stop_hands_over_with_what_was_remembered(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(minutes=5, name="job")(counting)
    simulation = simulate(scheduler, instances=2)
    simulation.at_check(3, scheduler.stop)
    simulation.advance(minutes=6)
    assert [number for _, number in DONE] == [0, 1, 2, 3]
    assert ("start", 2, "hand-over") in told(simulation)


def test_an_instance_that_starts_later_catches_up_what_was_missed(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(minutes=5, name="job")(lambda: None)
    simulation = simulate(scheduler)
    simulation.kill()
    simulation.advance(minutes=7)
    assert told(simulation) == []
    simulation.start()
    simulation.advance()
    assert told(simulation) == [("start", 1, "catch-up"), ("success", 1, None)]


def test_a_killed_instance_that_waits_says_nothing_more(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(hours=1, name="waits")(lambda ctx: ctx.sleep(600))
    scheduler.cron("5 * * * *", name="kills")(lambda: simulation.kill("instance-1"))
    simulation = simulate(scheduler, at=NEW_YEAR + timedelta(minutes=30))
    simulation.advance(minutes=60)
    assert told(simulation) == [("start", 1, "scheduled")] * 2


@pytest.mark.parametrize("fails", [False, True])
def test_ctx_finish_is_taken_for_committed_if_the_handler_returns(
    fails: bool, scheduler: Scheduler, simulate: Simulate
) -> None:
    @scheduler.every(minutes=5)
    def job(ctx: RunContext) -> None:
        ctx.confirm("connection")
        ctx.finish("connection")
        assert not fails

    simulation = simulate(scheduler, raise_errors=False)
    simulation.advance(minutes=5)
    assert told(simulation)[1][0] == ("failed" if fails else "success")
    assert simulation.store.runs("job")[0].status == ("failed" if fails else "success")


# ---- a single handler ------------------------------------------------------------------------------------------------


def test_a_fake_context_is_what_a_handler_gets_and_writes_down_what_it_does() -> None:
    ctx = FakeContext(resume=(1, 2), attempt=3, slot=datetime(2026, 7, 1, tzinfo=timezone.utc), tz="Europe/Paris")
    assert isinstance(ctx, RunContext)
    assert (ctx.resume, ctx.attempt, ctx.reason, ctx.local_slot.hour) == ([1, 2], 3, "takeover", 2)
    ctx.check()
    ctx.sleep(5)
    assert ctx.signal.wait(2.5) is False
    ctx.checkpoint({"a": (1,)})
    ctx.checkpoint(2, flush=True)
    ctx.confirm("connection")
    ctx.finish("connection")
    assert (ctx.checkpoints, ctx.finished, ctx.slept) == ([{"a": [1]}, 2], ["connection"], 7.5)
    with pytest.raises(ConfigurationError, match=r"before it"):
        ctx.checkpoint(3)


@pytest.mark.parametrize("value", [object(), "x" * 70_000])
def test_a_fake_context_refuses_what_a_real_one_refuses(value: object) -> None:
    with pytest.raises(ConfigurationError):
        FakeContext().checkpoint(value)


def test_a_fake_context_is_aborted_at_the_chosen_check() -> None:
    ctx = FakeContext()
    ctx.at_check(3, ctx.abort)
    with pytest.raises(Aborted, match="its scheduler is stopping"):
        counting(ctx)
    assert (ctx.checkpoints, ctx.abort_reason) == ([1, 2], "stopping")


def test_a_fake_context_is_aborted_after_a_checkpoint_for_a_reason() -> None:
    ctx = FakeContext()
    ctx.after_checkpoint(1, lambda: ctx.abort("refused"))
    with pytest.raises(Aborted) as caught:
        counting(ctx)
    assert (ctx.checkpoints, caught.value.reason, ctx.signal.is_set()) == ([1], "refused", True)
    with pytest.raises(ConfigurationError, match="stopping"):
        ctx.abort("bored")


def test_a_loop_on_the_signal_ends() -> None:
    ctx = FakeContext()
    ctx.at_check(3, ctx.abort)
    rounds = 0
    while not ctx.signal.wait(60):
        rounds += 1
    assert (rounds, ctx.slept) == (2, 180)


def test_a_fake_context_can_be_cancelled() -> None:
    ctx = FakeContext()
    ctx.abort("cancelled")
    with pytest.raises(Aborted, match="somebody has cancelled it"):
        ctx.check()


def test_what_a_handler_returns_stays_with_its_run(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(days=1, name="job")(lambda: {"invoices": 3})
    simulation = simulate(scheduler)
    scheduler.run_now("job")
    assert simulation.store.runs("job")[0].result == {"invoices": 3}


def test_a_new_schedule_holds_from_its_first_slot(scheduler: Scheduler, simulate: Simulate) -> None:
    scheduler.every(days=1, name="job")(lambda: None)
    simulation = simulate(scheduler, instances=2)
    scheduler.reschedule("job", leaselib.Every(minutes=1))
    simulation.advance(minutes=3)
    assert [run.slot.minute for run in simulation.store.runs("job")] == [3, 2, 1]


def test_a_simulated_scheduler_starts_again_though_real_ones_are_disabled(
    scheduler: Scheduler, simulate: Simulate, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("LEASELIB_DISABLED", "1")
    simulate(scheduler)
    scheduler.stop()
    assert scheduler.start().runner == "instance-2"
