"""Calls: what travels to a store. One trip carries many; each is one atomic step, judged by itself.

The claim is `_model.ClaimRequest`. Instants and durations are whole milliseconds. A call that is sent again with the
same token answers as if it had been sent once.
"""

from __future__ import annotations

from typing import Any, Literal, NamedTuple

from leaselib._model.records import ClaimRequest, Record


class Heartbeat(NamedTuple):
    """Rule 2. Answered by whether the lease was renewed; if the run was cancelled, by who did so, and why. A checkpoint
    of None leaves the stored one.
    """

    job: str
    slot_ms: int
    token: str
    lease_ms: int
    checkpoint: str | None = None


class Finish(NamedTuple):
    """Rule 4. Answered by whether the end was recorded."""

    job: str
    slot_ms: int
    token: str
    status: Literal["success", "failed"]
    error: str | None = None
    words: str | None = None  # JSON: what stays with the run, see `_model.Record`


class Release(NamedTuple):
    """Rule 4 for a hand-over. Answered by whether it was accepted."""

    job: str
    slot_ms: int
    token: str
    checkpoint: str | None = None


class Cancel(NamedTuple):
    """Answered by whether the run was under way. Its runner is told with the next heartbeat; without one it ends."""

    job: str
    slot_ms: int
    error: str


class UpdateJobMetadata(NamedTuple):
    """Has a store remember these notes of a job, a JSON object, and forget those that are null in it."""

    job: str
    notes: str


class PutEntry(NamedTuple):
    """Puts a notice on the namespace's board, for instances and people. Answered by whether it was there before."""

    kind: str
    name: str
    text: str | None  # None leaves it as it is, but for its time; "" removes it
    keep: int = 0  # so many of its kind stay, the newest, and with 0 all; and all that are younger than two minutes


class ListEntries(NamedTuple):
    """Answered by the notices of a kind that were posted since then, oldest first: name, when, text."""

    kind: str
    since_ms: int = 0


MAX_AUDIT_ENTRIES, PRESENCE_INTERVAL_MS, RUN_REQUEST_TTL_MS = 100, 30_000, 30_000
"""On the board: so many acts of people stay. An instance says so often that it lives, and takes up a request for a run
for so long."""


class GetJobStates(NamedTuple):
    """Answered by a list: for each of these jobs its JobState, or the StoreError that says why it can't be read."""

    jobs: tuple[str, ...]
    counted: int = 0  # so many of the newest runs are counted; with 0 the newest isn't told either


class GetRun(NamedTuple):
    """Answered by the record of that run, or None."""

    job: str
    slot_ms: int


class ListRuns(NamedTuple):
    """Answered by the job's records, newest slot first."""

    job: str
    limit: int


class ListJobs(NamedTuple):
    """Answered by the names of all jobs that ever started a run, sorted, but for those that are forgotten."""


class Purge(NamedTuple):
    """Removes ended runs, with `force` all. Answered by how many."""

    job: str
    force: bool


class Ping(NamedTuple):
    """Answered by a Pong."""

    write: bool = False  # what is there already: after an outage only that tells enough
    job: str = ""  # whose place is asked, for a store that has several (see Store.places)


class ScanExpired(NamedTuple):
    """Answered by a Sight. `jobs`: those that have runs under way, for a store that has to be told where to look."""

    since_ms: int
    jobs: tuple[str, ...] = ()


class ExpiredRuns(NamedTuple):
    """What whoever may take runs over has to know of a store."""

    now_ms: int
    epoch: str
    running: int  # how many runs there are under way: in all, or of the jobs asked about
    expired: tuple[Record, ...]  # those whose leases ran out since the time asked for, or that were released
    idle: tuple[str, ...] = ()  # of the jobs asked about, those that have no run under way, if the store looked


Request = (
    ClaimRequest
    | Heartbeat
    | Finish
    | Release
    | GetJobStates
    | GetRun
    | ListRuns
    | ListJobs
    | Purge
    | Ping
    | ScanExpired
    | Cancel
    | UpdateJobMetadata
    | PutEntry
    | ListEntries
)
Response = Any
READ_REQUESTS = frozenset((GetJobStates, GetRun, ListRuns, ListJobs, ScanExpired, ListEntries))
"""The calls that write nothing. A Ping may: the first one begins a namespace."""
