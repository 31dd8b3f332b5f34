"""What peers.py measures. Each function is one process of a side, whose jobs are due on every whole second.

leaselib comes as it is, but without jitter. `pool` and `batches` are thread pools that do the least for the same: in
the first, each claim and each end of a run is a trip to the store of its own; in the second one trip carries all that
wait. The peers are set up for short jobs of a synchronous program, as their documentation says. All run ten at once.
"""

from __future__ import annotations

import collections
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

from bare import BARE, Run

WORKERS = 10
RUNS_FILE = "LEASELIB_BENCH_RUNS"
"""The variable that names the file to which each run adds a line."""


@functools.cache
def _runs_file() -> int:
    return os.open(os.environ[RUNS_FILE], os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def note(job: int, slot: float | None = None) -> None:
    """All that a run does. A peer that doesn't tell the slot is taken to run in the second in which it is due."""
    now = time.time()
    os.write(_runs_file(), b"%d %.6f %.6f\n" % (job, int(now) if slot is None else slot, now))


# ---- ours ------------------------------------------------------------------------------------------------------------


def leaselib(kind: str, url: str, due: int) -> None:
    """See the module's text."""
    from leaselib import Scheduler

    scheduler = Scheduler(url, max_workers=WORKERS, jitter=0, catch_up=0)
    for number in range(due):
        scheduler.every(1, name=f"job{number}")(lambda ctx, number=number: note(number, ctx.slot.timestamp()))
    scheduler.start()


# ---- bare ------------------------------------------------------------------------------------------------------------


def slots(due: int) -> Iterator[Run]:
    """Every job's every slot, each at its time."""
    for second in range(int(time.time()) + 1, sys.maxsize):
        time.sleep(max(0.0, second - time.time()))
        yield from (Run(str(number), second, secrets.token_hex(16)) for number in range(due))


def pool(kind: str, url: str, due: int) -> None:
    """See the module's text."""
    waiting: queue.SimpleQueue[Run] = queue.SimpleQueue()
    turn = threading.Lock() if kind == "sqlite" else None  # its own way to wait is slower

    def work(trip: Callable[[list[Run], list[Run]], list[Run]]) -> None:
        while True:
            run = waiting.get()
            if _alone(turn, lambda run=run: trip([], [run])):
                note(int(run.job), run.slot)
                _alone(turn, lambda run=run: trip([run], []))

    for trip in [BARE[kind](url).execute for _ in range(WORKERS)]:
        threading.Thread(target=work, args=(trip,), daemon=True).start()
    threading.Thread(target=lambda: collections.deque(map(waiting.put, slots(due)), 0), daemon=True).start()


def _alone(turn: threading.Lock | None, call: Callable[[], list[Run]]) -> list[Run]:
    if turn is None:
        return call()
    with turn:
        return call()


def batches(kind: str, url: str, due: int) -> None:
    """See the module's text."""
    trip = BARE[kind](url).execute
    won: queue.SimpleQueue[Run] = queue.SimpleQueue()
    news: queue.SimpleQueue[Run | None] = queue.SimpleQueue()  # runs that ended; None: slots are due
    waiting: collections.deque[Run] = collections.deque()

    def work() -> None:
        while True:
            run = won.get()
            note(int(run.job), run.slot)
            news.put(run)

    def bring() -> None:
        for run in slots(due):
            waiting.append(run)
            if len(waiting) == 1:
                news.put(None)

    def carry() -> None:
        free = WORKERS
        while True:
            heard = [news.get()]
            while not news.empty():
                heard.append(news.get())
            ends = [run for run in heard if run is not None]
            free += len(ends)
            claims = [waiting.popleft() for _ in range(min(free, len(waiting)))]
            for run in trip(ends, claims):
                free -= 1
                won.put(run)

    for target in (*[work] * WORKERS, bring, carry):
        threading.Thread(target=target, daemon=True).start()


# ---- peers -----------------------------------------------------------------------------------------------------------


def apscheduler(kind: str, url: str, due: int) -> None:
    """In the program itself, with ten threads, its default. No run is dropped for being late."""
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
        scheduler.add_job(note, trigger, args=[number], id=str(number), replace_existing=True)
    scheduler.start()


def huey(kind: str, url: str, due: int) -> None:
    """Its consumer with threads. It looks for due jobs once a minute from its start on; here once a second.

    A job is due when it looks.
    """
    from huey import RedisHuey, SqliteHuey
    from huey.consumer import Scheduler

    app = SqliteHuey(filename=url.removeprefix("sqlite:///")) if kind == "sqlite" else RedisHuey(url=url)
    looked = 0.0

    def always(now: datetime) -> bool:
        nonlocal looked
        looked = time.time()
        return True

    for number in range(due):
        app.periodic_task(always, name=f"job{number}")(lambda number=number: note(number, looked))
    Scheduler.periodic_task_seconds = 1
    time.sleep(-time.time() % 1)  # so that no two looks are in the same second
    app.create_consumer(workers=WORKERS).run()


def procrastinate(kind: str, url: str, due: int) -> None:
    """Its worker, which also brings the periodic tasks."""
    from procrastinate import App, PsycopgConnector

    app = App(connector=PsycopgConnector(conninfo=url))
    with app.open():
        if not app.check_connection():
            app.schema_manager.apply_schema()
    for number in range(due):
        task = app.task(name=f"job{number}")(lambda timestamp, number=number: note(number, timestamp))
        app.periodic(cron="* * * * * *")(task)
    app.run_worker(concurrency=WORKERS)


def rq_note(job: int) -> None:
    """A job of rq is due in the second in which it was put into the queue."""
    from rq import get_current_job

    note(job, int(get_current_job().enqueued_at.timestamp()))


def rq_cron(kind: str, url: str, due: int) -> None:
    """`rq cron`."""
    from redis import Redis
    from rq.cron import CronScheduler

    scheduler = CronScheduler(connection=Redis.from_url(url), logging_level=logging.ERROR)
    for number in range(due):
        scheduler.register(rq_note, "default", args=(number,), cron="* * * * * *", result_ttl=0)
    scheduler.start()


def rq_workers(kind: str, url: str, due: int) -> None:
    """`rq worker-pool`, with the class of workers that it has for very short jobs."""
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
    app.task(name="note")(note)
    each_second = schedule(timedelta(seconds=1), relative=True, app=app)
    app.conf.beat_schedule = {
        str(number): {"task": "note", "schedule": each_second, "args": (number,)} for number in range(due)
    }
    return app


def celery_beat(kind: str, url: str, due: int) -> None:
    """`celery beat -S redbeat.RedBeatScheduler`."""
    _celery(url, due).start(["beat", "-S", "redbeat.RedBeatScheduler", "-l", "ERROR", "--pidfile", ""])


def celery_worker(kind: str, url: str, due: int) -> None:
    """`celery worker`, with threads."""
    name = f"{os.getpid()}@localhost"
    _celery(url, 0).worker_main(["worker", "-P", "threads", "-c", str(WORKERS), "-l", "ERROR", "-n", name])


# ---- all -------------------------------------------------------------------------------------------------------------


class Side(NamedTuple):
    """One of those that are compared."""

    title: str
    processes: tuple[Callable[[str, str, int], None], ...]
    """Of one instance."""
    full: dict[str, int]
    """Its stores, and how many jobs due each second are more than it can run there."""
    packages: tuple[str, ...] = ()


BARE_FULL = {"memory": 50_000, "sqlite": 20_000, "redis": 20_000, "postgres": 20_000}
SIDES = {
    "leaselib": Side("leaselib", (leaselib,), dict.fromkeys(BARE_FULL, 20_000)),
    "pool": Side("bare pool", (pool,), BARE_FULL),
    "batches": Side("bare pool, batches", (batches,), BARE_FULL),
    "apscheduler": Side(
        "APScheduler 3", (apscheduler,), {"memory": 10_000, "sqlite": 500}, ("apscheduler<4", "sqlalchemy")
    ),
    "huey": Side("Huey", (huey,), {"sqlite": 3000, "redis": 3000}, ("huey", "redis")),
    "rq": Side("rq", (rq_workers, rq_cron), {"redis": 3000}, ("rq",)),
    "celery": Side("Celery + RedBeat", (celery_worker, celery_beat), {"redis": 1000}, ("celery", "celery-redbeat")),
    "procrastinate": Side("procrastinate", (procrastinate,), {"postgres": 1000}, ("procrastinate",)),
}


def main() -> None:
    """Runs one process of a side until it is killed."""
    side, process, kind, url, due = sys.argv[1:]
    SIDES[side].processes[int(process)](kind, url, int(due))
    threading.Event().wait()
