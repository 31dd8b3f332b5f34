"""Measure the polls or pages of `bench_reads.py`, with whichever leaselib is on the path. Print one line of JSON."""

import contextlib
import json
import logging
import sys
import threading
import time
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Any
from wsgiref.util import setup_testing_defaults

import django
import psutil
from django.conf import settings
from django.tasks import task

from harness.libraries import huey_app
from harness.processes import TIMEOUT_S, Figures, process_cpu_s
from leaselib import Store, open_store
from leaselib._leases.requests import PutEntry
from leaselib._util import clock
from leaselib.dashboard import dashboard

WORK, URL, SECONDS = sys.argv[1], sys.argv[2], int(sys.argv[3])
PAGES = {"First page": "/", "A handler's page": "/upcoming?handler=shop.tasks.handler_020"}
skipped_ms = 0


def export() -> dict[str, int]:
    return {"rows": 3}


def server_cpu_s() -> dict[int, float]:
    """Return the CPU time of each process of the servers, which are the benchmark's other descendants."""
    times = {}
    for process in psutil.Process().parent().children(recursive=True):
        with contextlib.suppress(OSError, psutil.Error):
            if process.name().startswith("postgres" if URL.startswith("postgres") else ("redis", "valkey")):
                times[process.pid] = process_cpu_s(process.pid)
    assert times or URL.startswith("sqlite"), "The server's processes were not found."
    return times


def cpu_ms(call: Callable[[], object], count: int) -> float:
    """Return the average CPU time of calls that are a second apart on the caches' clock."""
    global skipped_ms
    before, started_s = server_cpu_s(), time.process_time()
    for _ in range(count):
        call()
        skipped_ms += 1000
    total_s = time.process_time() - started_s
    total_s += sum(seconds - before.get(pid, 0) for pid, seconds in server_cpu_s().items())
    return total_s * 1000 / count


def time_poll(poll: Callable[[], object]) -> float:
    assert poll() == export()
    return cpu_ms(poll, 4 * SECONDS)


def skip_time_in_caches() -> None:
    system: Any = type(clock.SYSTEM)
    boot_ms = system.boot_ms
    system.boot_ms = lambda self: boot_ms(self) + skipped_ms


def start_django() -> tuple[Any, Any]:
    """Return the project's scheduler and its task."""
    logging.disable(logging.WARNING)  # The task is in no app, and the temporary Redis keeps no file.
    settings.configure(
        INSTALLED_APPS=["leaselib.integrations.django"],
        LEASELIB={"URL": URL, "START": False},
        TASKS={"default": {"BACKEND": "leaselib.integrations.django.backend.TaskBackend"}},
    )
    django.setup()
    from leaselib.integrations.django import scheduler

    export.__module__ = "harness.reads"
    return scheduler, task(export)


def prepare() -> Figures:
    """Run one task, and remove the report of the instance that has run it."""
    scheduler, export_task = start_django()
    done = threading.Event()
    scheduler.on("success", lambda event: done.set())
    export_task.enqueue()
    with scheduler:
        assert done.wait(TIMEOUT_S), "The task does not finish."
    for entry in scheduler.store.list_entries("instances"):
        scheduler.store.send_request(PutEntry("instances", entry.name, ""))
    return {}


def polls() -> Figures:
    scheduler, export_task = start_django()
    from leaselib.integrations.django._tasks.results import digest_of

    (name,) = scheduler.store.jobs()
    handler, _, digits = name.partition(":")
    result_id = f"{digest_of(handler)}-{digits}"
    skip_time_in_caches()
    return {
        "`view()`": time_poll(lambda: scheduler.view(name).result),
        "`get_result()`": time_poll(lambda: export_task.get_result(result_id).return_value),
    }


def huey() -> Figures:
    app = huey_app(URL.partition(":")[0].removesuffix("ql"), URL)
    result = app.task()(export)()
    app.execute(app.dequeue())
    return {"Huey's `result()`": time_poll(lambda: app.result(result.id, preserve=True))}


def load_page(app: Any, url: str) -> None:
    path, _, query = url.partition("?")
    environ = {"PATH_INFO": path, "QUERY_STRING": query}
    setup_testing_defaults(environ)
    statuses = []
    app(environ, lambda status, _: statuses.append(status))
    assert statuses == ["200 OK"], statuses


def pages() -> Figures:
    def new_app() -> Any:
        return dashboard(store, authorize=lambda _environ, action, _job: action == "view")

    store = open_store(URL)
    load_page(new_app(), "/instances")  # This imports the views and connects.
    skip_time_in_caches()
    real_now = Store.now  # Some caches follow the store's time.
    Store.now = lambda self, **options: real_now(self, **options) + timedelta(milliseconds=skipped_ms)
    figures = {}
    for title, url in PAGES.items():
        load = partial(load_page, new_app(), url)
        figures[f"{title}, nothing cached"] = cpu_ms(load, 1)
        figures[f"{title}, refresh"] = cpu_ms(load, SECONDS)
    return figures


if __name__ == "__main__":
    print(json.dumps({"prepare": prepare, "polls": polls, "huey": huey, "pages": pages}[WORK]()))
