"""Bind a store to one call, and pass its requests to the private methods that each kind of store implements."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any

from leaselib._leases.formats.entries import Entry
from leaselib._leases.formats.presence import Instance
from leaselib._leases.records import JobState
from leaselib._leases.requests import GetJobStates, GetRun, Ping, Request
from leaselib._leases.views import Run
from leaselib._operations.hint_listener import HintListener
from leaselib._operations.storage import BoundStore
from leaselib._system.hosts.commit_callbacks import Database
from leaselib.errors import StoreError
from leaselib.stores._finding import Finding, Usage
from leaselib.stores._validation import check_slot

if TYPE_CHECKING:
    from leaselib.stores._base import Store


class Binding(BoundStore):
    """Implements `BoundStore`, and adds hints and the checks of a store's health, which `Store` documents."""

    def __init__(self, store: Store, timeout: float, connection: Any) -> None:
        self.client = store._client
        self.timeout = timeout
        self.connection = connection
        self.has_one_writer = store._has_one_writer
        self.max_connections = store.max_connections
        self.sharded = store.sharded
        self.wait_replicas = store.wait_replicas
        self._store = store

    def __eq__(self, other: object) -> bool:
        """Compare by value, so that a commit can tell which of its calls may share a batch."""
        if not isinstance(other, Binding):
            return NotImplemented
        return self._store is other._store and self.timeout == other.timeout and self.connection is other.connection

    def __hash__(self) -> int:
        return hash((self.client, self.timeout))

    def on(self, connection: Any) -> Binding:
        return self if connection is self.connection else Binding(self._store, self.timeout, connection)

    def send_batch[T](self, requests: Sequence[Request[T]]) -> Sequence[T | StoreError]:
        if self.connection is None:
            return self._store.send_batch(requests, self.timeout)
        return self.send_requests(requests)

    def send_requests[T](self, requests: Sequence[Request[T]]) -> list[T]:
        if self.connection is None:
            return self._store.send_requests(requests, self.timeout)
        return self._store._send_batch_in_transaction(self.connection, requests)

    def now(self) -> datetime:
        if self.connection is None:
            return self._store.now(timeout=self.timeout)
        return self.send_request(Ping()).now

    def job_states(self, jobs: Iterable[str], counted: int) -> dict[str, JobState | StoreError]:
        if self.connection is None:
            return self._store.job_states(jobs, counted, self.timeout)
        names = tuple(jobs)
        return dict(zip(names, self.send_request(GetJobStates(names, counted)), strict=True))

    def get(self, job: str, slot: datetime) -> Run | None:
        record = self.send_request(GetRun(job, check_slot(slot)))
        return None if record is None else record.to_run()

    def instances(self) -> list[Instance]:
        return self._store.instances(timeout=self.timeout)

    def instances_of(self, reports: list[Entry], now_ms: int) -> list[Instance]:
        return self._store._build_instances(reports, now_ms, self.timeout)

    def creation_ms(self) -> int | None:
        return self._store._creation_ms()

    def write_check(self, job: str) -> Request[Any]:
        return self._store._write_check(job)

    def location(self) -> object:
        return self._store._location()

    def is_in_database(self, database: Database) -> bool:
        return self._store._is_in_database(database)

    def lock_jobs(self, names: Collection[str]) -> bool:
        return self._store._lock_jobs(self.connection, names, self.timeout)

    def wait_for_instances(self, seconds: float) -> None:
        self._store._wait_for_instances(seconds)

    def wait_for_reruns(self, seconds: float) -> None:
        self._store._wait_for_reruns(seconds)

    # Hints

    @property
    def has_hints(self) -> bool:
        return self._store._has_hints

    def send_hints(self, hints: Iterable[str]) -> None:
        self._store._send_hints(hints)

    def open_hint_listener(self) -> HintListener:
        return self._store._open_hint_listener()

    # Checks of the store's health

    @property
    def has_start_check(self) -> bool:
        return self._store._has_start_check

    def check_at_start(self) -> Iterator[Finding]:
        return self._store._check_at_start(self.timeout)

    @property
    def can_fill_up(self) -> bool:
        return self._store._can_fill_up

    def read_usage(self) -> Usage | None:
        return self._store._read_usage(self.timeout)

    def check_indexes(self, *, is_thorough: bool = True) -> list[Finding]:
        return self._store._check_indexes(self.timeout, is_thorough=is_thorough)

    def try_a_job(self) -> list[Finding]:
        return self._store._try_a_job(self.timeout)
