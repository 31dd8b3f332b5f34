"""Gives handlers and listeners the database connection handling that Django gives to requests."""

from __future__ import annotations

import sys
import threading

from leaselib._process import detection
from leaselib._util.logs import get_logger

_log = get_logger("leaselib.engine")


def close_stale_django_connections() -> None:
    """Close this thread's broken or expired Django connections, as Django does around each request."""
    close = getattr(sys.modules.get("django.db"), "close_old_connections", None)
    if close is None:
        return
    conf = sys.modules.get("django.conf")
    try:
        if conf is not None and conf.settings.configured and not _is_thread_of_test():
            close()
    except Exception:  # noqa: BLE001  This must not change a run's outcome or stop the delivery of events.
        _log.exception("Django could not close this thread's database connections.")


def _is_thread_of_test() -> bool:
    """Return whether a test has called `run --here`. Closing its connections would end its transaction."""
    return threading.current_thread() is threading.main_thread() and detection.is_django_test()
