"""Deliberate bugs that only a slow store reveals."""

from tests.search.mutation.detectors import SeededCore, Workday
from tests.search.mutation.table import bug, wrapper
from tests.search.seeded_core.slow_store import SLOW_PLAN_SEEDS

SEEDS = SLOW_PLAN_SEEDS[:10]


@wrapper(
    "_engine.core.stored_poll.unfinished_jobs:AbandonedJobs.load_if_still_dead",
    SeededCore("L27", seeds=SEEDS),
    Workday("L27", first=7_030),
)
def slow_poll_for_dead_runs_is_ignored(original, *args):
    pass


@bug(SeededCore("L28", seeds=SEEDS), SeededCore("L29", seeds=SEEDS), Workday("L28", first=7_000))
def batch_times_out_after_two_seconds(patch):
    patch.setattr("leaselib._engine.core.io.outbox.Batch.timeout_ms", 2_000)


@bug(Workday("L29", first=7_000))
def alert_ledger_times_out_after_two_seconds(patch):
    patch.setattr("leaselib._engine.runtime.notifications.alerts.ledger.REQUEST_TIMEOUT_S", 2)
