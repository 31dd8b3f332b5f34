"""Run an example project with the settings that hosting guides recommend, and watch the application around its jobs.

Each deployment has two gunicorn workers, a PostgreSQL database with a small connection limit, and a Redis cache. Its
garbage collector is off. Requests, jobs and a listener each read a row that only they ask for, and check the answer.
"""

import http.client
import itertools
import json
import os
import re
import signal
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from typing import NamedTuple

import psutil

from tests.support.hosts.example_projects import DjangoExample, FlaskExample
from tests.support.programs import PROJECT_ROOT
from tests.support.servers.postgres_servers import postgres_server
from tests.support.servers.redis_servers import RedisServer
from tests.support.waiting import until

WORKERS = 2
JOBS = 6
ROWS = 1000
CONNECTION_LIMIT = 30
POOL_SIZE = 5

FLASK_READER = """
from flask_caching import Cache

cache = Cache(config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": os.environ["CACHE_URL"]})
views.record_once(lambda state: cache.init_app(state.app))

@views.get("/rows/<int:number>")
def read_row(number):
    text = db.session.scalar(db.text("SELECT text FROM numbered WHERE id = :id"), {"id": number})
    cache.set(str(number), number)
    return f"{text}, cached {cache.get(str(number))}"
"""
DJANGO_READER = """
from django.core.cache import cache
from django.db import connection

jobs = scheduler

def read_row(number):
    with connection.cursor() as cursor:
        cursor.execute("SELECT text FROM numbered WHERE id = %s", [number])
        (text,) = cursor.fetchone()
    cache.set(str(number), number)
    return f"{text}, cached {cache.get(str(number))}"
"""
DJANGO_ROUTE = """
from django.http import HttpResponse
from reminders.jobs import read_row

urlpatterns.append(path("rows/<int:number>", lambda request, number: HttpResponse(read_row(number))))
"""
DJANGO_PERSISTENT = "DATABASES['default'].update(CONN_MAX_AGE=600, CONN_HEALTH_CHECKS=True)"
DJANGO_POOL = f"""
DATABASES["default"].update(CONN_HEALTH_CHECKS=True, OPTIONS=dict(pool=dict(min_size=1, max_size={POOL_SIZE})))
LEASELIB["MAX_WORKERS"] = {POOL_SIZE - 1}
"""
READING_JOBS = """
import json, os, threading, time

def record_read(source, number):
    began, answer, error = time.time(), None, None
    try:
        answer = read_row(number)
    except Exception as raised:
        error = repr(raised)
        raise
    finally:
        read = [source, number, began, time.time(), answer, error, os.getpid(), threading.get_native_id()]
        with open("reads.jsonl", "a") as file:
            file.write(json.dumps(read) + "\\n")

def work(number):
    record_read("job", number)
    time.sleep(0.1)  # The jobs overlap, so that each needs a thread and a connection.

for number in range(1, {jobs} + 1):
    jobs.every(seconds={interval_s}, name=f"work-{{number}}", args=[-number])(work)

@jobs.on("success")
def read_in_listener(event):
    record_read("listener", -{jobs} - 1)
"""
SHORT_IDLE_TIME = """
from leaselib._engine.runtime.settings import DEFAULT_SETTINGS

assert DEFAULT_SETTINGS.worker_idle_s
object.__setattr__(DEFAULT_SETTINGS, "worker_idle_s", {idle_s})

from leaselib._engine.runtime import workers

workers.MAX_DATABASE_WAIT_S = workers.NEXT_RUN_WAIT_S + {idle_s}
"""
RECORD_ALERT_THREADS = """
import threading

def start_and_record(thread, start=threading.Thread.start):
    start(thread)
    if thread.name == "leaselib-alerts":
        with open({path!r}, "a") as file:
            file.write(f"{{thread.native_id}}\\n")

threading.Thread.start = start_and_record
"""


class Setup(NamedTuple):
    """An example, the code that is appended to its files, and the connections that its settings let a worker keep."""

    example: type
    additions: dict
    kept_database: int
    kept_cache: int


_DJANGO = {"reminders/jobs.py": DJANGO_READER, "website/urls.py": DJANGO_ROUTE}
SETUPS = {
    # SQLAlchemy's default pool. The jobs, the listener and the requests also share one pool of cache connections.
    "flask": Setup(FlaskExample, {"app.py": FLASK_READER}, POOL_SIZE, JOBS + 2),
    "django": Setup(DjangoExample, {**_DJANGO, "website/settings.py": DJANGO_PERSISTENT}, 1, 1),
    "django_pool": Setup(DjangoExample, {**_DJANGO, "website/settings.py": DJANGO_POOL}, POOL_SIZE, 1),
}


class Read(NamedTuple):
    """One attempt of a request, a job or the listener to read its row."""

    source: str
    number: int
    began: float
    ended: float
    answer: str | None
    error: str | None
    pid: int | None = None
    thread: int | None = None

    @property
    def is_wrong(self):
        return self.error is None and self.answer != f"row {self.number}, cached {self.number}"


class Deployment:
    """A running gunicorn server, with its database and cache."""

    def __init__(self, example, server, database, cache):
        self.example, self.server, self.database, self.cache = example, server, database, cache
        self.requests = []
        self._outages = []
        self._numbers = itertools.count()

    def request_row(self):
        number, began, answer, error = next(self._numbers) % ROWS, time.time(), None, None
        try:
            status, answer = self.example.request(f"/rows/{number}")
            if status != 200:
                answer, error = None, f"status {status}"
        except (OSError, http.client.HTTPException) as raised:
            error = repr(raised)
        return Read("request", number, began, time.time(), answer, error)

    @contextmanager
    def traffic(self, clients, pause_s):
        """Send requests from several clients, each of which pauses after every response."""
        done = threading.Event()

        def browse():
            while not done.wait(pause_s):
                self.requests.append(self.request_row())

        with ThreadPoolExecutor(clients) as pool:
            futures = [pool.submit(browse) for _ in range(clients)]
            try:
                yield
            finally:
                done.set()
        for future in futures:
            future.result()

    def reads(self):
        lines = (self.example.folder / "reads.jsonl").read_text().split("\n")[:-1]
        return [*self.requests, *(Read(*json.loads(line)) for line in lines)]

    def runs(self):
        return [read for read in self.reads() if read.source == "job"]

    def failures(self):
        """Return the reads that failed although the database was up from their start to their end."""
        return [
            read
            for read in self.reads()
            if read.error and not any(read.began <= up and down <= read.ended for down, up in self._outages)
        ]

    def harmed(self):
        return [read for read in self.reads() if read.is_wrong] + self.failures()

    def workers(self):
        return set(psutil.Process(self.server.pid).children())

    def recycled_pids(self):
        """Return the workers that have reached `--max-requests`. Each logs that before its last response."""
        return {int(pid) for pid in re.findall(r"\[(\d+)\] \[INFO\] Autorestarting worker", self.example.log())}

    def workers_with_an_alert_thread(self):
        thread_ids = (self.example.folder / "alert_threads").read_text().split()
        return {
            worker
            for worker in self.workers()
            if any(os.path.exists(f"/proc/{worker.pid}/task/{thread_id}") for thread_id in thread_ids)
        }

    def reload(self):
        self.server.send_signal(signal.SIGHUP)

    def restart_database(self):
        down = time.time()
        self.database.stop()
        self.database.start()
        self._outages.append((down, time.time()))

    def usage(self):
        """Count what the master and its workers hold. `descriptors` are those other than the counted connections."""
        usage = Counter(database=0, store=0, cache=0)
        for (name,) in self.database.sql("SELECT application_name FROM pg_stat_activity WHERE usename = 'app'"):
            usage["store" if name.startswith("leaselib") else "database"] += 1
        for process in (psutil.Process(self.server.pid), *self.workers()):
            with suppress(psutil.NoSuchProcess):
                ports = Counter(each.raddr.port for each in process.net_connections("tcp4") if each.raddr)
                usage["descriptors"] += process.num_fds() - ports[self.cache.port] - ports[self.database.port]
                usage["cache"] += ports[self.cache.port]
                usage["threads"] += process.num_threads()
        return usage


@contextmanager
def deploy(folder, setup, *, interval_s, max_requests, idle_s=None, preload=True, jobs=True, checkout=PROJECT_ROOT):
    """Yield a `Deployment` of one of `SETUPS`.

    `idle_s` shortens the times for which an idle thread lives and keeps its database connection.
    """
    example = setup.example(folder, checkout)
    for name, code in setup.additions.items():
        example.append(name, code)
    example.append(example.jobs_file, READING_JOBS.format(jobs=JOBS, interval_s=interval_s))
    example.write("reads.jsonl", "")
    example.write("sitecustomize.py", "import gc\ngc.disable()\n")
    example.write("alert_threads", "")
    example.append("sitecustomize.py", RECORD_ALERT_THREADS.format(path=str(example.folder / "alert_threads")))
    if idle_s is not None:
        example.append("sitecustomize.py", SHORT_IDLE_TIME.format(idle_s=idle_s))
    with ExitStack() as stack:
        database, cache = stack.enter_context(postgres_server()), stack.enter_context(RedisServer())
        database.sql(f"CREATE ROLE app LOGIN CONNECTION LIMIT {CONNECTION_LIMIT}", "CREATE DATABASE app OWNER app")
        rows = f"SELECT id, 'row ' || id AS text FROM generate_series(-{ROWS}, {ROWS}) AS id"
        database.sql("SET ROLE app", f"CREATE TABLE numbered AS {rows}", database="app")
        example.use_postgres(database.url("app", "app"))
        example.environment.update(CACHE_URL=f"redis://127.0.0.1:{cache.port}/1", SECRET_KEY="secret")
        if not jobs:
            example.environment["LEASELIB_START"] = "false"
        with example.process("release") as release:
            assert release.wait(120) == 0
        options = [f"--bind=127.0.0.1:{example.port}", f"--workers={WORKERS}", *(["--preload"] if preload else [])]
        options += [f"--max-requests={max_requests}", f"--max-requests-jitter={max_requests // 2}"]
        server = stack.enter_context(example.running("gunicorn", *options, example.application))
        deployment = Deployment(example, server, database, cache)
        until(lambda: deployment.request_row().error is None, "the first response", 60)
        yield deployment
