"""Turn exceptions from application code into text, however unusual their classes are."""

import traceback
from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from types import TracebackType
from typing import Any

from leaselib._leases.formats.diagnostics import mask_and_shorten, shorten
from leaselib._util.formatting import escape_surrogates
from leaselib._util.masking import mask_start

MAX_LOGGED_TRACEBACK_LENGTH = 64 * 1024
MAX_PART_LENGTH = 4 * 1024
"""The limit for one frame or message, so that a huge message does not displace the rest of the traceback."""
MAX_SEARCHED_MEMBERS = 100_000  # A subclass can make a group contain itself.
MAX_CAUSE_LENGTH = 500
MAX_ALL_CAUSES_LENGTH = 2_000


@dataclass(frozen=True, slots=True)
class Failure:
    """An exception that ended a handler.

    Attributes:
        exception: The exception, for log handlers that format it themselves.
        summary: Its type and message.
        traceback: Its formatted traceback with the chained causes, and without local variables.
        try_number: Which try of a stored one-off has failed. It is 1 for any other run, and if the store was not read.
        has_next_try: Whether `ctx.retry_later()` has stored another try.
        gave_up_after: The number of tries, if this was the last that `ctx.retry_later()` allows.
        has_checkpoint: Whether the run had a checkpoint, which a rerun does not get.
        next_try_resumes: Whether the next try continues from that checkpoint.
    """

    exception: BaseException
    summary: str
    traceback: str
    try_number: int = 1
    has_next_try: bool = False
    gave_up_after: int | None = None
    has_checkpoint: bool = False
    next_try_resumes: bool = False

    def __str__(self) -> str:
        return self.traceback


def capture_failure(error: BaseException) -> Failure:
    """Format an exception for the store and the log."""
    summary = describe_error(error)
    frames = _from_application(error.__traceback__)
    try:
        lines = traceback.format_exception(type(error), error, frames)
    except Exception:  # noqa: BLE001  The exception's __getattr__ may raise.
        lines = [*traceback.format_tb(frames), summary]
    parts = [mask_and_shorten(line, MAX_PART_LENGTH) for line in lines]
    text = shorten("".join(parts), MAX_LOGGED_TRACEBACK_LENGTH).rstrip()
    text = escape_surrogates(text)  # A log file would reject a lone surrogate.
    return Failure(exception=error, summary=summary, traceback=text)


def _from_application(frames: TracebackType | None) -> TracebackType | None:
    """Skip the frames through which leaselib called the application's code."""
    while frames is not None and str(frames.tb_frame.f_globals.get("__name__")).startswith("leaselib."):
        frames = frames.tb_next
    return frames


def describe_error(error: BaseException) -> str:
    """Return `Type: message`. For a group, add one cause of each type, and the other causes on further lines."""
    own_text = _type_and_message(error)
    causes = _distinct_texts(_find_causes(error))
    if not causes:
        return own_text
    return f"{own_text}: {_format_causes(causes)}"


def _find_causes(error: BaseException) -> list[BaseException]:
    """Return the members of a group, at any depth, that are not groups themselves."""
    searched: list[BaseException] = []
    pending = deque(_group_members(error))
    while pending and len(searched) < MAX_SEARCHED_MEMBERS:
        member = pending.popleft()
        searched.append(member)
        pending.extend(_group_members(member))
    # The limit only ends the search for further members. Those that are still pending can be causes too.
    return [member for member in (*searched, *pending) if not _group_members(member)]


def _distinct_texts(errors: list[BaseException]) -> list[str]:
    """Return the errors' texts, sorted and without repeats, so that the order in which tasks failed has no effect."""
    texts = {_cut(_type_and_message(error), MAX_CAUSE_LENGTH) for error in errors}
    return sorted(texts)


def _format_causes(causes: list[str]) -> str:
    """Put an example of each type on the first line, and below it every cause that this line does not show in full."""
    if len(causes) == 1:
        return causes[0]
    examples = _example_of_each_type(causes)
    # Tables of runs and jobs truncate this line, so put the longest cause last.
    first_line = "; ".join(sorted(examples, key=len))
    others = [cause for cause in causes if cause not in examples]
    return _cut("\n".join([first_line, *others]), MAX_ALL_CAUSES_LENGTH)


def _example_of_each_type(causes: list[str]) -> list[str]:
    """Return the first line of one cause for each exception type. Of several causes, the last is used."""
    examples = {}
    for cause in causes:
        type_name = cause.partition(":")[0]
        examples[type_name] = cause.partition("\n")[0]
    return list(examples.values())


def _group_members(error: Any) -> list[BaseException]:
    with suppress(Exception):  # A subclass may override the attribute.
        if isinstance(error, BaseExceptionGroup):
            return list(error.exceptions)
    return []


def _cut(text: str, max_length: int) -> str:
    """Shorten a text, dropping the whole word at which the limit falls unless it is the first word."""
    return text if len(text) <= max_length else text[:max_length].rsplit(maxsplit=1)[0] + " ..."


def _type_and_message(error: BaseException) -> str:
    """Return `Type: message`, even if the exception's `__str__` raises."""
    try:
        message = mask_start(str(error))
    except BaseException:  # noqa: BLE001
        message = "<str() failed>"
    name = type(error).__name__
    return f"{name}: {message}" if message else name


def release_frames(error: BaseException) -> None:
    """Clear the local variables that an exception and its causes keep alive.

    One of them may be an open transaction on the store's own SQLite file, which would block recording the failure.
    """
    pending = [error]
    seen = set()
    while pending:
        current = pending.pop()
        if id(current) not in seen:
            seen.add(id(current))
            traceback.clear_frames(current.__traceback__)
            pending.extend(_linked_exceptions(current))


def _linked_exceptions(error: BaseException) -> list[BaseException]:
    linked = [error.__cause__, error.__context__]
    with suppress(Exception):  # Outside exception groups, this attribute can be anything.
        linked.extend(getattr(error, "exceptions", ()))
    return [other for other in linked if isinstance(other, BaseException)]
