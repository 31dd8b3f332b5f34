"""The *entry table*: a key-value table for the data besides job records and runs.

An *entry* is a string under a kind and a name. A store decides claims without the table.
"""

import hashlib
from typing import Final, NamedTuple


class Entry(NamedTuple):
    """A row of the entry table. `at_ms` is the time of its last write on the store's clock."""

    name: str
    at_ms: int
    text: str


class EntryKind:
    """The stored names of the entry kinds. Do not reuse `code`, `overdue` or `watch`, which old stores may hold."""

    AUDIT: Final = "acts"  # An ActionRecord under a random name.
    # The next two kinds hold copies of `AUDIT` entries, which outlast the originals. See `_operations.audit_log`.
    OPERATOR_ACTIONS: Final = "operator-acts"
    APPLICATION_ACTIONS: Final = "application-acts"
    INSTANCES: Final = "instances"  # An InstanceInfo under its `entry_name`.
    MARKS: Final = "marks"  # A counter under a random name for each instance. See `_jobs.fleet.marks`.
    TALLIES: Final = "tallies"  # Counts of runs, under a random name for each instance and hour. See `tallies`.
    PROGRESS: Final = "progress"  # A Progress under a RunKey.
    SCAN_ELECTION: Final = "scans"  # An entry per scan period. Its first writer normally performs the overdue scan.
    OVERDUE_SCAN: Final = "searched"  # The state of the last overdue scan, its capacity check and its reports.
    HANDLER_PAUSES: Final = "handler-pauses"  # A handler's last Pause, and more. See `_jobs.pauses.entries`.
    IMPORTS: Final = "imports"  # Which items of a file have been imported, under the digest of its content.
    UNLISTED_JOBS: Final = "unlisted"  # Names each job that `ListJobs` may omit. Only stores without indexes need it.
    # The next two kinds keep instances from repeating or losing an alert. See `notifications.alerts.ledger`.
    ALERTS: Final = "alerts"  # "sent TIME" under an alert's key and markers, or "sending" under its key plus a token.
    UNSENT_ALERTS: Final = "unsent-alerts"  # An Alert, under a key that is made of its function, kind and topic.
    DASHBOARD: Final = "dashboard"  # The secret that dashboard processes share.
    PLANS: Final = "plans"  # A Repair that the dashboard has shown for confirmation, under its ID.
    REPAIRS: Final = "repairs"  # A Repair that has been started, under its ID.
    SUBMITTED_FORMS: Final = "forms"  # The digests of submitted dashboard forms, to detect a repeated submission.


def short_digest(text: str) -> str:
    """Return 16 hexadecimal digits that identify a text."""
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:16]
