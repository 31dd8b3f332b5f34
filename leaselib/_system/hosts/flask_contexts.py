"""Tear down the Flask contexts of a handler or listener: those around its call, and those that it leaves pushed.

A teardown that raises is only logged. The call has ended by then, so failing it would repeat work that is done, or hide
the call's own error. A database restart is enough, because Flask-SQLAlchemy's teardown rolls back even a read.

Flask-SQLAlchemy finds its session by the `id()` of the application context. Without a complete teardown, a later
context at the same address would inherit the session, with its uncommitted rows.
"""

import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from contextvars import Context, copy_context
from functools import partial
from typing import Any

from leaselib._system.hosts.internals import best_effort
from leaselib._util.logs import get_logger
from leaselib._util.observers import Observation, observer

_log = get_logger("leaselib.engine")


def guard_if_flask_context(manager: AbstractContextManager[object]) -> AbstractContextManager[object]:
    """Apply `guard_teardown` to a context of Flask that the option `around` has created. Return others as they are.

    Any other manager may commit the handler's work on exit, so its errors must fail the run. So may a subclass.
    """
    return guard_teardown(manager) if type(manager).__module__ == "flask.ctx" else manager


@observer
def guard_teardown(context: AbstractContextManager[object]) -> Observation:
    """Enter a Flask context for the block, and only log an error of its teardown."""
    context.__enter__()
    error = yield
    details = (None, None, None) if error is None else (type(error), error, error.__traceback__)
    _tear_down(partial(context.__exit__, *details))


def _tear_down(pop: Callable[[], object]) -> None:
    """Pop the current context. If that raises, log the error and discard the context's session."""
    while_pushed = copy_context()
    try:
        pop()
    except Exception:  # noqa: BLE001
        _log.exception(
            "Could not tear down the Flask context of a job, listener or alert function. The call's outcome stands."
        )
        while_pushed.run(_discard_session)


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
    finally:
        if "flask.globals" in sys.modules:
            _pop_contexts(before, sys.exc_info()[1])


@best_effort("Flask", "tear down the contexts that a call leaves pushed")
def _pop_contexts(before: Context, error: BaseException | None) -> None:
    while (context := _innermost_context(before)) is not None:
        _tear_down(partial(context.pop, error))
        if _innermost_context(before) is context:  # It cannot be popped.
            return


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
