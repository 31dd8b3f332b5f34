"""Run a scheduler as the only task of this process, as the `worker` commands and `cron` do."""

from __future__ import annotations

import logging
from contextlib import ExitStack, suppress
from functools import partial

from leaselib.cli._output import flush_each_line, print_error
from leaselib.scheduler import Scheduler

LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"
WORKER_STOP_TIMEOUT_MS = 25_000
"""Kubernetes, Heroku and ECS kill a process 30 seconds after SIGTERM."""
MAX_NAMED_JOBS = 10


def serve(scheduler: Scheduler, health_port: int | None) -> None:
    """Run the scheduler until a stop signal."""
    flush_each_line()
    logging.basicConfig(level=logging.INFO, format=LOG_FORMAT)  # This has no effect if the program has done so.
    scheduler._on_stop_signal = partial(_announce_wait, scheduler)
    with ExitStack() as stack:
        if health_port is not None:
            from leaselib.cli._liveness import liveness_probe  # Importing http.server would slow every command.

            stack.enter_context(liveness_probe(health_port, scheduler.health))
        scheduler.run_forever()


def serve_as_worker(scheduler: Scheduler, health_port: int | None) -> None:
    """Serve with a default stop timeout that lets plain functions finish, because they cannot be handed over."""
    if scheduler._has_default_stop_timeout:
        scheduler._stop_timeout_ms = WORKER_STOP_TIMEOUT_MS
    serve(scheduler, health_port)


def _announce_wait(scheduler: Scheduler) -> None:
    names = sorted({run.job for run in scheduler.running})
    if not names:
        return
    more = f" and {len(names) - MAX_NAMED_JOBS} more" if len(names) > MAX_NAMED_JOBS else ""
    with suppress(OSError):  # After SIGHUP, the terminal is gone.
        print_error(
            f"Stopping. Waiting up to {scheduler._stop_timeout_ms / 1000:g} s (stop_timeout) for running jobs: "
            f"{', '.join(names[:MAX_NAMED_JOBS])}{more}."
        )
