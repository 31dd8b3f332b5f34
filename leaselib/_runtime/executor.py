"""Execution: what a handler's context belongs to, and what is told of an exception that ended a handler."""

from __future__ import annotations

import logging
import sys
import traceback
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple, cast

if TYPE_CHECKING:
    from leaselib._core import Attempt
    from leaselib._runtime.engine import Engine

TRACE_LENGTH = 64 * 1024
_log = logging.getLogger("leaselib.engine")


class Execution(NamedTuple):
    """An attempt, and the engine that runs it."""

    engine: Engine
    attempt: Attempt


def tidy_django() -> None:
    """In a program with Django: closes this thread's database connections that are lost or too old.

    Django does so around each request. A run is none, and a lost connection would fail all later runs of its thread.
    """
    database, conf = sys.modules.get("django.db"), sys.modules.get("django.conf")
    close = getattr(database, "close_old_connections", None)  # None: it is being imported
    try:
        if close is not None and conf is not None and conf.settings.configured:
            close()
    except Exception:  # noqa: BLE001  the run is what counts
        _log.exception("Django could not close the database connections of this thread")


def describe(error: BaseException) -> str:
    """`Type: text` of an exception, whatever its `__str__` does."""
    try:
        text = str(error)
    except BaseException:  # noqa: BLE001  a __str__ that raises
        text = "(its text can't be had)"
    return f"{type(error).__name__}: {text}" if text else type(error).__name__


class Trace(str):
    """The end of an exception's traceback, and the exception for handlers of logging that make a text of their own."""

    __slots__ = ("raised",)
    raised: BaseException


def trace_of(error: BaseException) -> Trace:
    """What log records tell of it."""
    try:
        lines = traceback.format_exception(error)
    except Exception:  # noqa: BLE001  a __getattr__ that raises
        lines = [*traceback.format_tb(error.__traceback__), describe(error)]
    trace = Trace("".join(lines)[-TRACE_LENGTH:].rstrip())
    trace.raised = error
    return trace


def let_go(error: BaseException) -> None:
    """Frees what the handler left open, such as a transaction on the store's own file: the frames of an exception, and
    of those that it came from, hold it. Called where it was caught, whose own frame it forgets.
    """
    if error.__traceback__ is not None:
        error.with_traceback(error.__traceback__.tb_next)  # a frozen dataclass refuses an assignment
    chain: list[BaseException | None] = [error]
    for link in chain:  # which grows meanwhile
        if link is not None:
            traceback.clear_frames(link.__traceback__)
            more = [link.__cause__, link.__context__]
            with suppress(Exception):  # only those of a group are sure to be there, and to be exceptions
                more += [one for one in cast(Any, link).exceptions if isinstance(one, BaseException)]
            chain += [other for other in more if not any(other is known for known in chain)]


def exit_status(error: BaseException) -> int:
    """With what a process ends that it ends."""
    code = error.code if isinstance(error, SystemExit) else 1
    return code if isinstance(code, int) else int(code is not None)
