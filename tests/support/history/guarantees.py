"""Check the guarantees that users rely on, using only what can be observed from outside a scheduler.

The seeded core and the stress tests share these checks. Callers decide when the cluster was healthy enough for a
time bound to apply.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass

from tests.support.history.base import Violation

RunKey = tuple[str, int]
"""A job name and a slot in milliseconds."""


@dataclass(frozen=True)
class DeadRun:
    """A run whose lease expired or was released.

    Attributes:
        resolved_ms: When the run was taken over or closed, or the end of the history if that never happened.
    """

    job: str
    slot_ms: int
    expired_ms: int
    resolved_ms: int


def check_slots(due: Iterable[RunKey], explained: Container[RunKey]) -> Iterator[Violation]:
    """Check that every due slot started a handler or has a reported reason why it did not."""
    for job, slot_ms in due:
        if (job, slot_ms) not in explained:
            yield Violation("L1", f"slot {slot_ms} of {job} did not run, and no reason was reported")


def check_takeover(run: DeadRun, allowed_ms: int) -> Iterator[Violation]:
    """Check that a dead run was taken over or closed within `allowed_ms` of the end of its lease."""
    waited_ms = run.resolved_ms - run.expired_ms
    if waited_ms > allowed_ms:
        subject = f"run {run.slot_ms} of {run.job} expired at {run.expired_ms}"
        yield Violation("L2", f"{subject} and waited {waited_ms} ms for a takeover; the limit is {allowed_ms} ms")


def check_starts(
    starts: Iterable[RunKey], stop_releases: Iterable[RunKey], max_attempts: Mapping[str, int]
) -> Iterator[Violation]:
    """Check that no run started more often than `max_attempts` plus its releases by `stop()`.

    The store's own count of hand-overs is not used, because a wrong release would raise it too.
    """
    releases = Counter(stop_releases)
    for (job, slot_ms), count in Counter(starts).items():
        allowed = max_attempts[job] + releases[job, slot_ms]
        if count > allowed:
            yield Violation("S10", f"run {slot_ms} of {job} started {count} times; the limit is {allowed}")


def check_one_off(job: str, runs: int, *, missed: bool, may_be_missed: bool) -> Iterator[Violation]:
    """Check that a stored one-off ran exactly once or, if its options limit its lateness, was reported as missed."""
    if missed and not may_be_missed:
        yield Violation("L18", f"{job} was reported as missed, although it runs however late it is")
    elif runs + missed != 1:
        yield Violation("L18", f"{job} had {runs} runs, and was {'also' if missed else 'not'} reported as missed")


def check_alerts(
    job: str, outages: Iterable[range], alerted: list[int], lost: Iterable[int] = ()
) -> Iterator[Violation]:
    """Check that no slot is reported as overdue twice, and that a slot within each outage of the job is.

    `lost` are the slots whose alerts failed after the store had recorded them.
    """
    for slot_ms, count in Counter(alerted).items():
        if count > 1:
            yield Violation("L19", f"slot {slot_ms} of {job} was reported as overdue {count} times")
    reported = [*alerted, *lost]
    for outage in outages:
        if not any(slot_ms in outage for slot_ms in reported):
            yield Violation("L19", f"{job} missed its slots from {outage.start} to {outage.stop} without an alert")
