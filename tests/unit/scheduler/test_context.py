"""RunContext behaves the same in production, in a Simulation and as a FakeContext."""

import contextlib
import math
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from decimal import Decimal

import pytest
import tenacity

from leaselib import (
    Aborted,
    ConfigurationError,
    MemoryStore,
    Scheduler,
)
from leaselib.testing import FakeContext, Simulation
from tests.support.schedulers.runtime import (
    RARELY,
    run_once,
    started,
)
from tests.support.waiting import until


def run_in_production(handler, **options):
    return run_once(handler, **options).error


def run_in_simulation(handler, **options):
    scheduler = Scheduler(MemoryStore(), **options)
    scheduler.add(handler, RARELY, name="job")
    with Simulation(scheduler, raise_errors=False) as simulation:
        scheduler.run_now("job")
    return simulation.events[-1].error


def run_with_fake_context(handler):
    try:
        handler(FakeContext())
    except ConfigurationError as error:
        return f"ConfigurationError: {error}"
    return None


# Each `run` function returns the handler's error message, or None.
everywhere = pytest.mark.parametrize("run", [run_in_production, run_in_simulation, run_with_fake_context])
on_a_scheduler = pytest.mark.parametrize("run", [run_in_production, run_in_simulation])


@everywhere
@pytest.mark.parametrize("duration", [0, 0.0001, -0.5, -math.inf, Decimal("0.001"), timedelta(milliseconds=1)])
def test_waits_accept_numbers_and_timedeltas(run, duration):
    def handler(ctx):
        ctx.sleep(duration)
        assert ctx.signal.wait(duration) is False

    assert run(handler) is None


@everywhere
@pytest.mark.parametrize("duration", ["soon", math.nan, [1]])
def test_sleep_rejects_other_values(run, duration):
    assert run(lambda ctx: ctx.sleep(duration)).startswith("ConfigurationError: seconds must be")


@on_a_scheduler
@pytest.mark.parametrize("duration", [math.inf, 1e300, 10**12, None])
def test_unlimited_sleep_ends_on_abort(run, duration):
    assert "max_runtime" in run(lambda ctx: ctx.sleep(duration), max_runtime=0.01)


@everywhere
def test_handler_can_set_and_clear_its_signal_without_aborting(run):
    def handler(ctx):
        ctx.signal.set()
        assert ctx.signal.is_set()
        assert ctx.signal.wait() is True
        ctx.check()
        ctx.signal.clear()
        assert not ctx.signal.is_set()

    assert run(handler) is None


def test_setting_the_signal_wakes_all_waiters_even_if_it_is_cleared_at_once():
    def handler(ctx):
        with ThreadPoolExecutor(3) as pool:
            waits = [pool.submit(ctx.signal.wait) for _ in range(3)]
            until(lambda: len(ctx._handle._waiters) == 3)
            ctx.signal.set()
            ctx.signal.clear()
            assert all(wait.result() for wait in waits)

    assert run_in_production(handler) is None


def test_clearing_the_signal_does_not_undo_an_abort():
    ctx = FakeContext()
    ctx.abort()
    ctx.signal.clear()
    assert ctx.signal.is_set()


def test_retrying_defaults_to_three_tries_with_backoff():
    ctx = FakeContext()
    with pytest.raises(ZeroDivisionError):
        ctx.retrying()(lambda: 1 / 0)
    assert ctx.slept == 1 + 2


def test_retrying_logs_each_try_that_another_follows_and_keeps_the_applications_hook(caplog):
    ctx = FakeContext(job="upload")
    hooked = []
    with caplog.at_level("INFO", "leaselib"), pytest.raises(ZeroDivisionError):
        ctx.retrying(before_sleep=lambda state: hooked.append(state.attempt_number))(lambda: 1 / 0)
    cause = "ZeroDivisionError: division by zero"
    assert [(record.levelname, record.getMessage()) for record in caplog.records] == [
        ("INFO", f"A step in job 'upload' failed (failure 1), and is repeated in 1 s: {cause}"),
        ("INFO", f"A step in job 'upload' failed (failure 2), and is repeated in 2 s: {cause}"),
    ]
    assert hooked == [1, 2]


def test_retrying_does_not_log_a_rejected_result(caplog):
    results = iter(["secret", None])
    with caplog.at_level("INFO", "leaselib"):
        FakeContext().retrying(retry=tenacity.retry_if_result(bool))(lambda: next(results))
    (message,) = caplog.messages
    assert message.endswith(": its result was not accepted")


def test_retrying_accepts_a_condition_on_results():
    results = iter([None, None, "ready"])
    retrying = FakeContext().retrying(retry=tenacity.retry_if_result(lambda result: result is None))
    assert retrying(next, results) == "ready"


def test_retrying_never_retries_aborted():
    ctx = FakeContext()
    ctx.abort()
    with pytest.raises(Aborted):
        ctx.retrying(retry=tenacity.retry_always)(ctx.check)
    assert ctx.slept == 0


def test_retrying_rejects_another_sleep_function():
    with pytest.raises(ConfigurationError, match="wait="):
        FakeContext().retrying(sleep=time.sleep)


@on_a_scheduler
def test_abort_interrupts_the_retry_delay(run):
    def handler(ctx):
        ctx.retrying(wait=tenacity.wait_fixed(600))(lambda: 1 / 0)

    assert "max_runtime" in run(handler, max_runtime=0.01)


@on_a_scheduler
@pytest.mark.parametrize("times", [1, 5])
def test_swallowing_aborted_logs_one_warning_and_the_run_succeeds(run, times, caplog):
    def handler(ctx):
        for _ in range(times):
            with contextlib.suppress(Exception):
                ctx.sleep(600)
        if times > 1:
            assert "caught Aborted" in caplog.text, "a handler that never returns must be reported too"

    assert run(handler, max_runtime=0.01) is None
    assert caplog.text.count("caught Aborted (timeout)") == 1


@on_a_scheduler
def test_cleanup_after_aborted_logs_no_warning(run, caplog):
    def handler(ctx):
        try:
            ctx.sleep(600)
        finally:
            ctx.checkpoint(1, flush=True)

    assert run(handler, max_runtime=0.01).startswith("Aborted")
    assert "caught Aborted" not in caplog.text


@pytest.mark.parametrize("retry", [OSError, (KeyError, OSError), [OSError]])
@pytest.mark.parametrize(("error", "tries"), [(None, 1), (ValueError, 1), (ConnectionError, 5)])
def test_retrying_takes_plain_values(retry, error, tries):
    waited = []
    with pytest.raises(error) if error else contextlib.nullcontext():
        for attempt in FakeContext().retrying(retry=retry, stop=5, wait=2):
            with attempt:
                waited.append(attempt.retry_state.idle_for)
                if error:
                    raise error
    assert waited == [0, 2, 4, 6, 8][:tries]


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ({"retry": 3}, "use stop=5"),
        ({"retry": ConnectionError()}, "exception class"),
        ({"retry": tenacity.retry_if_exception_type}, "exception class"),
        ({"stop": 0}, "number of executions"),
        ({"stop": tenacity.stop_after_attempt}, "number of executions"),
        ({"wait": tenacity.wait_exponential}, "wait"),
        ({"tries": 5}, "stop=5"),
    ],
)
def test_retrying_explains_invalid_options(options, advice):
    with pytest.raises(ConfigurationError, match=advice):
        FakeContext().retrying(**options)


def test_retry_loop_without_a_with_block_ends_after_one_pass():
    loop = iter(FakeContext().retrying())
    next(loop)
    with pytest.raises(ConfigurationError, match="with step:"):
        next(loop)


def test_progress_keeps_a_fraction_and_needs_no_total():
    with started() as app:
        app.run(lambda ctx: ctx.progress(2.5))
        app.wait("success")
        (run,) = app.scheduler.store.runs("job")
    assert run.progress[:2] == [2.5, None]


def test_captured_output_cannot_be_redirected():
    with pytest.raises(ConfigurationError, match="capture_output cannot be combined"):
        FakeContext().run(["true"], capture_output=True, stdout=1)


def test_retrying_accepts_a_stop_strategy():
    tries = []
    with pytest.raises(ZeroDivisionError):
        FakeContext().retrying(stop=tenacity.stop_after_attempt(2))(lambda: tries.append(1) or 1 / 0)
    assert len(tries) == 2
