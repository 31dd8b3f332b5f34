"""The *tallies*, in which instances count the runs of each handler. `_monitoring.reports.activity` adds them up.

An instance has about one entry for each hour in which it has run stored jobs. The entry has a `Tally` for each handler.
Time is divided into *buckets* of five minutes, which are numbered from 1970 on the store's clock.

Nobody samples the backlog, which is the number of due jobs that have not started. Instead, a tally records when its
jobs became due and when they started. So it also describes a time at which no instance was running.
The key `backlog` has these changes by bucket. The optional key `waits` has them by *tick*, so that a chart can show a
peak within a bucket. Old entries lack it.
"""

import json
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Any

from leaselib._leases.formats.decoding import required
from leaselib._leases.formats.entries import Entry

BUCKET_MS = 300_000
TICK_MS = 2_000
BUCKETS_PER_HOUR = 12
BUCKETS_PER_DAY = 24 * BUCKETS_PER_HOUR
RETENTION_MS = BUCKETS_PER_DAY * BUCKET_MS
"""No report needs an entry that was written longer ago."""
MAX_ENTRIES = 5_000
"""The store evicts the oldest entries beyond this number, in case no instance deletes them."""

BIN_DURATIONS_MS = tuple(2 ** (number / 4) - 1 for number in range(128))
"""The duration in the middle of each *bin* of a histogram. There are four bins to a doubling, for up to 41 days."""
BIN_ENDS_MS = tuple(2 ** ((number + 0.5) / 4) - 1 for number in range(len(BIN_DURATIONS_MS) - 1))
"""Where each bin ends, except the last one, which has all longer durations."""
_DECODER = json.JSONDecoder()


@dataclass(slots=True)
class Tally:
    """What an instance has counted for one handler. Each key is a bucket, except in `tick_changes`.

    Attributes:
        successes: A histogram of the runs that have succeeded, with the number of runs in each bin of durations.
        failures: The number of runs that have failed.
        backlog_changes: The number of jobs that became due, minus the number that started. It covers only the jobs
            that this instance has started.
        tick_changes: The same by tick, with the jobs that have waited for a tick or longer.
    """

    successes: dict[int, list[int]] = field(default_factory=dict)
    failures: dict[int, int] = field(default_factory=Counter)
    backlog_changes: dict[int, int] = field(default_factory=Counter)
    tick_changes: dict[int, int] = field(default_factory=Counter)


def encode_tallies(tallies: Mapping[str, Tally]) -> str:
    """Return the text of an entry with these tallies, which are given by handler."""
    fields: dict[str, dict[str, Any]] = {}
    for handler, tally in tallies.items():
        successes = {bucket: _pack(histogram) for bucket, histogram in tally.successes.items()}
        fields[handler] = {"successes": successes, "failures": tally.failures, "backlog": tally.backlog_changes}
        if waits := _pack_ticks(tally.tick_changes):
            fields[handler]["waits"] = waits
    return json.dumps(fields, separators=(",", ":"))


def handlers_in(entry: Entry) -> list[str]:
    """Return the handlers of an entry, or raise one of `DECODE_ERRORS`."""
    return list(json.loads(entry.text).keys())


def decode_tally(entry: Entry, handler: str) -> Tally:
    """Parse only one handler's part of an entry, or raise one of `DECODE_ERRORS`, as when it has no such part.

    The search relies on the separators that `encode_tallies` writes. It cannot match inside another handler's name, in
    which a quote would be escaped.
    """
    text, key = entry.text, f'{json.dumps(handler)}:{{"successes"'
    key_start = 1 if text.startswith(key, 1) else text.index(f",{key}") + 1
    fields, _ = _DECODER.raw_decode(text, key_start + len(json.dumps(handler)) + 1)
    successes = {int(bucket): _unpack(packed) for bucket, packed in fields["successes"].items()}
    tally = Tally(successes, _by_bucket(fields["failures"]), _by_bucket(fields["backlog"]))
    waits = [required(number, int) for number in fields.get("waits", ())]
    tally.tick_changes = dict(zip(accumulate(waits[::2]), waits[1::2], strict=True))
    if min(tally.failures.values(), default=0) < 0:
        raise ValueError("a number of failures is negative")
    return tally


def _by_bucket(numbers: dict[str, Any]) -> dict[int, int]:
    return {int(bucket): required(number, int) for bucket, number in numbers.items()}


def _pack_ticks(changes: Mapping[int, int]) -> list[int]:
    """Alternate each tick's distance from the last with its change. So `{90: 5, 93: -5}` becomes `[90, 5, 3, -5]`."""
    packed = []
    last_tick = 0
    for tick, change in sorted(changes.items()):
        if change:
            packed += [tick - last_tick, change]
            last_tick = tick
    return packed


def _pack(histogram: list[int]) -> list[int]:
    """Replace the leading zeros with their number. For example, `[0, 0, 0, 7, 1]` becomes `[3, 7, 1]`."""
    zeros = next(index for index, count in enumerate(histogram) if count)
    return [zeros, *histogram[zeros:]]


def _unpack(packed: list[int]) -> list[int]:
    zeros, *counts = packed
    required(sum(packed), int)  # The sum is an integer only if every item is.
    if min(packed) < 0 or zeros + len(counts) > len(BIN_DURATIONS_MS):
        raise ValueError("a histogram is out of range")
    return [0] * zeros + counts
