"""The setup of each library that the failover benchmarks compare. Each program is one process of an instance.

The programs run in their trial's folder. They read the store's URL, the instance's name and the name of the settings
from the environment, and write the work that they do to the trial's journal.
"""

import asyncio
import functools
import math
import os
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

URL, INSTANCE, SETTINGS = (os.environ.get(f"FAILOVER_{key}", "") for key in ("URL", "INSTANCE", "SETTINGS"))
ROLLING = os.environ.get("FAILOVER_FAULT") == "rolling"
FASTEST = SETTINGS == "fastest"
TUNED = SETTINGS == "tuned" or FASTEST
TICK_S = 5
STEP_S = 1
FASTEST_STOP_TIMEOUT_S = 1
STOP_TIMEOUT_S = FASTEST_STOP_TIMEOUT_S if FASTEST else 25
TUNED_DETECTION_S = 3 if FASTEST else 10
"""How long an instance may be silent before a tuned setup treats it as dead."""
TUNED_POLL_S = 0.5 if FASTEST else 2
"""The other libraries' interval for heartbeats and polls. leaselib derives a similar one from its lease."""


class Job(NamedTuple):
    steps: int
    has_checkpoints: bool
    due_s: int = 5
    """The time from the start of the trial to the job's slot."""


JOBS = {
    "short_plain": Job(20, False),
    "long_plain": Job(45, False),
    "short_checkpoints": Job(20, True),
    "long_checkpoints": Job(45, True),
}
ROLLING_JOBS = {f"rolling_{index}": Job(steps, False, 15 + 2 * index) for index, steps in enumerate((90, 45) * 4)}
ALL_JOBS = JOBS | ROLLING_JOBS
WORKERS = 10
"""Enough for one instance to run all jobs of a rolling deploy."""


def record(event: str, value: float = 0, folder: Path = Path()) -> None:
    """Append a line to the journal."""
    with (folder / "journal").open("a") as journal:
        journal.write(f"{time.time()} {INSTANCE or '-'} {event} {value}\n")


def wait_for_other_instances() -> None:
    """Hold a job back, so that all jobs meet the fault equally far in."""
    if not Path("go").exists():
        record("waiting")
    while not Path("go").exists():
        time.sleep(0.1)


def step(job: str, number: int) -> None:
    wait_for_other_instances()
    time.sleep(STEP_S)
    record(job, number)


def work(job: str, check: Callable[[], None] = lambda: None) -> None:
    """Run a job without a library's help. A file stands in for a checkpoint in the application's database."""
    steps, has_checkpoints, _ = ALL_JOBS[job]
    checkpoint, draft = Path(job), Path(f"{job}.{os.getpid()}")
    for number in range(int(checkpoint.read_text()) if checkpoint.exists() else 0, steps):
        step(job, number)
        if has_checkpoints:
            draft.write_text(str(number + 1))
            draft.replace(checkpoint)
            check()


def jobs_to_enqueue() -> list[str]:
    """Return the jobs on the trial's first start, to be enqueued as the library's scheduler would."""
    try:
        Path("enqueued").touch(exist_ok=False)
    except FileExistsError:
        return []
    return list(JOBS)


def after_trial_start(seconds: int) -> time.struct_time:
    """Return a time for a schedule. It is the same for every process of the trial."""
    path = Path("began")
    if not path.exists():
        path.touch()
    return time.gmtime(path.stat().st_mtime + seconds)


def leaselib_scheduler() -> Any:
    from leaselib import Scheduler

    def with_checkpoints(ctx: Any, job: str) -> None:
        for number in range(ctx.resume or 0, JOBS[job].steps):
            ctx.check()
            step(job, number)
            ctx.checkpoint(number + 1, flush=True)

    def plain(ctx: Any, job: str) -> None:
        if FASTEST:
            ctx.call(work, job)
        else:
            work(job)

    tuning = {"lease": TUNED_DETECTION_S, "stop_timeout": STOP_TIMEOUT_S} if TUNED else {}
    scheduler = Scheduler(URL, max_workers=WORKERS if ROLLING else None, **tuning)
    scheduler.every(TICK_S, name="tick")(lambda ctx: record("tick", ctx.slot.timestamp()))
    for name, job in (ROLLING_JOBS if ROLLING else JOBS).items():
        daily = time.strftime("%S %M %H * * *", after_trial_start(job.due_s))
        handler = with_checkpoints if job.has_checkpoints else plain
        scheduler.cron(daily, tz="UTC", name=name)(functools.partial(handler, job=name))
    record("ready")
    return scheduler


def leaselib() -> None:
    from leaselib.cli import main

    main(["worker", f"{__name__}:leaselib_scheduler"])


def restart_visibility_timeouts() -> None:
    """Keep the wait for other instances from counting as a task's running time, which would duplicate healthy tasks."""
    from redis import Redis

    with Redis.from_url(URL) as broker:
        broker.zadd("unacked_index", dict.fromkeys(broker.zrange("unacked_index", 0, -1), time.time()), xx=True)


def celery_app() -> Any:
    from celery import Celery

    app = Celery("failover", broker=URL)
    app.conf.update(redbeat_redis_url=URL, beat_schedule={"tick": {"task": "tick", "schedule": TICK_S}})
    # Without late acknowledgement, Celery never repeats an interrupted task.
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True, worker_prefetch_multiplier=1)
    if TUNED:
        app.conf.update(
            broker_transport_options={
                "visibility_timeout": 50 if FASTEST else 60,  # A healthy task that takes longer runs twice.
                "unacked_restore_interval": math.ceil(TUNED_POLL_S),
                "unacked_restore_throttle": 1,
            },
            worker_soft_shutdown_timeout=STOP_TIMEOUT_S,
            redbeat_lock_timeout=TUNED_DETECTION_S,
            beat_max_loop_interval=TUNED_POLL_S,
        )

    @app.task(name="tick", bind=True)
    def tick(task: Any) -> None:
        record("tick", task.request.sent_at)

    @app.task(name="work")
    def timed_work(job: str) -> None:
        if not Path("go").exists():
            wait_for_other_instances()
            restart_visibility_timeouts()
        work(job)

    return app


def celery_worker() -> None:
    if TUNED:
        os.environ["REMAP_SIGTERM"] = "SIGQUIT"  # SIGTERM then starts a soft shutdown, which requeues unfinished tasks.
    from celery.signals import worker_ready

    @worker_ready.connect
    def on_ready(**_: Any) -> None:
        for job in jobs_to_enqueue():
            app.send_task("work", [job])
        record("ready")

    app = celery_app()
    app.worker_main(["worker", f"--concurrency={len(JOBS) + 1}", f"--hostname={INSTANCE}@localhost", "--loglevel=INFO"])


def celery_beat() -> None:
    from celery.signals import before_task_publish

    before_task_publish.connect(lambda headers, **_: headers.update(sent_at=time.time()), weak=False)
    celery_app().start(["beat", "--scheduler=redbeat.RedBeatScheduler", "--loglevel=INFO"])


def procrastinate() -> None:
    from procrastinate import App, PsycopgConnector
    from procrastinate.exceptions import JobAborted

    app = App(connector=PsycopgConnector(conninfo=URL))
    app.periodic(cron=f"* * * * * */{TICK_S}")(app.task(name="tick")(lambda timestamp: record("tick", timestamp)))

    @app.task(name="work", pass_context=True, retry=True)
    def abortable_work(context: Any, job: str, timestamp: int = 0) -> None:
        def check() -> None:
            if context.should_abort():
                raise JobAborted

        work(job, check)

    if ROLLING:
        for name, each in ROLLING_JOBS.items():
            daily = time.strftime("%M %H * * * %S", after_trial_start(each.due_s))
            app.periodic(cron=daily, periodic_id=name, task_kwargs={"job": name})(abortable_work)

    # Put the fault midway between two runs of this task, so that the time of day does not decide a trial.
    every_ten_minutes = f"{after_trial_start(6 * 60).tm_min % 10}-59/10 * * * *"

    @app.periodic(cron=every_ten_minutes if SETTINGS == "defaults" else f"* * * * * */{math.ceil(TUNED_POLL_S)}")
    @app.task(name="retry_stalled", queueing_lock="retry_stalled")
    async def retry_stalled(timestamp: int) -> None:
        threshold = {"seconds_since_heartbeat": TUNED_DETECTION_S} if TUNED else {}
        for stalled in await app.job_manager.get_stalled_jobs(**threshold):
            await app.job_manager.retry_job(stalled)

    if jobs := jobs_to_enqueue():
        with app.open():
            app.schema_manager.apply_schema()
            if not ROLLING:
                for job in jobs:
                    abortable_work.defer(job=job)
    record("ready")
    tuning = {
        "update_heartbeat_interval": TUNED_POLL_S,
        "fetch_job_polling_interval": TUNED_POLL_S,
        "shutdown_graceful_timeout": 0,
    }

    async def run_worker() -> None:
        # Plain functions run on the loop's default executor, which has only six threads on two cores.
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(WORKERS))
        async with app.open_async():
            await app.run_worker_async(concurrency=WORKERS, **({} if SETTINGS == "defaults" else tuning))

    asyncio.run(run_worker())


def dbos() -> None:
    from dbos import DBOS

    DBOS(config={"name": "failover", "system_database_url": URL, "executor_id": INSTANCE})
    durable_record, durable_step, durable_work = (DBOS.step()(function) for function in (record, step, work))

    @DBOS.workflow()
    def tick(slot: Any, context: None) -> None:
        durable_record("tick", slot.timestamp())

    @DBOS.workflow()
    def workflow(job: str) -> None:
        if JOBS[job].has_checkpoints:
            for number in range(JOBS[job].steps):
                durable_step(job, number)
        else:
            durable_work(job)

    def drain(*_: Any) -> None:
        DBOS.destroy(workflow_completion_timeout_sec=STOP_TIMEOUT_S)
        os._exit(0)  # A normal exit would wait for steps whose results can no longer be saved.

    if TUNED:
        signal.signal(signal.SIGTERM, drain)
    DBOS.launch()
    schedule = {"schedule_name": "tick", "workflow_fn": tick, "schedule": f"*/{TICK_S} * * * * *", "context": None}
    DBOS.apply_schedules([{**schedule, "automatic_backfill": TUNED}])
    for job in jobs_to_enqueue():
        DBOS.start_workflow(workflow, job)
    record("ready")
    threading.Event().wait()


class Library(NamedTuple):
    label: str
    store: str
    programs: tuple[Callable[[], None], ...]
    packages: tuple[str, ...]
    settings: tuple[str, ...] = ("defaults", "tuned", "fastest")


LIBRARIES = {
    "leaselib": Library("leaselib", "postgres", (leaselib,), ()),
    "celery": Library("Celery + RedBeat", "redis", (celery_worker, celery_beat), ("celery", "celery-redbeat")),
    "procrastinate": Library(
        "procrastinate", "postgres", (procrastinate,), ("procrastinate",), ("defaults", "cautious", "tuned", "fastest")
    ),
    # DBOS has no timer to shorten, and its defaults stop at once.
    "dbos": Library("DBOS", "postgres", (dbos,), ("dbos",), ("defaults", "tuned")),
}
