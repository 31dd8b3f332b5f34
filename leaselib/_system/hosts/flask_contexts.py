"""Tear down the Flask contexts of a handler or listener: those around its call, and those that it leaves pushed.

If a teardown fails to commit changes, the call's work is not done, so that error becomes the call's. Any other error is
only logged, because failing the call would repeat work that is done, or hide the call's own error. A database restart
is enough for such an error, because Flask-SQLAlchemy's teardown rolls back even a read.

Flask-SQLAlchemy finds its session by the `id()` of the application context. Without a complete teardown, a later
context at the same address would inherit the session, with its uncommitted rows.
"""

import linecache
import re
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, closing, suppress
from contextvars import Context, copy_context
from functools import partial
from traceback import FrameSummary, extract_tb, walk_tb
from typing import Any

from leaselib._system.hosts import flask_sessions
from leaselib._system.hosts.internals import best_effort
from leaselib._util.logs import get_logger
from leaselib.errors import StoreError

_COMMIT = re.compile(rb"""\bcommit\(|["']COMMIT\b""", re.IGNORECASE)

_log = get_logger("leaselib.engine")


def guard_if_flask_context(manager: AbstractContextManager[object]) -> AbstractContextManager[object]:
    """Apply `GuardedContext` to a context of Flask that the option `around` has created. Return others as they are.

    Any other manager may commit the handler's work on exit, so its errors must fail the run. So may a subclass.
    """
    return GuardedContext(manager) if type(manager).__module__ == "flask.ctx" else manager


class GuardedContext:
    """Enters a Flask context for a block, and only logs an error of its teardown, unless that is a failed commit."""

    def __init__(self, context: AbstractContextManager[object]) -> None:
        self._context = context

    def __enter__(self) -> None:
        flask_sessions.watch_any_session()
        self._context.__enter__()

    def __exit__(self, kind: Any, error: BaseException | None, traceback: Any) -> None:
        if (failure := _tear_down(partial(self._context.__exit__, kind, error, traceback), error)) is not None:
            raise failure


def _tear_down(pop: Callable[[], object], call_error: BaseException | None) -> Exception | None:
    """Pop the current context. Return the teardown's error if it must fail the call, and otherwise log it."""
    while_pushed = copy_context()
    with flask_sessions.recording_commits() as commits:
        try:
            pop()
        except Exception as error:  # noqa: BLE001
            is_failure = call_error is None and (any(commits.values()) or _is_from_other_commit(error, bool(commits)))
            for session, _ in commits:  # After a failed commit, a `scoped_session` would fail its thread's next job.
                with suppress(Exception), closing(session):
                    session.rollback()  # After a refused COMMIT, `close` alone leaves SQLite's transaction open.
            while_pushed.run(_discard_session)
            if is_failure:
                return error
            _log.exception(
                "Could not tear down the Flask context of a job, listener or alert function. The call's outcome stands."
            )
    return None


def _is_from_other_commit(error: BaseException | None, has_session_events: bool) -> bool:
    """Return whether an error comes from, or follows, a failed `commit()` that the events of sessions do not judge.

    A driver's connection has no events, so its commit is assumed to have changes.
    """
    while error is not None:
        modules = [frame.f_globals.get("__name__") for frame, _ in walk_tb(error.__traceback__)]
        # A StoreError means that the session has committed its rows, but that its jobs may be lost.
        if has_session_events and "sqlalchemy.orm.session" in modules and not isinstance(error, StoreError):
            error = getattr(error, "orig", None) or error  # Also skip the driver's error that SQLAlchemy has wrapped.
        elif _is_of_a_database(error) and any(map(_is_in_commit, extract_tb(error.__traceback__))):
            return True
        error = error.__context__
    return False


def _is_of_a_database(error: BaseException) -> bool:
    """Recognize a database error by the names of its classes. An application's `commit` may also clear a cache."""
    names = {kind.__name__ for kind in type(error).__mro__}
    return isinstance(error, StoreError) or not names.isdisjoint(("DatabaseError", "InterfaceError", "SQLAlchemyError"))


def _is_in_commit(frame: FrameSummary) -> bool:
    """Return whether a frame has failed in a call of `commit`, which in sqlite3 and psycopg2 has no frame itself."""
    lines = [line.encode() for line in linecache.getlines(frame.filename)[(frame.lineno or 1) - 1 : frame.end_lineno]]
    failed_expression = b"".join([*lines[:-1], lines[-1][: frame.end_colno]])[frame.colno :] if lines else b""
    return _COMMIT.search(failed_expression) is not None


@best_effort("Flask-SQLAlchemy", "discard a session after a failed teardown")
def _discard_session() -> None:
    """Remove `db.session`. Flask skips the remaining teardown functions after one has raised."""
    db = sys.modules["flask"].current_app.extensions.get("sqlalchemy")
    if hasattr(db, "session"):  # Other packages use the same key.
        with suppress(Exception):  # The connection may be dead. Then `remove` raises, and keeps the session.
            db.session.remove()
        db.session.registry.clear()


def call_and_pop_contexts(function: Callable[..., object], *arguments: object) -> None:
    """Call a function, and pop the contexts that it leaves. Teardown functions receive its exception."""
    before = copy_context()
    try:
        function(*arguments)
    except BaseException as error:
        _pop_contexts(before, error)
        raise
    if (failure := _pop_contexts(before, None)) is not None:
        raise failure


def _pop_contexts(before: Context, error: BaseException | None) -> BaseException | None:
    """Pop the contexts that were pushed since `before`. Return the call's error, or else that of a failed commit."""
    if "flask.globals" in sys.modules:
        with best_effort("Flask", "tear down the contexts that a call leaves pushed"):
            while (context := _innermost_context(before)) is not None:
                if (failure := _tear_down(partial(context.pop, error), error)) is not None:
                    error = failure
                if _innermost_context(before) is context:  # It cannot be popped.
                    break
    return error


def _innermost_context(before: Context) -> Any:
    """Return the next context to pop among those that were pushed since `before`, or None if none remains."""
    app, request = _current_contexts()
    if app is None:
        return None
    app_before, request_before = before.run(_current_contexts)
    if request is None or request is request_before:  # No request context is new, but the application context may be.
        return None if app is app_before else app
    if app is not app_before and _covers_request(app, request):
        return app
    return request  # Popping it also pops the application context that it has pushed, if any.


def _current_contexts() -> tuple[Any, Any]:
    """Return the application context and the request context. Each may be None."""
    flask: Any = sys.modules.get("flask")
    is_imported = hasattr(flask, "has_request_context")  # Another thread may still be importing it.
    if not is_imported or not flask.has_app_context():
        return None, None
    request = flask.globals.request_ctx._get_current_object() if flask.has_request_context() else None
    return flask.globals.app_ctx._get_current_object(), request


def _covers_request(app: Any, request: Any) -> bool:
    """Return whether the application context `app` must be popped before `request`.

    Pushing a request context can also push an application context, which `request.pop()` expects to find on top. If
    `app` was pushed later, it is in the way.
    """
    with best_effort("Flask", "tear down nested contexts in the right order"):
        _, app_of_request = request._cv_tokens[-1]
        return app_of_request not in (None, app)
    return False
