"""A handler's context on a real worker thread: deadlines, waits, progress and transactions."""

import contextlib
import logging
import threading
from unittest import mock

import pytest

from leaselib import Aborted, MemoryStore, Scheduler, StoreError
from leaselib._engine.runtime.executor import ABORT_MESSAGES, BLOCKED_MESSAGE, COMMAND_GRACE_MS, STALLED_MESSAGE
from leaselib._leases.requests import Heartbeat
from leaselib._util.clock import SYSTEM
from leaselib.testing import FakeContext, Simulation
from tests.support.schedulers.runtime import RARELY, WAIT_S, BlockingStore, run_once, started
from tests.support.waiting import until

LONG_LEASE = {"lease": 3_000, "heartbeat": 600}
LEASE_MS = 3_000_000


def catch(error_type, function, *arguments, **keywords):
    """Return the error that the call raises, or None."""
    try:
        function(*arguments, **keywords)
    except error_type as error:
        return error
    return None


def test_check_fails_after_a_suspend_although_no_other_thread_has_run(skip_time):
    def handler(ctx):
        with app.engine.lock:
            skip_time(LEASE_MS)
            errors.append(catch(Aborted, ctx.check))

    errors = []
    with started(**LONG_LEASE) as app:
        app.run(handler)
        (error,) = until(lambda: errors)
        assert app.wait("lost").reason == error.reason == "unreachable"
    assert STALLED_MESSAGE in str(error)


def test_wait_ends_at_the_deadline_although_no_other_thread_can_run(skip_time):
    def handler(ctx):
        with app.engine.lock:
            (attempt,) = app.engine.attempts()
            skip_time(attempt.lease.deadline_ms - SYSTEM.boot_ms() - 50)
            ctx.signal.wait(2 * WAIT_S)
            reasons.append(ctx.abort_reason)

    reasons = []
    with started(**LONG_LEASE) as app:
        app.run(handler)
        assert until(lambda: reasons) == ["unreachable"]


def test_thread_that_outlives_its_handler_is_told_to_stop():
    contexts = []
    assert run_once(lambda ctx: contexts.append(ctx), **LONG_LEASE).name == "success"
    with pytest.raises(Aborted):
        contexts[0].check()


def test_sleep_lasts_at_least_as_long_as_requested():
    def handler(ctx):
        start_ms = SYSTEM.boot_ms()
        ctx.sleep(0.02)
        assert SYSTEM.boot_ms() - start_ms >= 20

    assert run_once(handler).error is None


def test_checkpoint_that_is_not_stored_in_time_raises_a_transient_error():
    errors = []
    run_once(
        lambda ctx: errors.append(catch(StoreError, ctx.checkpoint, 1, flush=True)),
        store=BlockingStore(Heartbeat),
        lease=0.4,
        on_store_loss="continue",
        settings={"checkpoint_grace_ms": 0},
    )
    assert errors[0].transient is True
    assert "The checkpoint of job 'job' is not stored yet" in str(errors[0])


def test_progress_is_kept_for_the_next_report():
    def handler(ctx):
        ctx.progress(3, 10, "rows")
        reports.extend(attempt.progress for attempt in app.engine.attempts())

    reports = []
    before_ms = SYSTEM.wall_ms()
    with started() as app:
        app.run(handler)
        (progress,) = until(lambda: reports)
    assert (progress.done, progress.total, progress.text) == (3, 10, "rows")
    assert progress.at_ms >= before_ms


class ScriptedStore(MemoryStore):
    """Answers the calls in a handler's transaction from a list. An exception in the list is raised."""

    def __init__(self, *answers):
        super().__init__()
        self.answers = list(answers)
        self.calls = []

    def confirm(self, *arguments):
        return self._answer(arguments)

    def finish_in_transaction(self, *arguments):
        return self._answer(arguments)

    def _answer(self, arguments):
        self.calls.append(arguments)
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer


@pytest.mark.parametrize("method", ["confirm", "finish"])
def test_transaction_of_an_attempt_that_has_lost_its_run_is_aborted(method):
    errors = []
    store = ScriptedStore(False)
    with started(store) as app:
        app.run(lambda ctx: errors.append(catch(Aborted, getattr(ctx, method), "connection")))
        (error,) = until(lambda: errors)
        lost = app.wait("lost")
    assert lost.reason == error.reason == "refused"
    assert ABORT_MESSAGES["refused"] in str(error)
    assert store.calls == [("connection", "job", lost.slot, lost.token)]


@pytest.mark.parametrize(
    ("answers", "methods", "may_checkpoint"),
    [
        ([StoreError("deadlock")], ["finish"], True),
        ([True, True], ["finish", "confirm"], True),
        ([True, StoreError("deadlock")], ["finish", "finish"], False),
        ([True, False, True], ["finish", "confirm"], False),
    ],
    ids=["finish fails", "finish is rolled back", "only the second finish fails", "finish stands"],
)
def test_run_continues_only_if_its_finish_cannot_have_taken_effect(answers, methods, may_checkpoint):
    def handler(ctx):
        for method in methods:
            with contextlib.suppress(StoreError):
                getattr(ctx, method)("connection")
        errors.append(catch(Exception, ctx.checkpoint, 1))

    errors = []
    store = ScriptedStore(*answers)
    with started(store) as app:
        app.run(handler)
        (error,) = until(lambda: errors)
    assert store.answers == []
    if may_checkpoint:
        assert error is None
    else:
        assert "ctx.finish has already ended this run" in str(error)


def test_cancelled_handler_fails_with_the_cancellation_and_no_traceback():
    with started(heartbeat=0.02) as app:
        app.run(lambda ctx: ctx.sleep(600))
        app.scheduler.cancel("job", actor="ana")
        event = app.wait("failed")
        (run,) = app.scheduler.store.runs("job")
    assert (event.reason, run.status, run.traceback) == ("cancelled", "failed", None)
    assert "cancelled by ana" in run.error


@contextlib.contextmanager
def running_context():
    """Yield the engine and the context of a handler that ignores aborts. No other thread can use the engine."""
    contexts, release = [], threading.Event()
    with started(**LONG_LEASE) as app:
        app.run(lambda ctx: (contexts.append(ctx), release.wait(WAIT_S)))
        try:
            (ctx,) = until(lambda: contexts)
            with app.engine.lock:
                yield app.engine, ctx
        finally:
            release.set()


def test_grace_of_a_command_depends_on_why_and_when_it_must_end():
    with running_context() as (engine, ctx):
        executor, group = ctx._handle, engine._group
        attempt = executor.attempt

        def grace_ms(reason):
            with mock.patch.object(attempt.abort, "reason", reason):
                limits = executor.command_limits()
            assert limits.stopping
            return limits.grace_ms

        assert executor.command_limits()[1:] == (None, False)
        assert (grace_ms("timeout"), grace_ms("refused")) == (COMMAND_GRACE_MS, 0)
        with mock.patch.object(attempt.lease, "lost", True):
            assert grace_ms("timeout") == 0
        with mock.patch.object(executor, "_handler_ended", True):
            assert (grace_ms(None), grace_ms("timeout")) == (0, 0)
        with mock.patch.object(group, "stop_deadline_ms", SYSTEM.boot_ms() + 600_000):
            assert (grace_ms("stopping"), grace_ms("refused")) == (None, 0)
            with mock.patch.object(attempt.abort, "grace_end_ms", SYSTEM.boot_ms() + LEASE_MS):
                assert grace_ms("timeout") == COMMAND_GRACE_MS
        with mock.patch.object(group, "stop_deadline_ms", SYSTEM.boot_ms() + 1_000):
            assert grace_ms("stopping") <= 500


def test_command_that_its_guard_has_ended_aborts_the_attempt_unless_it_is_aborted_already():
    with running_context() as (_, ctx):
        ctx._handle.expire()
        assert ctx.abort_reason == "unreachable"
    ctx = FakeContext()
    ctx.abort("cancelled")
    ctx._handle.expire()
    assert ctx.abort_reason == "cancelled"


@pytest.mark.parametrize("reason", ["stopping", "timeout"])
def test_only_a_command_that_fails_during_a_stop_makes_other_errors_than_aborted_final(reason):
    ctx = FakeContext()
    ctx.abort(reason)
    ctx._handle.note_failed_command()
    assert ctx._handle.is_final(OSError()) == (reason == "stopping")
    assert not ctx._handle.is_final(Aborted("stop", reason))


@pytest.mark.slow
@pytest.mark.parametrize("log_tail", [0, 5])
@pytest.mark.system
def test_output_of_a_command_is_kept_only_with_log_tail(log_tail):
    with started(log_tail=log_tail) as app:
        app.run(lambda ctx: ctx.run(["echo", "copied"]).returncode)
        app.wait("success")
        (run,) = app.scheduler.store.runs("job")
    assert [entry.message for entry in run.logs] == (["job: copied"] if log_tail else [])


def test_log_tail_works_without_the_last_resort_of_logging(monkeypatch):
    monkeypatch.setattr(logging, "lastResort", None)
    with started(log_tail=5) as app:
        app.run(lambda: logging.getLogger("shop").warning("Charging"))
        assert app.wait("success", "failed").error is None
        (run,) = app.scheduler.store.runs("job")
    assert [entry.message for entry in run.logs] == ["Charging"]


@pytest.mark.parametrize("log_tail", [0, 5])
@pytest.mark.parametrize(("handlers", "printed"), [([], "Declined\n"), ([logging.NullHandler()], "")])
def test_log_tail_does_not_change_what_the_application_prints(monkeypatch, caplog, capsys, log_tail, handlers, printed):
    log = logging.getLogger("shop.payments")
    caplog.set_level(logging.INFO, log.name)
    monkeypatch.setattr(log, "handlers", handlers)
    with monkeypatch.context() as patch:
        patch.setattr(logging.root, "handlers", [])
        run_once(lambda: (log.info("Charging"), log.warning("Declined")), log_tail=log_tail)
    assert capsys.readouterr().err == printed


def test_forked_child_cannot_change_the_attempt():
    with running_context() as (engine, ctx), mock.patch.object(engine._group, "_pid", 0):
        assert catch(Aborted, ctx._handle.checkpoint, "1", flush=False).reason == "refused"
        assert ctx._handle.attempt.checkpoint.text is None


@pytest.mark.parametrize("locked_job", [None, "job"])
def test_lease_that_expires_behind_a_lock_on_the_whole_store_says_so(skip_time, caplog, locked_job):
    class LockedStore(MemoryStore):
        def execute(self, requests, timeout):
            if not any(isinstance(request, Heartbeat) for request in requests):
                return super().execute(requests, timeout)
            error = StoreError("database is locked", transient=True, job=locked_job)
            error.locked = True
            rejected.append(error)
            return [error] * len(requests)

    def handler(ctx):
        until(lambda: len(rejected) > 1)
        with app.engine.lock:
            skip_time(LEASE_MS)
            errors.append(catch(Aborted, ctx.check))

    errors, rejected = [], []
    with started(LockedStore(), lease=3_000, heartbeat=0.02) as app:
        app.run(handler)
        (error,) = until(lambda: errors)
    assert (BLOCKED_MESSAGE in str(error)) == (BLOCKED_MESSAGE in caplog.text) == (locked_job is None)


@pytest.mark.parametrize(
    ("transient", "is_stopped", "raised", "seconds"),
    [(False, False, StoreError, 0), (True, False, StoreError, 30), (True, True, Aborted, 0.5)],
    ids=["permanent error", "outage longer than the lease", "abort"],
)
def test_reading_the_previous_run_gives_up(transient, is_stopped, raised, seconds):
    def handler(ctx):
        start = simulation.now
        with mock.patch.object(simulation.store, "runs", side_effect=StoreError("down", transient=transient)):
            error = catch(Exception, lambda: ctx.previous)
        seen.append((type(error), (simulation.now - start).total_seconds()))

    seen = []
    scheduler = Scheduler("memory://", lease=30)
    scheduler.add(handler, RARELY, name="job")
    with Simulation(scheduler) as simulation:
        if is_stopped:
            simulation.at_check(1, scheduler.stop)
        scheduler.run_now("job")
    assert seen == [(raised, seconds)]
