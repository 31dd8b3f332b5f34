"""Pause or resume at once, also inside a transaction, so that no rollback undoes it.

If the job has changes that wait, those stay unwritten. The action applies to the job as it is stored, if it is, and the
commit applies it again after those changes.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from leaselib._leases.records import JobState
from leaselib._operations.settling import Settler
from leaselib._operations.storage import BoundStore
from leaselib._operations.transactions import hosts, journal
from leaselib._operations.transactions.changes import Deferred
from leaselib._operations.transactions.deferring import Deferrer
from leaselib._operations.transactions.routing import Route
from leaselib._operations.transactions.writing import Target
from leaselib._operations.updates import Edit, update_job
from leaselib._system.hosts import flask_sessions
from leaselib._util.logs import get_logger
from leaselib.errors import LeaselibError, UnknownJobError

_log = get_logger("leaselib.scheduler")


class PauseOrResume(NamedTuple):
    """A call of `pause` or `resume`, for one job, one handler or all jobs.

    Attributes:
        write: Makes the call on the store, with a connection or None.
        edit: Returns the same action as an edit of the named job, given the store and its time.
        ends_own_pause: Whether it is a resume that ends the job's own pause, if there is one.
    """

    name: str | None
    handler: str | None
    write: Callable[[Any], object]
    edit: Callable[[BoundStore, int], Edit]
    ends_own_pause: bool = False


def add_to_waiting_changes(
    action: PauseOrResume, name: str, target: Target, route: Route, deferrer: Deferrer
) -> PauseOrResume | None:
    """Have the commit apply the action after the job's waiting changes. Return what is left to do at once."""
    store = target.store
    seen, now_ms = deferrer.read_existing(name)
    stored = deferrer.read_stored(name)

    def has_own_pause(state: JobState) -> bool:
        return state.facts.own_pause(now_ms) is not None

    ends_unwritten_pause = action.ends_own_pause and has_own_pause(seen) and not has_own_pause(stored)
    acts_now = route.connection is None and stored.facts.is_stored and not ends_unwritten_pause

    def edit_on(bound: BoundStore) -> Edit:
        return action.edit(bound, now_ms).only_if(lambda state: state.facts.is_stored)

    def write(connection: Any) -> None:
        edit = edit_on(store.on(connection))
        edit.finish(update_job(store.on(connection), name, edit.plan))

    def prepare(settler: Settler) -> Edit:
        edit = edit_on(settler.store)
        if not acts_now:
            return edit
        repetition = Edit(edit.plan, lambda _is_changed: None)
        # A second resume would go on to exempt the job from a pause of all jobs.
        return repetition.only_if(has_own_pause) if action.ends_own_pause else repetition

    def defer_again() -> None:
        if journal.has_waiting_changes(store.client, name):
            with _logging_errors(action):
                Deferrer(target, Route(store, None, None)).defer([Deferred(name, prepare, defer_again=defer_again)])

    deferrer.defer([Deferred(name, prepare, defer_again=defer_again if route.connection is None else None)])
    return action._replace(write=write) if acts_now else None


def write_under_own_lock(action: PauseOrResume, store: BoundStore, wake: Callable[[], None]) -> bool:
    """Write on the connection that holds the write lock of the store's SQLite file. Return False if there is none.

    No other connection could write. No instance can start a job meanwhile either, so the action still takes effect at
    once. It is repeated after a rollback.
    """
    name, client = action.name, store.client
    is_for_all_jobs = name is None and action.handler is None  # That action takes no connection.
    # A job that its caller has written with `connection=` stays part of that transaction.
    has_joined = journal.joined_connection(client, name) and not journal.has_repeated_change(client, name)
    holder = None if is_for_all_jobs or has_joined else hosts.take_sqlite_lock(store)
    if holder is None:
        return False

    def repeat() -> None:
        with _logging_errors(action):
            if not write_under_own_lock(action, store, wake):
                action.write(None)
                wake()

    flask_sessions.enter_savepoints(holder)
    action.write(holder)
    # Later changes of the job join this write, unless they must stay behind changes that wait.
    names = [] if name is None or journal.has_waiting_changes(client, name) else [name]
    journal.Joined(client, holder, names, wake, repeat=repeat).add_to_transaction()
    return True


@contextmanager
def _logging_errors(action: PauseOrResume) -> Iterator[None]:
    """Surround the repetition after a rollback. An exception would hide the cause of that rollback."""
    try:
        yield
    except UnknownJobError:
        pass  # The rollback has withdrawn the job itself.
    except LeaselibError as error:
        subject = action.name or action.handler
        _log.error("A rollback has undone the pause or resume of %r. Repeat it. %s", subject, error)
