"""A server's request limit waits for the jobs that would lose work, for a bounded time."""

import asyncio
import pickle
import threading

import pytest

from leaselib import Scheduler
from leaselib._system.hosts.request_limit import RequestLimit
from leaselib._system.process import registry
from tests.support.waiting import until


@pytest.fixture
def start_job(monkeypatch):
    """Start a job that calls `prepare` and then waits. Return the function that ends it."""
    monkeypatch.setattr(registry, "schedulers", registry.WeakRegistry())
    started, may_end = threading.Event(), threading.Event()

    def start(prepare=lambda ctx: None, **options):
        scheduler.every(days=300, name="job", **options)(lambda ctx: (prepare(ctx), started.set(), may_end.wait()))
        scheduler.run_now("job")
        assert started.wait(20)
        return may_end.set

    with Scheduler("memory://", catch_up=0, handle_sigterm=False) as scheduler:
        yield start
        may_end.set()


def request_limit(count):
    return RequestLimit(count, registry.has_work_to_lose)


def is_reached(limit, count):
    return count >= limit


@pytest.mark.parametrize("jitter", [None, 0, 5], ids=["gunicorn", "uvicorn", "uvicorn with jitter"])
def test_limit_is_reached_once_the_job_has_ended(start_job, jitter):
    limit = request_limit(10) if jitter is None else request_limit(10 - jitter) + jitter
    end_job = start_job()
    assert not is_reached(limit, 1000)
    end_job()
    until(lambda: is_reached(limit, 10))
    assert not is_reached(limit, 9)


def test_job_that_starts_afterwards_does_not_change_the_answer(start_job):
    limit = request_limit(10)
    assert is_reached(limit, 10)
    start_job()
    assert is_reached(limit, 10)


def test_job_that_can_continue_from_a_checkpoint_is_not_waited_for(start_job):
    start_job(lambda ctx: ctx.checkpoint(1))
    assert is_reached(request_limit(10), 10)


def test_hung_job_is_not_waited_for(start_job):
    start_job(max_runtime=0.1, max_attempts=1, lease=1)
    until(lambda: is_reached(request_limit(10), 10))


def test_wait_is_bounded(start_job, monkeypatch):
    monkeypatch.setattr("leaselib._system.hosts.request_limit.MAX_RECYCLING_DELAY_MS", 50)
    limit = request_limit(10)
    start_job()
    assert not is_reached(limit, 10)
    until(lambda: is_reached(limit, 10))


@pytest.mark.slow  # The `test` group has no uvicorn.
@pytest.mark.parametrize("limit", [10, None])
def test_standalone_uvicorn_serves_until_the_job_has_ended(start_job, limit):
    uvicorn = pytest.importorskip("uvicorn")
    server = uvicorn.Server(uvicorn.Config("unused:app", limit_max_requests=limit, log_config=None))
    with server.capture_signals(), Scheduler("memory://", handle_sigterm=False):
        end_job = start_job()
        server.server_state.total_requests = 10
        assert not asyncio.run(server.on_tick(1))
        end_job()
        until(lambda: not registry.has_work_to_lose())
        assert asyncio.run(server.on_tick(1)) == (limit is not None)


@pytest.mark.slow  # The `test` group has no uvicorn.
def test_start_while_uvicorn_loads_the_application_postpones_the_limit_before_there_is_a_server(start_job):
    def create_app():
        with Scheduler("memory://", handle_sigterm=False):
            return print

    uvicorn = pytest.importorskip("uvicorn")
    config = uvicorn.Config(create_app, factory=True, limit_max_requests=10, log_config=None, ws="none")
    config.load()
    server = uvicorn.Server(config)
    end_job = start_job()
    server.server_state.total_requests = 10
    assert not asyncio.run(server.on_tick(1))
    end_job()
    until(lambda: asyncio.run(server.on_tick(1)))


def test_spawned_worker_receives_a_plain_number():
    limit = pickle.loads(pickle.dumps(request_limit(10)))
    assert (type(limit), limit) == (int, 10)
