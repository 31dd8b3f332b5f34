"""A handler's context on a real worker thread: deadlines, waits, progress and transactions."""

import contextlib

import pytest

from leaselib import Aborted, MemoryStore, StoreError
from leaselib._model.requests import Heartbeat
from leaselib._runtime.executor import ABORT_MESSAGES, STALLED_MESSAGE
from leaselib._util.clock import SYSTEM
from tests.support.runtime import WAIT_S, BlockingStore, run_once, started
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
        heartbeat=0.05,
        settings={"checkpoint_grace_ms": 0},
    )
    assert errors[0].transient is True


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
