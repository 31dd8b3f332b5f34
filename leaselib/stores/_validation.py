"""The one judge of what stores keep, where anybody may have written.

A record that passes breaks neither the rules nor `Record.to_run`; one that doesn't concerns its own job alone.
"""

from __future__ import annotations

import functools
import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from datetime import datetime, timezone
from itertools import product
from typing import Any, TypeVar, get_args

from leaselib._model.enums import Reason, Status
from leaselib._model.records import ClaimRequest, ClaimResponse, JobMetadata, PastAttempt, Record, first_attempt
from leaselib._util.clock import to_ms

Read = TypeVar("Read")
FIRST_MS = to_ms(datetime.min.replace(tzinfo=timezone.utc))
LAST_MS = to_ms(datetime.max.replace(tzinfo=timezone.utc))
MAX_SAFE_INTEGER = 2**53  # whole numbers up to this are the same in every store: Lua has no other numbers than floats
_STATUSES, _REASONS = frozenset(get_args(Status)), frozenset(get_args(Reason))
_FIRST_TYPES = (str, int, str, int, int, str, str, int, int, int, bool, str, int)
_MAYBE_TEXT = (str, type(None))
_NO_NOTES: dict[str, Any] = {"ran": [], "skipped": [0, "", 0], "local": [0, ""], "keep": 0}
_NO_SETTING = (None, 0, "", "")
_TYPES = {(*_FIRST_TYPES, *last, tuple) for last in product((int, type(None)), _MAYBE_TEXT, _MAYBE_TEXT)}
"""The types that a record's fields may have together."""


def build_claim_response(
    call: ClaimRequest, outcome: Any, now_ms: int, epoch: str, ended: Iterable[int], run: Any, job_epoch: Any = None
) -> ClaimResponse:
    """What a server answered to a claim. Of a first attempt it tells the fence alone: the rest is known."""
    record = first_attempt(call, now_ms, run) if type(run) is int else run
    wait_ms = call.slot_ms - now_ms if outcome == "early" else 0
    return ClaimResponse(outcome, call.token, now_ms, epoch, record, wait_ms, tuple(sorted(ended)), job_epoch=job_epoch)


def validate_record(record: Record) -> Record:
    """The record itself, or a ValueError that shows it if this library wouldn't write it."""
    r = record
    if (
        tuple(map(type, r)) in _TYPES
        and FIRST_MS <= r.slot_ms <= LAST_MS
        and FIRST_MS <= r.started_ms <= LAST_MS
        and FIRST_MS <= r.lease_end_ms <= LAST_MS
        and 0 <= r.lease_ms <= MAX_SAFE_INTEGER
        and 0 <= r.fence <= MAX_SAFE_INTEGER
        and 0 <= r.handovers <= r.attempt <= MAX_SAFE_INTEGER
        and r.attempt > 0
        and r.status in _STATUSES
        and r.reason in _REASONS
        and (r.ended_ms is None) == (r.status == "running")
        and FIRST_MS <= (r.ended_ms or 0) <= LAST_MS
        and all(map(_is_sound_attempt, r.past))
        and (r.checkpoint is None or _is_json(r.checkpoint))
    ):
        return record
    raise ValueError(f"no run that leaselib writes: {tuple(record._replace(token='***'))!r:.300}")  # noqa: S106


def skip_invalid(read: Callable[[Any], Read], rows: Iterable[Any]) -> Iterator[Read]:
    """Those of what several wrote that can be read. Whoever asks for one alone is told what is wrong with it."""
    for row in rows:
        with suppress(ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError):
            yield read(row)


@functools.lru_cache(maxsize=10_000)  # between two starts of a job they mostly stay as they are
def decode_metadata(text: str) -> JobMetadata:
    """What a job's notes say, which nobody may change; or a ValueError, as above."""
    return validate_metadata(json.loads(text))


def validate_metadata(notes: Any) -> JobMetadata:
    """These notes themselves; or a ValueError, as above."""
    if type(notes) is dict:
        ran, (_, reason, _), (_, local), keep = (notes.get(name, value) for name, value in _NO_NOTES.items())
        (until_ms, *paused), (text, *changed) = notes.get("paused", _NO_SETTING), notes.get("schedule", _NO_SETTING)
        numbers = [*ran, keep, *notes.get("skipped", ())[::2], *notes.get("local", ())[:1], until_ms or 0]
        words = [reason, local, text or "", *paused[1:], *changed[1:]]
        exact = all(map(_is_exact, [*numbers, *paused[:1], *changed[:1]]))
        if len(ran) in (0, 2, 4) and len(paused) == len(changed) == 3 and exact and all(type(w) is str for w in words):
            return notes  # type: ignore[return-value]
    raise ValueError(f"no notes that leaselib writes: {notes!r:.300}")


def _is_exact(number: object) -> bool:
    return type(number) is int and abs(number) <= MAX_SAFE_INTEGER


def _is_sound_attempt(a: PastAttempt) -> bool:
    return (
        tuple(map(type, a)) == (int, str, int, int, str)
        and 0 < a.number <= MAX_SAFE_INTEGER
        and FIRST_MS <= a.started_ms <= LAST_MS
        and FIRST_MS <= a.ended_ms <= LAST_MS
        and a.outcome in ("expired", "handed-over")
    )


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except (ValueError, RecursionError):
        return False
    return True
