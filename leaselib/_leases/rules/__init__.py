"""The lease rules as pure functions of a job's stored state, a request and the store's time.

This package is the executable specification. The memory and SQLite stores run it directly. The tests compare the Lua
and SQL implementations with it, request by request. Comments refer to the rules by number:

1. The first claim for a slot wins and receives a lease.
2. A heartbeat extends the lease if it carries the current token and the run has not been released.
3. A run with an expired lease can be claimed again, unless a newer run starts first. It gets up to `max_attempts`
   attempts in all, not counting hand-overs.
4. Finishing or releasing a run requires the current token.
5. With `overlap="skip"`, no run starts while another run of the job has a live lease. A stored one-off waits
   until every other run of its job has ended, under either setting.
6. A claim for a new run is refused if it arrives too late on the store's clock.

## Changing a lease rule

1. Edit this package. `pytest tests/search/random_operations/test_explorer.py` shows which invariants the change breaks.
   If you intend that, update `tests/support/history/invariants.py` and the checkers beside it, which restate the rules.
2. Make the same change in `stores/redis/lua` and `stores/postgres/sql/functions`, where a claim has the same load,
   decide and apply steps. Also check the fast paths: `FINISH_RUN` and the table's `put_job` on SQLite,
   `index_plain_start` and `save_plain_success` on Redis, and `index_changed_job_8` on PostgreSQL. If your change
   makes a refused claim write something, `preview_claim` must return None for it, so that the claim is still sent.
3. Increase the schema version as `stores/postgres/_schema.py` describes, unless it is still unreleased. In
   `tests/compat/test_postgres_wire.py`, give the last entry of `MIGRATION_CHECKSUMS` that version, and the checksum
   that the failing test then prints.
4. For a new claim field or skip reason, `tests/compat/test_rules_agree.py` shows each place that lacks it.
5. Add a test to `tests/lease_rules`, and run
   `pytest --slow tests/search/random_operations tests/lease_rules tests/contract tests/pauses/contract tests/compat`.
"""

from leaselib._leases.rules.claims import ClaimSnapshot, Decision, decide_claim, preview_claim
from leaselib._leases.rules.indexes import due_index_times, index_times, run_index_times
from leaselib._leases.rules.jobs import (
    failures_to_read,
    forgettable,
    has_expected_values,
    has_expired,
    is_listed,
    is_original_success,
    purge,
    record_end,
    trim_before_ms,
    trim_limit,
    update_metadata,
)
from leaselib._leases.rules.limits import (
    EARLY_MS,
    LATE_TOLERANCE_MS,
    MAX_KEPT_FAILURES,
    MAX_PAST_ATTEMPTS,
    MAX_RUNNING,
    MAX_TIME_MS,
    MIN_ENTRY_AGE_MS,
    MIN_GAP_MS,
    MIN_TIME_MS,
    TRIM_BATCH,
    TRIM_MARGIN_MS,
    horizon_ms,
)
from leaselib._leases.rules.runs import (
    cancel,
    finish,
    first_start_ms,
    has_attempts_left,
    heartbeat,
    holds,
    lapsed_times,
    release,
    running_times,
)

__all__ = [
    "EARLY_MS",
    "LATE_TOLERANCE_MS",
    "MAX_KEPT_FAILURES",
    "MAX_PAST_ATTEMPTS",
    "MAX_RUNNING",
    "MAX_TIME_MS",
    "MIN_ENTRY_AGE_MS",
    "MIN_GAP_MS",
    "MIN_TIME_MS",
    "TRIM_BATCH",
    "TRIM_MARGIN_MS",
    "ClaimSnapshot",
    "Decision",
    "cancel",
    "decide_claim",
    "due_index_times",
    "failures_to_read",
    "finish",
    "first_start_ms",
    "forgettable",
    "has_attempts_left",
    "has_expected_values",
    "has_expired",
    "heartbeat",
    "holds",
    "horizon_ms",
    "index_times",
    "is_listed",
    "is_original_success",
    "lapsed_times",
    "preview_claim",
    "purge",
    "record_end",
    "release",
    "run_index_times",
    "running_times",
    "trim_before_ms",
    "trim_limit",
    "update_metadata",
]
