"""Plan reruns that wait in their job's record until an instance has a worker for them, and no pause holds them."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain, islice, takewhile
from typing import NamedTuple

from leaselib._model import lost_slots, repairs, run_requests
from leaselib._model.fleet import Fleet
from leaselib._model.metadata import LAST_REQUEST_KEY, QUEUED_DEADLINE_MS, REQUEST_KEY_PREFIX, RunRequest
from leaselib._model.records import JobState
from leaselib._model.repairs import Review
from leaselib._model.rules import MAX_KEPT_FAILURES, MIN_TIME_MS
from leaselib._model.slots import is_waiting_one_off
from leaselib._operations.manual_runs import MAX_PENDING_REQUESTS, new_request_id
from leaselib._operations.rerun_targets import read_review
from leaselib._operations.selection import SelectedState
from leaselib._operations.storage import Storage
from leaselib._operations.updates import Change

MAX_QUEUED_RERUNS = MAX_PENDING_REQUESTS - 10
"""The limit for one job. It leaves room for requests whose callers wait."""
MIN_RETENTION_MS = 7 * 86_400_000
"""How long a finished job is kept at least, so that it is not deleted while its rerun waits."""


class Choice(NamedTuple):
    """The slots to queue for a job, and why any that need a rerun were left out."""

    slots_ms: list[int]
    cause: str | None
    lacks_older_failures: bool = False

    @property
    def causes(self) -> list[str]:
        """The keys under which `BulkResult.skipped` counts the job."""
        return [cause for cause in (self.cause, "older" if self.lacks_older_failures else None) if cause]


class RerunPlanner:
    """Plans the queued reruns of each job, and remembers what it has chosen."""

    def __init__(self, store: Storage, timeout: float, selected: SelectedState, fleet: Fleet | None = None) -> None:
        self._store = store
        self._timeout = timeout
        self._choose = {"failed": _choose_last_failure, "failures": _choose_failures, "lost": _choose_lost}[selected]
        self._fleet = fleet or Fleet([])
        self.choices: dict[str, Choice] = {}

    def plan(self, state: JobState, now_ms: int) -> Change | None:
        """Return the change that queues a job's reruns, or None if it needs none."""
        if (cause := find_obstacle(state)) is not None:
            choice = Choice([], cause)
        else:
            review = read_review(self._store, state, self._timeout)
            choice = self._choose(review, now_ms)
            held_ms = find_held_ms(review, self._fleet)
            if held_ms.intersection(choice.slots_ms):
                choice = Choice([slot_ms for slot_ms in choice.slots_ms if slot_ms not in held_ms], "held")
        self.choices[state.job] = choice
        return plan_queue(state, choice.slots_ms, now_ms)


def find_obstacle(state: JobState) -> str | None:
    """Return why no rerun of a job may be queued, if so."""
    if state.facts.is_removed:
        return "removed"
    return "waiting" if is_waiting_one_off(state) else None


def find_held_ms(review: Review, fleet: Fleet) -> set[int]:
    """Return the slots that no bulk repair starts: their rerun was cancelled, or a hung call may still do the work."""
    return review.cancelled_ms() | fleet.hung_slots_ms(review.state.job)


def _choose_last_failure(review: Review, now_ms: int) -> Choice:
    if run_requests.pending(review.state, now_ms):
        return Choice([], "queued")
    if review.state.unfinished:
        return Choice([], "running")
    slots_ms = review.failed_slots_ms(now_ms)
    if not slots_ms or not review.state.facts.has_failed:
        return Choice([], _why_none(review))
    return Choice(slots_ms[-1:], "earlier" if len(slots_ms) > 1 else None)


def _why_none(review: Review) -> str | None:
    """Return why a selected job has no failure to rerun, or None if that needs no explanation."""
    state = review.state
    if not state.facts.has_failed:
        return "deleted" if lacks_older_failures(review) else None
    if state.unfinished:
        return "running"
    return "extra" if review.failures else "deleted"


def lacks_older_failures(review: Review) -> bool:
    """Return whether a job may have failed slots that its record no longer keeps."""
    kept_count = len(review.state.facts.failure_slots)
    is_incomplete = kept_count == MAX_KEPT_FAILURES or len(review.failures) < kept_count
    return is_incomplete and not repairs.is_repaired_by_one_run(review.state)


def _choose_failures(review: Review, now_ms: int) -> Choice:
    tried_ms = last_tried_ms(review)
    failed_ms = {*review.failed_slots_ms(now_ms), *lost_slots.failed_ms(review.state)}
    slots_ms = sorted(failed_ms, key=lambda slot_ms: (slot_ms <= tried_ms, slot_ms))
    if not slots_ms:
        return Choice([], _why_none(review))
    return fill_queue(review.state, slots_ms, now_ms)._replace(lacks_older_failures=lacks_older_failures(review))


def _choose_lost(review: Review, now_ms: int) -> Choice:
    state = review.state
    tried_ms = last_tried_ms(review)
    earlier_ms = takewhile(lambda slot_ms: slot_ms <= tried_ms, repairs.lost_slots_to_rerun(state))
    choice = fill_queue(state, chain(repairs.lost_slots_to_rerun(state, tried_ms), earlier_ms), now_ms)
    if choice.cause != "limit" and lost_slots.has_unknown_slots(state) and not repairs.has_covers_missed(state):
        return choice._replace(cause="schedule")
    return choice


def last_tried_ms(review: Review) -> int:
    """Return the slot whose rerun failed last. Reruns continue after it, so that it cannot keep others waiting."""
    return next((run.original_ms for run in reversed(review.failures) if run.rerun_of_ms is not None), MIN_TIME_MS)


def fill_queue(state: JobState, slots_ms: Iterable[int], now_ms: int) -> Choice:
    """Choose the first slots that are not being rerun, as far as the job's queue has room."""
    pending_count = len(run_requests.pending(state, now_ms))
    room = max(0, MAX_QUEUED_RERUNS - pending_count)
    taken_ms = run_requests.slots_being_rerun(state, now_ms)
    chosen_ms = list(islice((slot_ms for slot_ms in slots_ms if slot_ms not in taken_ms), room + 1))
    if len(chosen_ms) > room:
        return Choice(chosen_ms[:room], "limit")
    if taken_ms and not chosen_ms:
        return Choice([], "queued" if pending_count else "running")
    return Choice(chosen_ms, None)


def plan_queue(state: JobState, slots_ms: list[int], now_ms: int, id_prefix: str = "") -> Change | None:
    """Return the change that queues reruns, or None if there are none.

    Only a new request can repair one of these slots. So the guard omits the lists, which change with every rerun.
    """
    if not slots_ms:
        return None
    expected = state.facts.expected("version", "removed", "expires", LAST_REQUEST_KEY)
    return Change(queue_changes(state, sorted(slots_ms), now_ms, id_prefix), expected)


def plan_drop(state: JobState, now_ms: int) -> Change | None:
    """Return the change that drops a job's queued reruns, or None if none is waiting."""
    keys = run_requests.queued(state, now_ms)
    return Change(dict.fromkeys(keys), state.facts.expected(*keys)) if keys else None


def queue_changes(state: JobState, slots_ms: Iterable[int], now_ms: int, id_prefix: str = "") -> dict[str, object]:
    """Return the metadata changes that queue reruns. Their deadlines give release 0.4 the order."""
    facts = state.facts
    changes: dict[str, object] = {}
    for position, slot_ms in enumerate(slots_ms):
        changes[LAST_REQUEST_KEY] = request_id = id_prefix + new_request_id()
        request = RunRequest(deadline_ms=QUEUED_DEADLINE_MS + position, rerun_of_ms=slot_ms)
        changes[REQUEST_KEY_PREFIX + request_id] = request.to_json()
    if changes and facts.expires_ms is not None:
        changes["expires"] = max(facts.expires_ms, now_ms + MIN_RETENTION_MS)
    return changes
