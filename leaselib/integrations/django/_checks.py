"""System checks, which `manage.py check`, `runserver` and `leaselib worker` run."""

from __future__ import annotations

from typing import Any

from django.conf import settings
from django.core import checks

from leaselib import Cron
from leaselib.integrations.django._scheduler import project_scheduler

TAG = "leaselib"
_UTC_NAMES = ("UTC", "Etc/UTC", "GMT", "Etc/GMT")


def check_time_zone(**_arguments: Any) -> list[checks.CheckMessage]:
    """Warn about cron jobs that run in UTC although the project has another time zone."""
    if "tz" in project_scheduler.settings.options or settings.TIME_ZONE in (None, *_UTC_NAMES):
        return []
    names = [
        name
        for name, job in project_scheduler.jobs.items()
        if isinstance(job.schedule, Cron) and not job.schedule._has_own_zone
    ]
    if not names:
        return []
    message = f"These cron jobs run in UTC, not in TIME_ZONE ({settings.TIME_ZONE}): {', '.join(names):.300}."
    hint = (
        "Set LEASELIB['TIME_ZONE'] = TIME_ZONE to move them to the project's zone, or to 'UTC' to keep their times. "
        "You can also pass tz= to each job."
    )
    return [checks.Warning(message, hint=hint, id="leaselib.W001")]
