"""How a running scheduler treats handlers and listeners that raise, block or misbehave."""

import contextlib
import functools
import gc
import logging
import threading

import pytest

from leaselib import Aborted, ConfigurationError, Every, Scheduler
from tests.support.cluster import Recorder, once_in
from tests.support.plugins.deadlines import deadline
from tests.support.waiting import until

pytestmark = pytest.mark.system


def stored_run(scheduler, event):
    return scheduler.store.get(event.job, event.slot)


class CustomBaseException(BaseException):
    pass


class UnprintableError(Exception):
    def __str__(self):
        raise RuntimeError("no text")


def recurse():
    recurse()


def raising(error):
    def handler():
        raise error

    return handler


# Handlers, by the expected beginning of their stored error.
FAILING_HANDLERS = {
    "ValueError: bad value": raising(ValueError("bad value")),
    "SystemExit: 3": raising(SystemExit(3)),
    "KeyboardInterrupt": raising(KeyboardInterrupt()),
    "GeneratorExit": raising(GeneratorExit()),
    "MemoryError": raising(MemoryError()),
    "CustomBaseException: custom": raising(CustomBaseException("custom")),
    "RecursionError: maximum recursion depth exceeded": recurse,
    "UnprintableError:": raising(UnprintableError()),
    "ValueError: nul": raising(ValueError("nul \0, lone surrogate \ud800, escape \x1b[2J")),
    "ValueError: éé": raising(ValueError("é" * 100_000)),
}


def test_any_exception_fails_the_run_once_and_keeps_the_worker(make_scheduler, caplog):
    # A collection at the recursion limit would fail in the finalizers of what earlier tests have left.
    gc.collect()
    scheduler, recorder = make_scheduler(max_workers=2)
    for expected, handler in FAILING_HANDLERS.items():
        scheduler.add(handler, once_in(), name=expected)
    scheduler.add(lambda: None, Every(0.2), name="tick")
    with scheduler:
        for expected in FAILING_HANDLERS:
            event = recorder.wait("failed", job=expected)
            run = stored_run(scheduler, event)
            assert (run.status, run.attempt) == ("failed", 1)
            assert event.error.startswith(expected)
            assert run.error.startswith(expected)
            assert len(run.error.encode()) <= 4096
        ticks_so_far = len(recorder.events("success", job="tick"))
        recorder.wait("success", job="tick", count=ticks_so_far + 2)
        until(lambda: scheduler.health().attempts_running == 0, "idle workers")
        assert scheduler.health().internal_errors == 0
    assert rb"lone surrogate \ud800" in caplog.text.encode()
    for name in FAILING_HANDLERS:
        assert len(recorder.events("start", job=name)) == 1
        assert len(recorder.events("failed", job=name)) == 1


def test_lost_run_stays_lost_when_its_handler_swallows_aborted(scheduler, recorder):
    contexts = []
    unblock = threading.Event()

    def work(ctx):
        contexts.append(ctx)
        with contextlib.suppress(Aborted):
            ctx.sleep(10)
        unblock.wait(5)

    scheduler.add(work, once_in())
    with scheduler:
        (ctx,) = until(lambda: contexts, "the handler to start")
        assert scheduler.store.finish("work", ctx.slot, ctx.token, "failed", "ended elsewhere")
        lost = recorder.wait("lost")
        assert (lost.reason, lost.token) == ("refused", ctx.token)
        assert ctx.abort_reason == "refused"
        unblock.set()
        until(lambda: not scheduler.running, "the handler to return")
        with pytest.raises(Aborted):
            ctx.check()
    run = stored_run(scheduler, lost)
    assert (run.status, run.error) == ("failed", "ended elsewhere")
    assert not recorder.events("success")
    assert len(recorder.events("lost")) == 1


async def coroutine_function():
    pass


@functools.wraps(coroutine_function)
def decorated_coroutine_function():
    return coroutine_function()


class AsyncCallable:
    async def __call__(self):
        pass


def generator_function():
    yield 1


async def async_generator_function():
    yield 1


@pytest.mark.parametrize(
    "handler",
    [
        coroutine_function,
        functools.partial(coroutine_function),
        AsyncCallable(),
        generator_function,
        functools.partial(generator_function),
        async_generator_function,
    ],
)
def test_async_and_generator_handlers_are_rejected(handler):
    scheduler = Scheduler("memory://")
    with pytest.raises(ConfigurationError, match=r"(?i)register"):
        scheduler.every(60, name="job")(handler)
    assert not scheduler.jobs


@pytest.mark.parametrize(
    ("handler", "kind"),
    [
        (lambda: coroutine_function(), "coroutine"),
        (decorated_coroutine_function, "coroutine"),
        (lambda: generator_function(), "generator"),
        (lambda: async_generator_function(), "async_generator"),
    ],
)
def test_handler_that_returns_a_coroutine_or_generator_fails(scheduler, recorder, handler, kind):
    scheduler.add(handler, once_in(), name="job")
    with scheduler:
        event = recorder.wait("failed")
    assert kind in event.error
    assert "asyncio.run_coroutine_threadsafe(coroutine, loop).result()" in event.error
    assert stored_run(scheduler, event).status == "failed"
    assert not recorder.events("success")


def test_listener_exceptions_are_logged_and_affect_nothing_else(scheduler, caplog):
    errors = {"start": ValueError, "success": SystemExit, "failed": KeyboardInterrupt}

    def broken_listener(event):
        raise errors[event.name]

    for name in errors:
        scheduler.on(name, broken_listener)
    later_listener = Recorder(scheduler)
    scheduler.add(lambda: None, Every(0.2), name="good")
    scheduler.add(lambda: 1 / 0, once_in(), name="failing")
    with caplog.at_level(logging.ERROR, logger="leaselib"), scheduler:
        failed = later_listener.wait("failed", job="failing")
        later_listener.wait("success", job="good", count=2)

    assert stored_run(scheduler, failed).status == "failed"
    records = [record for record in caplog.records if "listener" in record.msg.lower()]
    assert len(records) == sum(len(later_listener.events(name)) for name in errors)
    assert all(record.exc_info for record in records)


@pytest.mark.slow
def test_blocked_listener_delays_no_heartbeat_claim_or_abort(scheduler):
    lease_s = 2.5
    listener_entered = threading.Event()
    unblock_listener = threading.Event()
    timed_out = threading.Event()
    long_run_done = threading.Event()
    ticks = threading.Semaphore(0)

    @scheduler.on("start")
    def block(event):
        listener_entered.set()
        unblock_listener.wait(20)

    def long(ctx):
        ctx.sleep(2 * lease_s)
        long_run_done.set()

    def limited(ctx):
        if ctx.signal.wait(20):
            timed_out.set()

    scheduler.add(long, once_in(), lease=lease_s)
    scheduler.add(limited, once_in(), max_runtime=0.3)
    scheduler.add(ticks.release, Every(0.2), name="tick")
    scheduler.start()
    try:
        assert listener_entered.wait(5)
        assert timed_out.wait(8)
        for _ in range(3):
            assert ticks.acquire(timeout=8)
        assert long_run_done.wait(12)
    finally:
        unblock_listener.set()
    assert scheduler.stop(5)
    (run,) = scheduler.store.runs("long")
    assert (run.status, run.attempt) == ("success", 1)


def test_events_continue_when_a_logging_handler_raises(scheduler, recorder, monkeypatch):
    class BrokenHandler(logging.Handler):
        def emit(self, record):
            raise RuntimeError("cannot log")

    monkeypatch.setattr(logging.getLogger("leaselib"), "handlers", [BrokenHandler()])
    scheduler.add(lambda: 1 / 0, Every(0.2), name="failing")
    with scheduler:
        recorder.wait("failed", count=3)


def test_around_runs_in_the_handlers_thread_and_sees_its_exception(scheduler, recorder):
    steps = []

    def record(step):
        steps.append((step, threading.get_ident()))

    @contextlib.contextmanager
    def around():
        record("enter")
        try:
            yield
        except ValueError:
            record("exception")
            raise

    def work():
        record("work")
        raise ValueError("inside")

    scheduler.start().add(work, once_in(), around=around)
    assert recorder.wait("failed").error == "ValueError: inside"
    _, worker = steps[0]
    assert steps == [("enter", worker), ("work", worker), ("exception", worker)]
    assert worker != threading.get_ident()


def test_exception_in_around_fails_the_run_without_calling_the_handler(scheduler, recorder):
    @contextlib.contextmanager
    def broken():
        raise LookupError("no context")
        yield

    called = threading.Event()
    scheduler.start().add(called.set, once_in(), name="work", around=broken)
    assert recorder.wait("failed").error == "LookupError: no context"
    assert not called.is_set()


def test_after_max_runtime_raising_fails_and_returning_succeeds(scheduler, recorder):
    abort_reasons = {}

    def returns(ctx):
        ctx.signal.wait(10)
        abort_reasons[ctx.job] = ctx.abort_reason

    def raises(ctx):
        try:
            ctx.sleep(10)
        finally:
            abort_reasons[ctx.job] = ctx.abort_reason

    scheduler.add(returns, once_in(), max_runtime=0.4)
    scheduler.add(raises, once_in(), max_runtime=0.4)
    with scheduler:
        failed = recorder.wait("failed", job="raises")
        success = recorder.wait("success", job="returns")
    assert abort_reasons == {"raises": "timeout", "returns": "timeout"}
    for event in (failed, success):
        assert stored_run(scheduler, event).status == event.name
        assert event.duration > 0.35
        with deadline():
            assert event.duration < 5
    assert "max_runtime" in failed.error
    assert len(recorder.events("start")) == 2
    assert not recorder.events("lost")


def test_valid_checkpoint_is_stored_on_flush_or_with_the_next_heartbeat(scheduler, recorder):
    def work(ctx):
        assert ctx.resume is None
        flushed = {"page": 1, "ü": [None, 1.5]}
        ctx.checkpoint(flushed, flush=True)
        assert stored_run(scheduler, ctx).checkpoint == flushed
        for invalid in ({1, 2}, float, float("nan"), "x" * 70_000, [[]] * 40_000):
            with pytest.raises(ConfigurationError, match="JSON"):
                ctx.checkpoint(invalid)
        ctx.checkpoint({"page": 2})
        until(lambda: stored_run(scheduler, ctx).checkpoint == {"page": 2}, "a heartbeat with the checkpoint")

    scheduler.start().add(work, once_in())
    recorder.wait("success")  # A failed assertion in the handler would fail the run.


def test_context_argument_is_optional_and_describes_the_attempt(scheduler, recorder):
    contexts = []
    called = threading.Event()
    scheduler.add(lambda ctx: contexts.append(ctx), once_in(0.6), name="with-context")
    scheduler.add(called.set, once_in(), name="without-context")
    with scheduler:
        event = recorder.wait("success", job="with-context")
        recorder.wait("success", job="without-context")
    assert called.is_set()
    (ctx,) = contexts
    assert (ctx.job, ctx.slot, ctx.token, ctx.runner) == (event.job, event.slot, event.token, event.runner)
    assert (ctx.attempt, ctx.reason) == (1, "scheduled")
    assert ctx.slot.utcoffset() is not None
    assert ctx.local_slot == ctx.slot
    assert isinstance(ctx.signal, threading.Event)
    assert isinstance(ctx.fence, int)
