"""Starting positions and observations that the core's tests share."""

from collections.abc import Callable
from typing import Any

from leaselib._engine.core import ActiveAttempt
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Instance, JobSpec, SentRequest, Work, World, spec

LEASE_MS = 30_000
ACTION_POLL_MS = 3_000
HEARTBEAT_MS = 5_000
DEADLINE_MS = LEASE_MS - HEARTBEAT_MS
END_EVENTS = ("success", "failed", "lost", "interrupted")
SLOT_MS = START_MS + 60_000
ERROR_THEN_OK = [("store_error", "unreachable"), ("store_ok", None)]
TAKEOVER_BOUND_MS = LEASE_MS + 2 * HEARTBEAT_MS
MINUTE_MS = 60_000


def running_attempt(work: Work = Work(600_000), **options: Any) -> tuple[World, Instance, ActiveAttempt]:  # noqa: B008
    """Return a world, an instance and its attempt, which was claimed at START_MS for an hourly job."""
    world = World()
    world.work = lambda instance, attempt: work
    a = world.instance(spec(**{"every": 3_600, **options}))
    world.advance(0)
    return world, a, a.attempt()


def heartbeat_times(world: World) -> list[int]:
    """Return the send times of all heartbeats, relative to START_MS."""
    return [request.sent_ms - START_MS for request in world.sent("heartbeat")]


def set_checkpoint(a: Instance, attempt: ActiveAttempt, text: str, *, flush: bool = False) -> None:
    """Simulate a call to ctx.checkpoint."""
    a.decide(lambda now_ms: attempt.set_checkpoint(text, now_ms, flush=flush))


def store_events(instance: Instance) -> list[tuple[str, str | None]]:
    """Return the store_error and store_ok events as (name, reason) pairs."""
    return instance.summary("store_error", "store_ok")


def started(instance: Instance) -> list[str]:
    """Return the job of each attempt that the instance has started, in order."""
    return [event.job for event in instance.events("start")]


def without_catch_up(name: str = "job", **options: Any) -> JobSpec:
    return spec(name, **{"catch_up": 0, **options})


def create_dead_run(world: World, slot_ms: int = START_MS) -> None:
    """Claim a slot for a runner that never sends a heartbeat."""
    assert world.store.claim("job", from_ms(slot_ms), f"dead-{slot_ms}", "dead", overlap="allow").outcome == "won"


def create_finished_run(world: World, slot_ms: int) -> None:
    """Let another runner start and finish a slot."""
    create_dead_run(world, slot_ms)
    finish_run(world, slot_ms)


def finish_run(world: World, slot_ms: int) -> None:
    """Record the success of a run in its runner's place."""
    assert world.store.finish("job", from_ms(slot_ms), world.run(slot_ms).token, "success")


def outage_over_a_slot() -> tuple[World, Instance]:
    """Return a world and an instance, a second after `SLOT_MS`, in an outage that began ten seconds before it.

    The lease of an earlier run lasts another 19 seconds. So once the store is back, the slot waits for its outcome.
    """
    world = World()
    a = world.instance(without_catch_up())
    world.advance(MINUTE_MS - 10_000)
    create_dead_run(world)
    world.cut()
    world.advance(11_000)
    return world, a


def hourly(name: str = "job") -> JobSpec:
    return spec(name, every=3_600, max_attempts=5)


def runner_and_backup(
    *, share: float | None = 0.5, work_ms: int = 600_000, seed: int = 1
) -> tuple[World, Instance, Instance]:
    """Return a world, an instance that is running an hourly job, and its backup."""
    world = World(seed)
    world.work = lambda instance, attempt: Work(work_ms)
    a = world.instance(hourly(), name="a", share=share)
    world.advance(0)
    b = world.instance(hourly(), name="b", share=share)
    world.advance(10)
    assert (len(a.coordinator.attempts), b.watched) == (1, [START_MS])
    return world, a, b


def takeover_times(world: World, who: str = "b") -> list[int]:
    """Return the send times of an instance's takeover claims."""
    return [request.sent_ms for request in world.sent("claim", who) if request.body.takeover_of is not None]


def fail_requests(
    world: World, error: StoreError, which: Callable[[SentRequest], bool], *, executed: bool = False
) -> None:
    """Fail the selected requests, but not the rest of their batch."""
    world.inject(Delivery(back_ms=100, error=error, executed=executed, affects=which))


def locked(job: str = "job") -> StoreError:
    return StoreError("lock timeout", transient=True, job=job)
