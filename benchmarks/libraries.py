"""The setup of each library that peers.py compares. Each function is one process, with `due` jobs due every second.

Every library runs ten jobs at a time and is configured for short jobs as its documentation recommends.
"""

from __future__ import annotations

import collections
import contextlib
import functools
import logging
import os
import queue
import secrets
import sys
import threading
import time
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta, timezone
from typing import Any, NamedTuple

from baseline import BASELINES, Run

WORKERS = 10
RUNS_FILE = "LEASELIB_BENCH_RUNS"
"""The variable that names the file to which each run adds a line."""


@functools.cache
def _runs_file() -> int:
    return os.open(os.environ[RUNS_FILE], os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def record_run(job: int, slot: float | None = None) -> None:
    """Log a run. If the library does not provide the slot, assume the current second."""
    now = time.time()
    os.write(_runs_file(), b"%d %.6f %.6f\n" % (job, int(now) if slot is None else slot, now))


def leaselib(kind: str, url: str, due: int, *, cron: bool = False, jitter: float | None = 0) -> None:
    """Run leaselib with jobs that are defined in code."""
    from leaselib import Cron, Every, Scheduler

    scheduler = Scheduler(url, max_workers=WORKERS, jitter=jitter, catch_up=0)
    for number in range(due):
        schedule = Cron("* * * * * *", tz="Europe/Paris") if cron else Every(1)
        scheduler.add(functools.partial(_leaselib_run, number=number), schedule, name=f"job{number}")
    scheduler.start()


def leaselib_stored(kind: str, url: str, due: int) -> None:
    """Run leaselib with recurring stored jobs."""
    from leaselib import Every, Scheduler

    scheduler = Scheduler(url, max_workers=WORKERS, jitter=0, catch_up=0)
    scheduler.handler("run")(_leaselib_run)
    for number in range(due):
        scheduler.put_job(f"job{number}", "run", Every(1), kwargs={"number": number})
    scheduler.start()


def _leaselib_run(ctx: Any, number: int) -> None:
    record_run(number, ctx.slot.timestamp())


def slots(due: int) -> Iterator[Run]:
    """Yield each job's slot when it becomes due."""
    for second in range(int(time.time()) + 1, sys.maxsize):
        time.sleep(max(0.0, second - time.time()))
        yield from (Run(str(number), second, secrets.token_hex(16)) for number in range(due))


def pool(kind: str, url: str, due: int) -> None:
    """Run a baseline thread pool that makes one round trip per claim and per finish."""
    waiting: queue.SimpleQueue[Run] = queue.SimpleQueue()
    # A lock is faster than SQLite's busy handler.
    write_lock = threading.Lock() if kind == "sqlite" else contextlib.nullcontext()

    def work(execute: Callable[[list[Run], list[Run]], list[Run]]) -> None:
        while True:
            run = waiting.get()
            with write_lock:
                won = execute([], [run])
            if won:
                record_run(int(run.job), run.slot)
                with write_lock:
                    execute([run], [])

    for execute in [BASELINES[kind](url).execute for _ in range(WORKERS)]:
        threading.Thread(target=work, args=(execute,), daemon=True).start()
    threading.Thread(target=lambda: collections.deque(map(waiting.put, slots(due)), 0), daemon=True).start()


def batches(kind: str, url: str, due: int) -> None:
    """Run a baseline thread pool that sends all pending claims and finishes in one round trip."""
    execute = BASELINES[kind](url).execute
    won: queue.SimpleQueue[Run] = queue.SimpleQueue()
    events: queue.SimpleQueue[Run | None] = queue.SimpleQueue()  # runs that ended; None: slots are due
    waiting: collections.deque[Run] = collections.deque()

    def work() -> None:
        while True:
            run = won.get()
            record_run(int(run.job), run.slot)
            events.put(run)

    def enqueue_due_slots() -> None:
        for run in slots(due):
            waiting.append(run)
            if len(waiting) == 1:
                events.put(None)

    def send_batches() -> None:
        free = WORKERS
        while True:
            received = [events.get()]
            while not events.empty():
                received.append(events.get())
            finishes = [run for run in received if run is not None]
            free += len(finishes)
            claims = [waiting.popleft() for _ in range(min(free, len(waiting)))]
            for run in execute(finishes, claims):
                free -= 1
                won.put(run)

    for target in (*[work] * WORKERS, enqueue_due_slots, send_batches):
        threading.Thread(target=target, daemon=True).start()


def apscheduler(kind: str, url: str, due: int) -> None:
    """Run a BackgroundScheduler that never drops a late run."""
    from apscheduler.jobstores.memory import MemoryJobStore
    from apscheduler.jobstores.sqlalchemy import SQLAlchemyJobStore
    from apscheduler.schedulers.background import BackgroundScheduler
    from apscheduler.triggers.interval import IntervalTrigger

    store = MemoryJobStore() if kind == "memory" else SQLAlchemyJobStore(url)
    defaults = {"misfire_grace_time": None, "coalesce": True}
    scheduler = BackgroundScheduler(jobstores={"default": store}, job_defaults=defaults, timezone=timezone.utc)
    start = datetime.fromtimestamp(int(time.time()) + 1, timezone.utc)
    for number in range(due):
        trigger = IntervalTrigger(seconds=1, start_date=start)
        scheduler.add_job(record_run, trigger, args=[number], id=str(number), replace_existing=True)
    scheduler.start()


def huey(kind: str, url: str, due: int) -> None:
    """Run a threaded consumer that polls every second instead of every minute. A job counts as due when polled."""
    from huey import RedisHuey, SqliteHuey
    from huey.consumer import Scheduler

    app = SqliteHuey(filename=url.removeprefix("sqlite:///")) if kind == "sqlite" else RedisHuey(url=url)
    polled_at = 0.0

    def always(now: datetime) -> bool:
        nonlocal polled_at
        polled_at = time.time()
        return True

    for number in range(due):
        app.periodic_task(always, name=f"job{number}")(lambda number=number: record_run(number, polled_at))
    Scheduler.periodic_task_seconds = 1
    time.sleep(-time.time() % 1)  # so that no two polls are in the same second
    app.create_consumer(workers=WORKERS).run()


def procrastinate(kind: str, url: str, due: int) -> None:
    """Run a worker, which also schedules the periodic tasks."""
    from procrastinate import App, PsycopgConnector

    app = App(connector=PsycopgConnector(conninfo=url))
    with app.open():
        if not app.check_connection():
            app.schema_manager.apply_schema()
    for number in range(due):
        task = app.task(name=f"job{number}")(lambda timestamp, number=number: record_run(number, timestamp))
        app.periodic(cron="* * * * * *")(task)
    app.run_worker(concurrency=WORKERS)


def rq_record_run(job: int) -> None:
    """Log a run. An rq job counts as due in the second in which it was enqueued."""
    from rq import get_current_job

    record_run(job, int(get_current_job().enqueued_at.timestamp()))


def rq_cron(kind: str, url: str, due: int) -> None:
    """`rq cron`."""
    from redis import Redis
    from rq.cron import CronScheduler

    scheduler = CronScheduler(connection=Redis.from_url(url), logging_level=logging.ERROR)
    for number in range(due):
        scheduler.register(rq_record_run, "default", args=(number,), cron="* * * * * *", result_ttl=0)
    scheduler.start()


def rq_workers(kind: str, url: str, due: int) -> None:
    """`rq worker-pool` with SimpleWorker, which suits very short jobs."""
    from redis import Redis
    from rq import SimpleWorker
    from rq.worker_pool import WorkerPool

    pool = WorkerPool(["default"], Redis.from_url(url), num_workers=WORKERS, worker_class=SimpleWorker)
    pool.start(logging_level="ERROR")


def _celery(url: str, due: int) -> Any:
    from celery import Celery
    from celery.schedules import schedule

    app = Celery("bench", broker=url)
    app.conf.update(task_ignore_result=True, beat_max_loop_interval=1)
    app.task(name="record_run")(record_run)
    each_second = schedule(timedelta(seconds=1), relative=True, app=app)
    app.conf.beat_schedule = {
        str(number): {"task": "record_run", "schedule": each_second, "args": (number,)} for number in range(due)
    }
    return app


def celery_beat(kind: str, url: str, due: int) -> None:
    """`celery beat -S redbeat.RedBeatScheduler`."""
    _celery(url, due).start(["beat", "-S", "redbeat.RedBeatScheduler", "-l", "ERROR", "--pidfile", ""])


def celery_worker(kind: str, url: str, due: int) -> None:
    """`celery worker`, with threads."""
    name = f"{os.getpid()}@localhost"
    _celery(url, 0).worker_main(["worker", "-P", "threads", "-c", str(WORKERS), "-l", "ERROR", "-n", name])


class Library(NamedTuple):
    """A library in the comparison."""

    title: str
    processes: tuple[Callable[[str, str, int], None], ...]
    """The processes that make up one instance."""
    saturating_jobs: dict[str, int]
    """For each supported store, a number of jobs per second that exceeds its capacity."""
    packages: tuple[str, ...] = ()
    warm_up_s: int = 1
    """How long it takes to reach its throughput with that many jobs."""


def _leaselib(title: str, process: Callable[[str, str, int], None]) -> Library:
    # An instance first registers its jobs, and examines all of them again after ten seconds. Measure in between.
    return Library(title, (process,), {"memory": 12_000, "sqlite": 7000, "redis": 7000, "postgres": 5000}, warm_up_s=5)


BASELINE_LOAD = {"memory": 50_000, "sqlite": 20_000, "redis": 20_000, "postgres": 20_000}
LIBRARIES = {
    "leaselib": _leaselib("leaselib", leaselib),
    "leaselib-cron": _leaselib("leaselib, cron jobs", functools.partial(leaselib, cron=True)),
    "leaselib-stored": Library(
        "leaselib, stored jobs",
        (leaselib_stored,),
        {"memory": 8000, "sqlite": 4000, "redis": 4000, "postgres": 3000},
        warm_up_s=2,
    ),
    "leaselib-jitter": _leaselib("leaselib, default jitter", functools.partial(leaselib, jitter=None)),
    "pool": Library("baseline pool", (pool,), BASELINE_LOAD),
    "batches": Library("baseline pool, batches", (batches,), BASELINE_LOAD),
    "apscheduler": Library(
        "APScheduler 3", (apscheduler,), {"memory": 10_000, "sqlite": 500}, ("apscheduler<4", "sqlalchemy")
    ),
    "huey": Library("Huey", (huey,), {"sqlite": 3000, "redis": 3000}, ("huey", "redis")),
    "rq": Library("rq", (rq_workers, rq_cron), {"redis": 3000}, ("rq",)),
    "celery": Library("Celery + RedBeat", (celery_worker, celery_beat), {"redis": 1000}, ("celery", "celery-redbeat")),
    "procrastinate": Library("procrastinate", (procrastinate,), {"postgres": 1000}, ("procrastinate",)),
}


def main() -> None:
    """Run one process of a library until it is killed."""
    library, process, kind, url, due = sys.argv[1:]
    LIBRARIES[library].processes[int(process)](kind, url, int(due))
    threading.Event().wait()
