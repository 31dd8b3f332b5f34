"""The steps of `Scheduler.start()` that depend on the server or framework in which the process runs.

A process's *role* is whether it runs jobs, and after what delay. The module `role` decides that.
`_engine.runtime.launcher` calls the functions here, in about the order in which they appear.
"""

import os
import signal
from collections.abc import Callable
from functools import partial

from leaselib._system.hosts import celery, gunicorn, uvicorn
from leaselib._system.hosts.django.commands import loading_django_command
from leaselib._system.hosts.gevent import gevent_spawner, has_gevent_threads
from leaselib._system.hosts.process_pools import is_loading_process_target
from leaselib._system.hosts.servers import LOAD_POLL_INTERVAL_S
from leaselib._system.hosts.uwsgi import has_uwsgi_gevent_loop, has_uwsgi_threads_off
from leaselib._system.process import registry, role, signals
from leaselib._util import clock, threads
from leaselib._util.logs import get_logger

CELERY_REPORT_INTERVAL_MS = 10 * 60_000

_log = get_logger("leaselib.scheduler")


def is_disabled() -> bool:
    """Return whether this process must run no jobs, and log why."""
    reason = role.disabled_reason()
    # Log nothing in a process that a handler has started with jobs disabled, as `ctx.call` does. The handler's process
    # logs that child's stderr at WARNING, so this line could become a warning there.
    if reason and not role.is_disabled_by_handler():
        # A spooler that calls `start()` itself may be meant as the only process that runs jobs.
        log = _log.warning if reason == role.IN_SPOOLER else _log.info
        log("No jobs run in process %d: %s.", os.getpid(), reason)
    return reason is not None


def report_unsuitable_server() -> bool:
    """Log an error under a server in which jobs cannot run reliably, and return whether this is one."""
    if has_uwsgi_gevent_loop():
        _log.error(
            "Under uWSGI's --gevent, jobs may never run, and each stop or reload cuts them off. Set "
            "LEASELIB_DISABLED=1 for uWSGI, and run the jobs in a dedicated worker, such as `leaselib worker`."
        )
        return True
    if has_uwsgi_threads_off():
        _log.error(
            "uWSGI has threads turned off, so jobs do not run between requests. Set enable-threads = true. If your "
            "host does not allow that, set LEASELIB_DISABLED=1 for uWSGI, and run the jobs in a dedicated worker, "
            "such as `leaselib worker`."
        )
        return True
    return False


def is_left_to_command() -> bool:
    """Return whether a Django command such as `migrate` is loading the application, and log that if so.

    This process then runs jobs only if the command itself calls `start()` or `run_now()`.
    """
    command = loading_django_command()
    if not command:
        return False
    _log.info("No jobs run in the Django command %r unless it calls start() or run_now() itself.", command)
    return True


def is_left_to_celery(is_wanted: Callable[[], bool], start: Callable[[], None], cancel: Callable[[], None]) -> bool:
    """If a Celery worker is loading, call `start` or `cancel` once its pool is known, and return True."""

    def decide(pool_forks: bool) -> None:
        if not is_wanted():
            return
        if pool_forks:
            cancel()
            _report_celery_without_jobs()
        else:
            start()

    return celery.is_loading_celery_worker() and celery.when_pool_is_known(decide)


def _report_celery_without_jobs() -> None:
    """Log an error now, and repeat it among the worker's tasks, because the site may have no other instance."""
    report_at_ms = 0

    def report() -> None:
        nonlocal report_at_ms
        if clock.SYSTEM.boot_ms() < report_at_ms:
            return
        report_at_ms = clock.SYSTEM.boot_ms() + CELERY_REPORT_INTERVAL_MS
        _log.error(
            "No jobs run in this Celery worker, because the processes that it forks would share the jobs' connections "
            "and locks. Unless another process runs them, your jobs are not running at all: start a dedicated worker, "
            "such as `leaselib worker`, or pass --pool=threads to Celery. Once the jobs run elsewhere, set "
            "LEASELIB_DISABLED=1 for Celery to end this error."
        )

    report()
    celery.on_each_task(report)


def protect_running_jobs(*, handle_sigterm: bool) -> None:
    """Postpone this process's restart at a server's request limit while a job runs. Optionally handle SIGTERM too."""
    gunicorn.recycle_between_jobs(registry.has_work_to_lose)
    uvicorn.recycle_between_jobs(signal.getsignal(signal.SIGTERM), registry.has_work_to_lose)
    if handle_sigterm:
        signals.install_sigterm_handler()
        gunicorn.after_signal_resets(signals.install_sigterm_handler)


def spawn_delayed_start(start: Callable[..., None]) -> None:
    """Call `start(under_gevent=...)` in the background, or raise RuntimeError if no thread can be started.

    `start` does the waiting itself. `under_gevent` is True under gunicorn's gevent worker, which patches threading
    after the fork. `start` must then replace the locks that were created before the patch.
    """
    spawn_greenlet = gevent_spawner()
    start_later = partial(start, under_gevent=spawn_greenlet is not None)
    if spawn_greenlet is not None:
        spawn_greenlet(start_later)
    elif has_gevent_threads():
        # A fork hook also calls this function. gevent's subprocess module forks in Python, which runs that hook in a
        # child that is about to call exec. So do not wait for the new thread: gevent would switch to the greenlets
        # that the child has inherited, and run them a second time.
        threads.spawn_without_waiting("delayed-start", start_later)
    else:
        threads.spawn("delayed-start", start_later)


def wait_until_role_is_known(delay_s: float) -> None:
    """Sleep for a delay. If this process is a spawned child, also wait until it has loaded the target to run."""
    clock.sleep(delay_s)
    while is_loading_process_target():
        clock.sleep(LOAD_POLL_INTERVAL_S)
