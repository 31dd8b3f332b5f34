"""A program that uses every public name of version 0.1.0 as that offered it. Prints one line, and exits with 0.

No job has a slot while it runs, at whatever time that is: what it is told of are its runs by hand.
"""

import contextlib
import sqlite3
import threading
from datetime import datetime, timedelta, timezone

import leaselib
from leaselib import (
    Aborted,
    Attempt,
    ClaimAnswer,
    ConfigurationError,
    Cron,
    Event,
    Every,
    Health,
    Job,
    LeaselibError,
    MemoryStore,
    Run,
    RunContext,
    Schedule,
    Scheduler,
    SQLiteStore,
    Store,
    StoreError,
    open_store,
)

told: list[Event] = []
done = threading.Event()
held = threading.Event()
contexts: list[RunContext] = []

store = SQLiteStore("jobs.db", namespace="shop", synchronous="NORMAL")
scheduler = Scheduler(
    store, runner="web-1", max_workers=4, stop_timeout=timedelta(seconds=5), lease=30, heartbeat=5, max_attempts=2,
    overlap="skip", jitter=0, catch_up=0, max_late=60, history_size=10, max_runtime=20, on_store_loss="abort",
    around=contextlib.nullcontext,
)  # fmt: skip


@scheduler.every(minutes=10**8, name="every")
def by_interval(ctx: RunContext) -> None:
    ctx.check()
    ctx.checkpoint({"page": 1}, flush=True)
    contexts.append(ctx)
    connection = sqlite3.connect("jobs.db", isolation_level=None)
    connection.execute("BEGIN IMMEDIATE")
    ctx.confirm(connection)
    ctx.finish(connection)
    connection.execute("COMMIT")
    connection.close()


@scheduler.cron("0 6 29 feb *", tz="Europe/Paris", name="cron", catch_up=3600)
def by_cron() -> None:
    raise ValueError("no")


def waits(ctx: RunContext) -> None:
    held.set()
    try:
        ctx.sleep(30)
    except Aborted as stopped:
        assert (stopped.reason, ctx.abort_reason, ctx.signal.is_set()) == ("stopping", "stopping", True)  # noqa: PT017
        raise


@scheduler.on("success")
def listen(event: Event) -> None:
    told.append(event)
    done.set()


def broken(event: Event) -> None:
    told.append(event)


scheduler.on("failed", broken)
scheduler.add(waits, Every(timedelta(days=10**5)), name="waits")
scheduler.add(waits, Every(hours=10**6), name="gone")
scheduler.remove("gone")
assert isinstance(scheduler.jobs["every"], Job)
assert scheduler.jobs["every"].options["lease"] == 30
assert (scheduler.runner, scheduler.running, scheduler.store) == (None, (), store)

assert scheduler.start() is scheduler
assert scheduler.runner == "web-1"
assert scheduler.run_now("every") == "won"
assert done.wait(10)
assert (told[0].name, told[0].job, told[0].attempt, told[0].runner) == ("success", "every", 1, "web-1")
(ctx,) = contexts
assert (ctx.job, ctx.attempt, ctx.runner, ctx.reason, ctx.resume) == ("every", 1, "web-1", "manual", None)
assert ctx.slot == ctx.local_slot
assert ctx.fence > 0
assert ctx.token

assert scheduler.run_now("waits") == "won"
assert held.wait(10)
(running,) = scheduler.running
assert (running.job, running.attempt, running.reason) == ("waits", 1, "manual")
health = scheduler.health()
assert isinstance(health, Health)
assert (health.started, health.store_reachable, health.attempts_running) == (True, True, 1)
assert scheduler.stop(timeout=5)
assert not scheduler.health().started

(run,) = store.runs("every", limit=5)
assert isinstance(run, Run)
assert run.status == "success"
assert isinstance(run.attempts[0], Attempt)
assert store.get("every", run.slot) == run
assert [run.job for run in store.unfinished(["every", "waits"])] == ["waits"]
assert store.jobs() == ["every", "waits"]
assert store.purge("every") == 1
assert store.purge("waits", force=True) == 1
assert store.ping().now <= store.now()
store.close()

slot = datetime.now(timezone.utc).replace(microsecond=0)
with contextlib.closing(open_store("memory://?namespace=other")) as memory:
    assert isinstance(memory, (MemoryStore, Store))
    answer = memory.claim("job", slot, "t1", "here", lease=30, max_attempts=3, overlap="skip", reason="scheduled")
    assert isinstance(answer, ClaimAnswer)
    assert (answer.outcome, answer.run.token, answer.token) == ("won", "t1", "t1")
    assert memory.heartbeat("job", slot, "t1", 30, "[1]")
    assert memory.release("job", slot, "t1")
    assert memory.claim("job", slot, "t2", "there", takeover_of=1).outcome == "won"
    assert memory.finish("job", slot, "t2", "failed", "ValueError: no")

noon = datetime(2026, 3, 1, 12, tzinfo=timezone.utc)
for schedule in (Every(300), Every(minutes=5), Cron("*/5 * * * *"), Cron("@hourly", tz=timezone.utc)):
    assert isinstance(schedule, Schedule)
    assert schedule.latest(noon) == noon < schedule.next(noon)
for error in (ConfigurationError, StoreError, Aborted):
    assert issubclass(error, LeaselibError)
with contextlib.suppress(ConfigurationError):
    Scheduler("nowhere://")
    raise AssertionError("no store has that name")
with Scheduler(MemoryStore()) as other:
    assert other.health().started
assert leaselib.RedisStore("redis://localhost/0", namespace="shop", wait_replicas=0).namespace == "shop"
assert leaselib.PostgresStore("postgresql://app@localhost/shop", schema="leaselib", create=False).namespace == "default"
assert leaselib.__version__ >= "0.1.0"
print("all of it works")
