"""Store and Line: what a store has to be.

A store is a place. A line is one connection to it, used by one thread at a time: it carries a list of calls in one
trip and gives each its own answer or error. An instance has lines of its own; what people ask of a store goes over
lines that lie ready in between. All that a store has to bring is `_open_connection`.

Every method may be called from any thread, at any time, also after `close()` (which only lets connections go: the next
call opens new ones) and in the child of a fork (where nothing of the parent's is used or closed).
"""

from __future__ import annotations

import sys
import threading
from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any, Literal, cast, get_args

from leaselib._model import requests
from leaselib._model.checkpoints import check_checkpoint
from leaselib._model.enums import Overlap, Reason
from leaselib._model.records import ClaimRequest, ClaimResponse, JobState, Pong, Record
from leaselib._model.views import JobStatus, Run
from leaselib._process import lifecycle
from leaselib._util.clock import to_ms
from leaselib._util.validation import check_choice, check_int, check_name, duration_ms
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores import _admin
from leaselib.stores._connection import Connection, Deadline
from leaselib.stores._finding import Finding
from leaselib.stores._validation import MAX_SAFE_INTEGER

DEFAULT_TIMEOUT_S = 10.0
SPARE_LINES = 4  # so many lie ready for the next questions
STATES, COUNTED = 50, 100
"""So many jobs are asked about in one trip, as Redis serves nobody else meanwhile; so many of a job's newest runs are
counted."""

LEGACY_HOOKS: dict[type, str] = {
    requests.Heartbeat: "_heartbeat",
    requests.Finish: "_finish",
    requests.Release: "_release",
    requests.GetRun: "_get",
    requests.ListRuns: "_runs",
    requests.Purge: "_purge",
}
"""The methods that a custom store written for 0.1.0 implements. Their names must never change."""


class OneByOne:
    """The line of a store that has `_claim(request, timeout)`, `_heartbeat(job, slot_ms, ..., timeout)` and so on, as
    programs had to bring them up to version 0.1.0.
    """

    def __init__(self, store: Any) -> None:
        self._store = store

    def execute(self, calls: Sequence[requests.Request], timeout: float) -> list[requests.Response | StoreError]:
        answers: list[requests.Response | StoreError] = []
        for call in calls:
            try:
                answers.append(self._carry(call, timeout))
            except StoreError as error:
                answers.append(error)
        return answers

    def _carry(self, call: requests.Request, timeout: float) -> requests.Response:
        if isinstance(call, ClaimRequest):
            return self._store._claim(call, timeout)
        if isinstance(call, requests.GetJobStates):
            return [self._state(job, call.counted, timeout) for job in call.jobs]
        if isinstance(call, requests.Ping):
            return self._store.probe(timeout=timeout) if call.write else self._store.ping(timeout=timeout)
        if isinstance(call, requests.ScanExpired):
            now_ms, epoch = to_ms((pong := self._store.ping(timeout=timeout)).now), pong.epoch
            running = self._store._unfinished(list(call.jobs), timeout) if call.jobs else []
            return requests.ExpiredRuns(now_ms, epoch, len(running), tuple(r for r in running if not r.live(now_ms)))
        if isinstance(call, requests.ListJobs):
            return self._store.jobs(timeout=timeout)
        if isinstance(call, requests.ListEntries | requests.PutEntry):  # without a board nobody is told anything
            return [] if isinstance(call, requests.ListEntries) else False
        if isinstance(call, requests.UpdateJobMetadata | requests.Cancel):
            raise StoreError(f"{type(self._store).__name__} can't be steered: it is for versions before that")
        given = call[:5] if isinstance(call, requests.Finish) else call
        return getattr(self._store, LEGACY_HOOKS[type(call)])(*given, timeout)

    def _state(self, job: str, counted: int, timeout: float) -> JobState | StoreError:
        try:
            newest = self._store._runs(job, counted, timeout) if counted else []
            counts = Counter(record.status for record in newest)
            return JobState(job, tuple(self._store._unfinished([job], timeout)), {}, next(iter(newest), None), counts)
        except StoreError as error:
            if error.job is None:
                raise
            return error

    def close(self) -> None:
        """See Line."""


class Store:
    """Where leases live. Each operation is one atomic step, judged on the store's own clock.

    Every operation takes `timeout`, in seconds, and raises StoreError if the store can't carry it out. If that error is
    transient, as after the timeout, the outcome is unknown: sent again with the same token, the operation answers as if
    it had been sent once.

    Two stores in one place with different namespaces don't see each other.
    """

    max_connections = 0  # so many questions at once at most have a connection; 0: any number
    machine_clock = False  # whether the store's clock is this machine's time of day
    scattered = False  # whether it has several places that can be away by themselves; see `places`
    only_looks = False  # set by whoever must not write: a ping begins no namespace then, and tells an empty epoch of it

    def __init__(self, namespace: str = "default") -> None:
        self.namespace = check_name("namespace", namespace)
        self._begin()
        lifecycle.track(self)

    def _begin(self) -> None:
        """What belongs to this process alone."""
        self._spare: list[Connection] = []
        self._free = threading.Semaphore(self.max_connections or sys.maxsize)

    # ---- what a store brings ---------------------------------------------------------------------------------------

    def _open_connection(self) -> Connection:
        """Another line to this place."""
        return OneByOne(self)

    def close(self) -> None:
        """Lets connections go; a later call of any operation opens new ones."""
        while self._spare:
            self._spare.pop().close()

    def _after_fork(self) -> None:
        """Called in the child of a fork: forgets, and never closes, what the parent had open; makes new locks."""
        self._begin()

    def examine(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Finding]:  # noqa: ARG002
        """What was looked at of the server and its settings, and what of it endangers leases. Changes nothing."""
        return []

    def places(self, jobs: Sequence[str], timeout: float) -> list[str]:  # noqa: ARG002
        """The place of each of these jobs: whatever can be away while the others are well, such as a cluster's node."""
        return [""] * len(jobs)

    def _confirm(self, connection: Any, job: str, slot_ms: int, token: str) -> bool:  # noqa: ARG002
        raise ConfigurationError(
            f"{type(self).__name__} can't take part in a transaction of yours, as PostgresStore and SQLiteStore can: "
            f"instead of ctx.confirm and ctx.finish hand ctx.fence to what you write to"
        )

    _finish_inside = _confirm

    # ---- ways to the store -----------------------------------------------------------------------------------------

    def open_connection(self) -> Connection:
        """A line for an instance."""
        return self._open_connection()

    def send_request(self, call: requests.Request, timeout: float) -> Any:
        """Carries one call, or raises the StoreError that answers it."""
        return self.send_requests([call], timeout)[0]

    def send_requests(self, calls: Sequence[requests.Request], timeout: float) -> list[Any]:
        """Carries these calls in one trip, or raises the first StoreError that answers one."""
        answers = self.send_batch(calls, timeout)
        for answer in answers:
            if isinstance(answer, StoreError):
                raise answer
        return answers

    def send_batch(self, calls: Sequence[requests.Request], timeout: float) -> list[Any]:
        """Carries these calls in one trip, and returns what answers each, also if that is a StoreError."""
        deadline = Deadline(timeout)
        if not self._free.acquire(timeout=deadline.left()):
            found = f"{self.max_connections} connections for such questions were in use for {timeout:.3g} s"
            raise StoreError(f"all {found}; raise max_connections if the server is well", transient=True)
        try:
            line = self._spare.pop()
        except IndexError:
            line = self._open_connection()
        try:
            answers: list[Any] = line.execute(calls, deadline.left())
            if len(self._spare) < SPARE_LINES:
                self._spare.append(line)
            else:
                line.close()
        finally:
            self._free.release()
        return answers

    # ---- what people do --------------------------------------------------------------------------------------------

    pause, resume, reschedule = _admin.pause, _admin.resume, _admin.reschedule
    run_now, cancel, acts, instances = _admin.run_now, _admin.cancel, _admin.acts, _admin.instances

    # ---- what callers see ------------------------------------------------------------------------------------------

    def claim(
        self,
        job: str,
        slot: datetime,
        token: str,
        runner: str,
        *,
        lease: float = 30.0,
        max_attempts: int = 3,
        overlap: Overlap = "skip",
        max_late: float = 60.0,
        keep: float | None = None,
        history_size: int = 100,
        reason: Reason = "scheduled",
        takeover_of: int | None = None,
        local: str | None = None,
        schedule: str | None = None,
        timeout: float = DEFAULT_TIMEOUT_S,
    ) -> ClaimResponse:
        """Asks for a run, or for its next attempt. Rules 1, 3, 5 and 6.

        Args:
            job: the job's name.
            slot: when the run is due; an aware datetime.
            token: random and fresh for each attempt; the same when a claim is sent again.
            runner: who would run it.
            lease: seconds from the store's now until the lease ends.
            max_attempts: starts allowed when runners die.
            overlap: `skip` refuses while another run of the job has a live lease; `allow` doesn't look.
            max_late: seconds; a new run is refused when the store's now - slot is over this + 10 s.
            keep: seconds; the largest lateness that any claim of this job may have (default: max_late).
            history_size: ended runs to keep.
            reason: recorded with a new run; a later attempt is a `takeover` or a `hand-over`.
            takeover_of: the attempt that a backup saw; None asks for a new run.
            local: the local time that the slot stands for, and its zone: `2026-01-31T06:00:00 Europe/Paris`. The job
                has one run for it, also if another instance's time zone data say that it is at another slot.
            schedule: by which it is due, as `Schedule.describe` has it. If another was set for the job, only that
                one starts new runs.
        """
        max_late_ms = duration_ms("max_late", max_late, min_ms=0)
        keep_ms = max_late_ms if keep is None else max(max_late_ms, duration_ms("keep", keep, min_ms=0))
        request = ClaimRequest(
            *_run(job, slot),
            token=check_name("token", token),
            runner=check_name("runner", runner),
            lease_ms=duration_ms("lease", lease, min_ms=1),
            max_attempts=check_int("max_attempts", max_attempts, minimum=1),
            overlap=check_choice("overlap", overlap, ("skip", "allow")),
            max_late_ms=max_late_ms,
            keep_ms=keep_ms,
            history_size=check_int("history_size", history_size, minimum=0),
            reason=check_choice("reason", reason, get_args(Reason)),
            takeover_of=None if takeover_of is None else check_int("takeover_of", takeover_of, minimum=0),
            local=None if local is None else check_name("local", local),
            schedule=schedule,
        )
        return cast("ClaimResponse", self.send_request(request, timeout))

    def heartbeat(
        self,
        job: str,
        slot: datetime,
        token: str,
        lease: float,
        checkpoint: str | None = None,
        *,
        timeout: float = DEFAULT_TIMEOUT_S,
    ) -> bool:
        """Rule 2: moves the lease end to now + lease seconds, if the token is current and the run wasn't released.

        A lease that ran out but that nobody took over is renewed. `checkpoint`: JSON text; None leaves what is stored.
        """
        lease_ms, text = duration_ms("lease", lease, min_ms=1), check_checkpoint(checkpoint)
        return bool(self.send_request(requests.Heartbeat(*_run(job, slot), token, lease_ms, text), timeout))

    def finish(
        self,
        job: str,
        slot: datetime,
        token: str,
        status: Literal["success", "failed"],
        error: str | None = None,
        *,
        timeout: float = DEFAULT_TIMEOUT_S,
    ) -> bool:
        """Rule 4: ends the run, if the token is current and the run is neither over nor released.

        The same finish sent again is true again. `error` is cut at 4 KiB.
        """
        status = check_choice("status", status, ("success", "failed"))
        return bool(self.send_request(requests.Finish(*_run(job, slot), token, status, error), timeout))

    def release(
        self, job: str, slot: datetime, token: str, checkpoint: str | None = None, *, timeout: float = DEFAULT_TIMEOUT_S
    ) -> bool:
        """Rule 4: ends the lease now, as a hand-over, which doesn't count as an attempt. Sent again: true again."""
        return bool(self.send_request(requests.Release(*_run(job, slot), token, check_checkpoint(checkpoint)), timeout))

    def unfinished(self, jobs: Iterable[str], *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Run]:
        """The runs of these jobs that are `running`, whether their leases are live or not; oldest slot first."""
        found: list[Record] = []
        for state in self.job_states(jobs, 0, timeout).values():
            if isinstance(state, StoreError):
                raise state
            found += state.unfinished
        return [record.to_run() for record in sorted(found, key=lambda record: (record.slot_ms, record.job))]

    def status(self, jobs: Iterable[str] | None = None, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[JobStatus]:
        """How these jobs are, or all of them, in the order of their names."""
        states = self.job_states(self.jobs(timeout=timeout) if jobs is None else jobs, COUNTED, timeout)
        now_ms = to_ms(self.now(timeout=timeout)) if states else 0
        return [
            JobStatus(job, error=str(state)) if isinstance(state, StoreError) else state.to_status(now_ms)
            for job, state in states.items()
        ]

    def job_states(self, jobs: Iterable[str], counted: int, timeout: float) -> dict[str, JobState | StoreError]:
        if isinstance(jobs, str):
            raise ConfigurationError(f"jobs must be a list of names, such as [{jobs!r:.100}]; this is one name")
        found: dict[str, JobState | StoreError] = {}
        names = tuple(dict.fromkeys(jobs))
        for start in range(0, len(names), STATES):
            part = names[start : start + STATES]
            found.update(zip(part, self.send_request(requests.GetJobStates(part, counted), timeout), strict=True))
        return found

    def get(self, job: str, slot: datetime, *, timeout: float = DEFAULT_TIMEOUT_S) -> Run | None:
        """The run of that job and slot, or None."""
        record: Record | None = self.send_request(requests.GetRun(job, _slot_ms(slot)), timeout)
        return None if record is None else record.to_run()

    def runs(self, job: str, limit: int = 100, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[Run]:
        """The job's runs, newest slot first, `limit` of them at most."""
        limit = min(
            max(check_int("limit", limit, minimum=-MAX_SAFE_INTEGER, maximum=MAX_SAFE_INTEGER), 0), MAX_SAFE_INTEGER
        )
        return [record.to_run() for record in self.send_request(requests.ListRuns(job, limit), timeout)]

    def purge(self, job: str, *, force: bool = False, timeout: float = DEFAULT_TIMEOUT_S) -> int:
        """Removes the job's ended runs, with `force` all; none of them starts again. Returns how many there were."""
        return int(self.send_request(requests.Purge(check_name("job", job), force), timeout))

    def jobs(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> list[str]:
        """The names of all jobs that ever started a run here, sorted.

        A job whose runs were all purged is forgotten once no claim can ask for one of them any more.
        """
        return list(self.send_request(requests.ListJobs(), timeout))

    def ping(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> Pong:
        """The store's clock and epoch, in one round trip where all is well."""
        return cast("Pong", self.send_request(requests.Ping(), timeout))

    def probe(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> Pong:
        """A ping that writes too, what is there already: it fails while the store takes no writes."""
        return cast("Pong", self.send_request(requests.Ping(write=True), timeout))

    def now(self, *, timeout: float = DEFAULT_TIMEOUT_S) -> datetime:
        """The store's clock, as an aware UTC datetime."""
        return self.ping(timeout=timeout).now

    def confirm(self, connection: Any, job: str, slot: datetime, token: str) -> bool:
        """Whether the attempt still holds the run; if so, it keeps it until the caller's open transaction ends.

        Raises:
            ConfigurationError: `connection` doesn't lead to the store, or the store can't take part in transactions.
        """
        return self._confirm(connection, *_run(job, slot), token)

    def finish_inside(self, connection: Any, job: str, slot: datetime, token: str) -> bool:
        """Rule 4 in the caller's open transaction: records the run's success, which counts once that has committed."""
        return self._finish_inside(connection, *_run(job, slot), token)


def _run(job: str, slot: datetime) -> tuple[str, int]:
    """What each call about a run begins with."""
    return check_name("job", job), _slot_ms(slot)


def _slot_ms(slot: datetime) -> int:
    if not isinstance(slot, datetime) or slot.tzinfo is None or slot.microsecond % 1000:
        raise ConfigurationError(f"a slot must be an aware datetime of whole milliseconds, not {slot!r:.100}")
    return to_ms(slot)
