"""Gives handlers and listeners the database connection handling that Django gives to requests."""

from __future__ import annotations

import sys

from leaselib._util.logs import get_logger

_log = get_logger("leaselib.engine")


def close_stale_django_connections() -> None:
    """Close this thread's broken or expired Django connections, as Django does around each request."""
    close = getattr(sys.modules.get("django.db"), "close_old_connections", None)
    if close is None:
        return
    conf = sys.modules.get("django.conf")
    try:
        if conf is not None and conf.settings.configured:
            close()
    except Exception:  # noqa: BLE001  This must not change a run's outcome or stop the delivery of events.
        _log.exception("Django could not close this thread's database connections.")
