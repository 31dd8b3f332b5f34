"""Logs an error that names an alert function if its call is stuck.

Alert functions are called one at a time, because they may share a mail connection. So a stuck call blocks all of
this instance's alerts.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

from leaselib._engine.runtime.notifications.listeners import AlertFunction
from leaselib._jobs.config.callables import describe
from leaselib._system.hosts.isolation import close_connections
from leaselib._util import threads, waits
from leaselib._util.logs import get_logger

STUCK_AFTER_S = 30

_log = get_logger("leaselib.scheduler")


class Watchdog:
    """Watches one call at a time.

    Attributes:
        function: The alert function that is running, if any. Any thread may read it.
    """

    def __init__(self) -> None:
        self.function: AlertFunction | None = None

    @contextmanager
    def watch(self, function: AlertFunction) -> Iterator[None]:
        """Log an error if the block, which calls the function, takes too long."""
        has_ended = waits.Event()
        with suppress(RuntimeError):  # If no thread can be started, send the alert without watching it.
            threads.spawn("alert-watchdog", partial(_report_if_stuck, function, has_ended))
        self.function = function
        try:
            yield
        finally:
            self.function = None
            has_ended.set()


def _report_if_stuck(function: AlertFunction, has_ended: waits.Event) -> None:
    if has_ended.wait(STUCK_AFTER_S):
        return
    _log.error(
        "The on_problem function %s has not returned for %g seconds. Until it does, this instance sends no alert "
        "on any channel. Give its network calls a timeout, and restart the process if it stays stuck.",
        describe(function),
        STUCK_AFTER_S,
    )
    close_connections()  # A log handler may have opened a database connection in this thread.
