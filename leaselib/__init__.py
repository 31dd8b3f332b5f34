"""leaselib: scheduled jobs for programs that are not async, each run exactly one instance's, by leases in a store.

scheduler = Scheduler("sqlite:///jobs.db").start()

@scheduler.every(minutes=5)
def sync(ctx):
    ...
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from leaselib._model.records import ClaimResponse, Pong
from leaselib._model.views import Attempt, JobStatus, Override, Run, Skip
from leaselib._monitoring.overview import JobView, overview
from leaselib._runtime.health import Health
from leaselib.context import RunContext
from leaselib.errors import Aborted, ConfigurationError, LeaselibError, StoreError
from leaselib.events import Event
from leaselib.scheduler import Job, RunningAttempt, Scheduler
from leaselib.schedules import Cron, Every, Schedule
from leaselib.stores import MemoryStore, SQLiteStore, Store, open_store
from leaselib.stores._admin import AuditEntry, Instance
from leaselib.stores._finding import Finding

if TYPE_CHECKING:
    from leaselib.stores.postgres import PostgresStore
    from leaselib.stores.redis import RedisStore

# Names from earlier releases.
Act = AuditEntry
ClaimAnswer = ClaimResponse
Setting = Override

__all__ = [
    "Aborted",
    "Act",
    "Attempt",
    "AuditEntry",
    "ClaimAnswer",
    "ClaimResponse",
    "ConfigurationError",
    "Cron",
    "Event",
    "Every",
    "Finding",
    "Health",
    "Instance",
    "Job",
    "JobStatus",
    "JobView",
    "LeaselibError",
    "MemoryStore",
    "Override",
    "Pong",
    "PostgresStore",
    "RedisStore",
    "Run",
    "RunContext",
    "RunningAttempt",
    "SQLiteStore",
    "Schedule",
    "Scheduler",
    "Setting",
    "Skip",
    "Store",
    "StoreError",
    "open_store",
    "overview",
]
__version__ = "0.1.0"
_LATER = {"PostgresStore": "leaselib.stores.postgres", "RedisStore": "leaselib.stores.redis"}

if not TYPE_CHECKING:  # else type checkers would take any name for one of leaselib's

    def __getattr__(name: str) -> Any:
        """Stores whose drivers may be missing are imported when they are first named."""
        if name in _LATER:
            return getattr(import_module(_LATER[name]), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
