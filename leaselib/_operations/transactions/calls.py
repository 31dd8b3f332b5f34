"""Carry out a scheduler's calls that change stored jobs. Each writes now or leaves its change for the commit."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, TypeGuard

from leaselib._jobs.config.stored_job import PutArguments
from leaselib._jobs.missing.kinds import is_one_off
from leaselib._leases.records import JobState
from leaselib._leases.requests import GetJobStates
from leaselib._leases.views import Run
from leaselib._operations.cancel_and_purge import CancelAndPurge, named_runs, parse_slot_ms
from leaselib._operations.settling import Settler
from leaselib._operations.storage import BoundStore
from leaselib._operations.stored_jobs.deleting import Deletion
from leaselib._operations.stored_jobs.editing import Put, StoredJobs, check_deletable
from leaselib._operations.stored_jobs.enqueuing import NewOneOff
from leaselib._operations.stored_jobs.put_planning import plan_delete
from leaselib._operations.transactions import hosts, journal, pausing, writing
from leaselib._operations.transactions.changes import Deferred, Prepare
from leaselib._operations.transactions.deferring import Deferrer
from leaselib._operations.transactions.rollbacks import JobSnapshot
from leaselib._operations.transactions.routing import Route
from leaselib._operations.updates import Change, Edit
from leaselib._operations.waiting_one_offs import can_withdraw
from leaselib._system.hosts.django import transactions
from leaselib._util.logs import get_logger
from leaselib._util.validation import could_name_job
from leaselib.errors import ConfigurationError, LeaselibError, StoreError, UnknownJobError

_log = get_logger("leaselib.scheduler")


class JobChanges:
    """Makes the changes of one call of a scheduler."""

    def __init__(self, target: writing.Target, connection: Any, using: str | None) -> None:
        self._target = target
        self._store = target.store
        self.client = target.store.client
        self._route = Route(target.store, connection, using)
        self._deferrer = Deferrer(target, self._route)

    # Calls that follow the transaction

    def enqueue(self, job: NewOneOff) -> None:
        route = self._route
        if (followed := route.follow()) is not None:
            if not journal.has_calls(followed) and route.checks_writes(followed):
                writing.check_reachable(self._store.on(route.reader), job)
            journal.add_call(self._target, followed, [Deferred(job.name, job)])
            return
        if route.is_in_test_case:
            journal.Undo([JobSnapshot(self._store, JobState(job.name))]).add_to(route.atomic)
        # With autocommit off, Django reports no commit to wait for. A new job can join its transaction instead.
        connection = route.django_connection() if route.connection is None else route.connection
        if connection is None:
            writing.write(self._target, [Deferred(job.name, job)], is_committed=False)
        else:
            self._jobs(connection).put(job)
            self._after_write(connection, [job.name], partial(self._target.wake, job))

    def put(self, put: Put) -> bool:
        if self._route.waits_for(put.name):
            return self._deferrer.defer([Deferred(put.name, put)]) > 0
        return self.at_once(put.name, lambda connection: self._jobs(connection).put(put))

    def put_all(self, jobs: Iterable[PutArguments]) -> int:
        route = self._route
        puts: Iterable[Put] = (Put.of_item(self.client, job) for job in jobs)
        if route.follow():
            puts = _validate_all(puts)
        waiting: list[Deferred] = []
        joined_earlier: list[Put] = []
        written: list[str] = []
        may_join_transaction = route.connection is not None and not route.is_direct

        def written_now() -> Iterator[Put]:
            """Yield the jobs lazily, because there may be millions. Set aside those that take another route."""
            for put in puts:
                if route.waits_for(put.name):
                    waiting.append(Deferred(put.name, put))
                elif self._before_write(put.name, route.connection) is not route.connection:
                    joined_earlier.append(put)
                else:
                    if may_join_transaction:
                        written.append(put.name)
                    yield put

        count = self._jobs(route.connection).put_all(written_now())
        if not route.follow():
            self._after_write(route.connection, written, self._target.wake)
        return count + self._deferrer.defer(waiting) + sum(map(self.put, joined_earlier))

    def delete(self, name: str) -> bool:
        if not could_name_job(name):
            return False
        if self._route.waits_for(name):
            return self._deferrer.defer([Deferred(name, partial(self.deletion, name), self._check_deletion)]) > 0
        return self.at_once(name, lambda connection: self._jobs(connection).delete(name), wakes=False)

    def deletion(self, name: str, settler: Settler) -> Edit:
        """Return the edit that deletes a stored job."""
        deletion = Deletion(settler.store, settler)

        def plan(state: JobState, now_ms: int) -> Change | None:
            check_deletable(self._store, state)
            return deletion.plan(state, now_ms)

        return Edit(plan, partial(deletion.finish, name))

    def _check_deletion(self, state: JobState, now_ms: int) -> Change | None:
        check_deletable(self._store, state)
        return plan_delete(state, now_ms)

    def cancel(self, action_on: Callable[[BoundStore], CancelAndPurge], name: str, slot: Any) -> list[Run] | None:
        """Cancel a stored one-off at the commit, and return its runs. Return None if the call does not wait."""
        if not self._may_wait(name, is_one_off):
            return None
        state, now_ms = self._deferrer.read(name)
        if isinstance(state, StoreError):
            raise state
        slot_ms = parse_slot_ms(slot, now_ms)
        if state.facts.is_stored:
            if not is_one_off(state):  # This changes only runs, so it does not overtake the job's waiting changes.
                return action_on(self._store).cancel_runs(name, named_runs(state, slot_ms))
        elif not journal.has_waiting_changes(self.client, name):
            return None
        deletes = state.facts.is_stored and can_withdraw(self._store, state, slot_ms, now_ms)

        def prepare(settler: Settler) -> Edit:
            deletion = self.deletion(name, settler)
            return action_on(settler.store).edit(name, slot_ms, deletion, waiting=state if deletes else None)

        self._deferrer.defer([Deferred(name, prepare, self._check_deletion if deletes else None)])
        return [run.to_run() for run in named_runs(state, None if deletes else slot_ms)]

    def defer(self, name: str, prepare: Prepare, only_if: Callable[[JobState], bool] = lambda _state: True) -> bool:
        """Have the commit edit a stored job. Return False if the call does not wait, as for a job in code."""
        if not self._may_wait(name, only_if):
            return False
        state, _ = self._deferrer.read(name)
        if isinstance(state, StoreError):
            return False  # Some actions can change a malformed job.

        def prepare_for_stored_job(settler: Settler) -> Edit:
            edit = prepare(settler)

            def plan(state: JobState, now_ms: int) -> Change | None:
                if not state.facts.is_stored:
                    raise UnknownJobError(f"This store has no job {name!r}. It has been deleted.")
                return edit.plan(state, now_ms)

            return Edit(plan, edit.finish)

        if journal.has_waiting_changes(self.client, name):
            self._deferrer.read_existing(name)
        if not state.facts.is_stored or not only_if(state):
            return False
        self._deferrer.defer([Deferred(name, prepare_for_stored_job)])
        return True

    def _may_wait(self, name: str, only_if: Callable[[JobState], bool]) -> bool:
        """Return False for a call that acts at once, if that is clear without a read in the caller's transaction.

        On a shared SQLite file, that read takes the write lock, for which such a call would then wait in vain.
        """
        transaction = self._route.waits_for(name) if self._may_be_stored(name) else None
        if transaction is None:
            return False
        has_unseen_changes = self._route.is_in_test_case or journal.has_waiting_changes(self.client, name)
        if has_unseen_changes or not hosts.shares_sqlite_file(self._store, transaction):
            return True
        (state,) = self._store.send_request(GetJobStates((name,), counted=1))
        return isinstance(state, StoreError) or (state.facts.is_stored and only_if(state))

    def run_after_changes(self, name: str, run_now: Callable[[], str]) -> bool:
        """If a job's changes wait, ask for an extra run once they are stored. Return whether they wait."""
        if not journal.has_waiting_changes(self.client, name):
            return False

        def start(_is_changed: bool) -> None:
            try:
                outcome = run_now()
            except LeaselibError as error:  # The rows are committed, so the caller must not fail.
                outcome = str(error)
            if outcome not in ("won", "queued"):
                _log.warning("After the commit, run_now() could not start job %r: %s", name, outcome)

        self._deferrer.defer([Deferred(name, lambda _settler: Edit(lambda _state, _now_ms: None, start))])
        return True

    def defer_all(self, names: Iterable[str], prepare: Callable[[str, Settler], Edit]) -> tuple[int, list[str]]:
        """Have the commit edit some jobs. Return how many would change, and the jobs whose edit does not wait."""
        waiting, others = [], []
        for name in names:
            if self._route.waits_for(name):
                waiting.append(Deferred(name, partial(prepare, name)))
            else:
                others.append(name)
        return self._deferrer.defer(waiting), others

    # Calls that act at once

    def at_once[T](self, name: str | None, write: Callable[[Any], T], *, wakes: bool = True) -> T:
        """Call `write(connection)` for a change that does not wait. With `wakes`, the instance then looks for jobs."""
        connection = self._before_write(name, self._route.connection)
        result = write(connection)
        self._after_write(connection, [] if name is None else [name], self._target.wake if wakes else lambda: None)
        return result

    def pause_or_resume(self, action: pausing.PauseOrResume) -> None:
        name, route = action.name, self._route
        has_waiting_changes = journal.has_waiting_changes(self.client, name)
        if name is not None and has_waiting_changes:
            at_once = pausing.add_to_waiting_changes(action, name, self._target, route, self._deferrer)
            if at_once is None:
                return
            action = at_once
        if route.connection is None and pausing.write_under_own_lock(action, self._store, self._target.wake):
            return
        if has_waiting_changes:
            action.write(None)
            self._target.wake()
        else:
            self.at_once(name, action.write)

    def _before_write(self, name: str | None, connection: Any) -> Any:
        """Return the connection for a job's change that does not wait."""
        if self._route.is_direct:
            return connection
        connection = journal.before_action(self.client, name, connection)
        if connection is not None or not self._may_be_stored(name):
            return connection
        # Have the test's rollback undo this change. Inside the application's own `atomic()`, skip that, because the
        # block's rollback would then undo it too, unlike in production.
        if self._route.is_in_test_case and not transactions.will_commit(self._route.atomic):
            journal.Undo([JobSnapshot.take(self._store, name)]).add_to(self._route.atomic)
        return None

    def _after_write(self, connection: Any, names: Sequence[str], wake: Callable[[], None]) -> None:
        """Wake the instance as soon as it can see the write."""
        if connection is None or not journal.Joined(self.client, connection, names, wake).add_to_transaction():
            wake()

    def _may_be_stored(self, name: str | None) -> TypeGuard[str]:
        return name is not None and could_name_job(name) and self.client.local_jobs.get(name) is None

    def _jobs(self, connection: Any) -> StoredJobs:
        return StoredJobs(self._store.on(connection))


def _validate_all(puts: Iterable[Put]) -> list[Put]:
    valid: list[Put] = []
    try:
        for put in puts:
            valid.append(put)  # noqa: PERF402  The error needs the index.
    except ConfigurationError as error:
        raise ConfigurationError(f"The job at index {len(valid)} is invalid. No job has been put. {error}") from None
    return valid
