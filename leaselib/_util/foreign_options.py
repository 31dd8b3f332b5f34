"""Explain unknown options, including those that users bring from APScheduler and Celery."""

from __future__ import annotations

from collections.abc import Collection

from leaselib._util.validation import closest_name
from leaselib.errors import ConfigurationError

_SEPARATE_POOL = "Set max_workers on the Scheduler. For a separate pool, create a second Scheduler."
_STORE = "Pass the store's URL as the Scheduler's first argument."
_APSCHEDULER = {
    "coalesce": "Remove it: only the latest missed slot runs, if it is younger than catch_up.",
    "day_of_week": "Use weekday, with names such as weekday='mon-fri'.",
    "end_date": "Use end.",
    "executor": _SEPARATE_POOL,
    "executors": _SEPARATE_POOL,
    "id": "Use name.",
    "job_defaults": "Pass job options directly to the Scheduler, as in Scheduler(url, max_late=60).",
    "jobstore": _STORE,
    "jobstores": _STORE,
    "max_instances": "Use overlap='skip' for one run at a time, or overlap='allow'.",
    "misfire_grace_time": "Use catch_up for slots missed during downtime, and max_late for slots that have to wait.",
    "next_run_time": (
        "Instead of next_run_time=None, add the job and then call scheduler.pause(name), which lasts until someone "
        "resumes it. For put_job, pass paused=True. Instead of a time, use start to set the first slot, or "
        "run_on_start=True to run at startup."
    ),
    "replace_existing": "Use replace.",
    "run_date": "Use at(when) or At(when).",
    "start_date": "Use start.",
    "timezone": "Use tz, which put_job takes as part of its schedule.",
    "trigger": "Use every(), cron() or at(), or pass a schedule to add().",
}
_CELERY = {
    "day_of_month": "Use day.",
    "expires": "Use max_late.",
    "month_of_year": "Use month.",
    "soft_time_limit": "Use max_runtime.",
    "time_limit": "Use max_runtime.",
}


def unknown_option(name: object, valid_names: Collection[str]) -> ConfigurationError:
    """Return the error for an unknown keyword argument. It names leaselib's equivalent or the likely correction."""
    if name in _APSCHEDULER:
        advice = f"It belongs to APScheduler. {_APSCHEDULER[str(name)]}"
    elif name in _CELERY:
        advice = f"It belongs to Celery. {_CELERY[str(name)]}"
    elif closest := closest_name(str(name), valid_names):
        advice = f"Did you mean {closest!r}?"
    else:
        advice = f"Choose from: {', '.join(valid_names)}."
    return ConfigurationError(f"Unknown option {name!r:.100}. {advice}")
