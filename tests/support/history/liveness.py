"""Check time bounds and resource use. Callers supply the measurements and decide when a bound applies."""

import math
from collections.abc import Hashable, Iterable, Iterator, Mapping

from leaselib import Run
from leaselib._util.clock import to_ms
from tests.support.history.base import Violation

Slot = tuple[str, int]
ABORT_DELAY_MS = 250
"""The allowed delay between the local lease deadline and the abort of the handler."""
START_DELAY_MS = 100
"""The allowed delay between a won claim and the start of the handler."""
CLOCK_STEP_DELAY_MS = 1_000
"""The time within which an instance must notice a step of its clock."""
SLOW_STORE_DELAY_MS = 90_000
"""How long a slow store may delay a start or a takeover: thirty replies of three seconds."""
MAX_BURST = 3
"""The allowed requests per subject in the first second after an outage, in addition to heartbeats."""


def slot_deadlines(deadlines: Mapping[Slot, int], handled: Mapping[Slot, int]) -> Iterator[Violation]:
    """Check that the slots that were handled met their deadlines."""
    for (job, slot_ms), deadline_ms in deadlines.items():
        handled_ms = handled.get((job, slot_ms), deadline_ms)
        if handled_ms > deadline_ms:
            yield Violation("L1", f"slot {slot_ms} of {job} was handled {handled_ms - deadline_ms} ms too late")


def dead_runs(records: Iterable[Run], now_ms: int, allowed_ms: int) -> list[Violation]:
    """Check that no run is still running more than `allowed_ms` after the end of its lease."""
    return [
        Violation("L2", f"{run.job} {to_ms(run.slot)}, attempt {run.attempt}, is running {over_ms} ms after its lease")
        for run in records
        if run.status == "running" and (over_ms := now_ms - to_ms(run.lease_end)) > allowed_ms
    ]


def soon(identifier: str, what: str, since_ms: int, at_ms: int, allowed_ms: int, woke_ms: int = 0) -> list[Violation]:
    """Check that `at_ms` is within `allowed_ms` of `since_ms`, or of `woke_ms` if the process was frozen until then."""
    took_ms = at_ms - max(since_ms, woke_ms)
    if took_ms <= allowed_ms:
        return []
    return [Violation(identifier, f"{what} after {took_ms} ms; the limit is {allowed_ms} ms")]


def request_burst(
    instance: str, requested: Mapping[Hashable, int], heartbeats: Mapping[Hashable, int]
) -> list[Violation]:
    """Check an instance's request counts, by subject, in the first second after an outage."""
    allowed = sum(MAX_BURST + heartbeats.get(subject, 0) for subject in requested)
    total = sum(requested.values())
    if total <= allowed:
        return []
    return [Violation("L10", f"{instance} sent {total} requests about {len(requested)} subjects after an outage")]


def job_progress(job: str, outcomes: Mapping[str, int]) -> list[Violation]:
    """Check, from the counts of claim outcomes, that a job is not refused every slot as too old."""
    refused = outcomes.get("superseded", 0) + outcomes.get("late", 0)
    if refused < 2 or refused < sum(outcomes.values()):
        return []
    return [Violation("L16", f"{job} is stuck: all {refused} claims of its slots were refused as too late")]


def manual_runs(job: str, requested: int, started: int) -> list[Violation]:
    """Check that no more manual runs started than were requested."""
    if started <= requested:
        return []
    return [Violation("S35", f"{started} manual runs of {job} started, but {requested} were requested")]


def waits(waited_ms: Iterable[int], max_ms: int, p99_ms: int) -> list[Violation]:
    """Check the longest lock wait against `max_ms` and the 99th percentile against `p99_ms`."""
    ordered = sorted(waited_ms)
    p99 = ordered[math.ceil(len(ordered) * 0.99) - 1]
    longest = ordered[-1]
    if p99 <= p99_ms and longest <= max_ms:
        return []
    return [Violation("L13", f"{len(ordered)} lock waits had a p99 of {p99} ms and a maximum of {longest} ms")]


def stale_takeovers(ended: Iterable[tuple[str, Slot, int]], allowed_ms: int) -> Iterator[Violation]:
    """Check pending takeovers of ended runs, given as (instance, run, milliseconds since the run ended)."""
    for instance, (job, slot_ms), ago_ms in ended:
        if ago_ms > allowed_ms:
            yield Violation("L9", f"{instance} still watches slot {slot_ms} of {job}, which ended {ago_ms} ms ago")


def left_over(
    owner: str, before: Mapping[str, int], after: Mapping[str, int], allowed_growth: Mapping[str, int] | None = None
) -> Iterator[Violation]:
    """Check that resource counts are unchanged, or within `allowed_growth` for the resources listed there."""
    for name, count in before.items():
        if allowed_growth is not None and name in allowed_growth:
            leaked = after[name] > count + allowed_growth[name]
        else:
            leaked = after[name] != count
        if leaked:
            yield Violation("L12", f"{owner} held {count} {name} before and holds {after[name]} now")
