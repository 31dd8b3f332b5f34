"""System checks, which `manage.py check`, `runserver` and `leaselib worker` run."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core import checks

from leaselib import Cron, SQLiteStore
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


def check_shared_sqlite_file(**_arguments: Any) -> list[checks.CheckMessage]:
    """Warn if the store's writes can break the project's own transactions.

    SQLite refuses at once, without waiting, to let a transaction write if another connection has written since its
    first read. A transaction that takes the write lock when it begins waits for its turn instead.
    """
    store = project_scheduler.configured_store
    if not isinstance(store, SQLiteStore):
        return []
    return [
        checks.Warning(
            f"leaselib writes to the SQLite file of database {alias!r}, so any transaction that reads and then writes "
            "can fail with 'database is locked'.",
            hint=f"Add 'transaction_mode': 'IMMEDIATE' to DATABASES[{alias!r}]['OPTIONS'], or give leaselib its own "
            "file with LEASELIB = {'URL': 'sqlite:///jobs.db'}.",
            id="leaselib.W002",
        )
        for alias, database in settings.DATABASES.items()
        if _uses_file(database, store.path) and not _locks_at_begin(database)
    ]


def _uses_file(database: Mapping[str, Any], path: str) -> bool:
    return Path(database.get("NAME") or "").resolve() == Path(path).resolve()


def _locks_at_begin(database: Mapping[str, Any]) -> bool:
    mode = (database.get("OPTIONS") or {}).get("transaction_mode")
    return str(mode).upper() in ("IMMEDIATE", "EXCLUSIVE")
