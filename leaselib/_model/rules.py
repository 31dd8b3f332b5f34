"""The lease rules, as plain functions: given what the store knows of a job, its clock and a request, they answer.

This module is the specification in code. MemoryStore and SQLiteStore execute it; the Lua and SQL of the other stores
are held against it by tests, and where they differ, this is right. It owns nothing, reads no clock, and is called by
whichever thread holds the store's transaction.

The numbers in the comments are those of the rules in README.md beside this file.
"""

from __future__ import annotations

from typing import Any, Literal, NamedTuple, get_args

from leaselib._model.enums import Outcome, SkipReason
from leaselib._model.records import (
    ClaimRequest,
    ClaimResponse,
    JobRecord,
    PastAttempt,
    Record,
    first_attempt,
    truncate_error,
)

LATE_TOLERANCE_MS = 10_000
"""Rule 6: how far over its allowed lateness a claim may be when the store judges it."""
EARLY_MS = 1_000
"""A slot this far ahead of the store's clock may be started; one further ahead is `early` and "in the future"."""
TRIM_MARGIN_MS = 60_000
"""Runs are kept this much longer than the latest claim that could still ask for them."""
TRIM_BATCH = 16
"""A claim trims at most so many runs, so that its cost doesn't grow with history."""
LOG_ENTRIES = 20
"""So many ended attempts are remembered with a run; the oldest go first."""
MOST_RUNNING = 1_000
"""A claim looks at so many unfinished runs at most, and takes the others for alive: after a crash there may be many."""
LEAST_GAP_MS = 60_000
"""Shorter gaps between what ran are not remembered, which saves frequent jobs a part of each claim."""
YOUNG_MS = 120_000
"""Notices that are younger stay on the board, however many there are: some instances may not have read them."""
MIN_TIME_MS = -62_135_596_800_000
"""No slot comes before: the year 1."""


class ClaimSnapshot(NamedTuple):
    """What a claim has to know of a job; bounded, whatever the length of its history."""

    meta: JobRecord
    run: Record | None  # the one that is asked for
    running: tuple[Record, ...]  # every other one whose status is running, but no more than MOST_RUNNING + 1
    newest_ms: int | None  # the highest slot of the job's runs at or before `horizon_ms(now)`
    trimmable: tuple[int, ...] = ()  # the oldest ended slots that may go now, `trim_limit` of them at most


class Decision(NamedTuple):
    """A claim's answer, and what has to be written in the same step."""

    answer: ClaimResponse
    puts: tuple[Record, ...]
    meta: JobRecord | None  # None if it stays as it is
    drop: tuple[int, ...]  # trimmed slots


def horizon_ms(now_ms: int) -> int:
    """Slots after this are in the store's future: they don't count as newer runs, and can't be started."""
    return now_ms + EARLY_MS


def trim_before_ms(request: ClaimRequest, now_ms: int) -> int:
    """Only ended runs of slots before this may be trimmed: no claim can ask for them any more."""
    return now_ms - request.keep_ms - LATE_TOLERANCE_MS - TRIM_MARGIN_MS


def trim_limit(request: ClaimRequest, meta: JobRecord) -> int:
    """How many runs this claim may trim, if it starts a new run."""
    return max(0, min(TRIM_BATCH, meta.ended - request.history_size))


def claim(view: ClaimSnapshot, request: ClaimRequest, now_ms: int, epoch: str) -> Decision:
    """Rules 1, 3, 5 and 6: decides a claim, atomically with respect to every other operation on the job."""
    puts = {  # lease ends further away than the lease is long: the store's clock was set back
        run.slot_ms: run._replace(lease_end_ms=now_ms + run.lease_ms)
        for run in (*view.running, view.run)
        if run is not None and run.live(now_ms + run.lease_ms)
    }
    if puts:
        running = tuple(puts.get(other.slot_ms, other) for other in view.running)
        view = view._replace(run=view.run and puts.get(view.run.slot_ms, view.run), running=running)

    outcome, run = _decide_new(view, request, now_ms) if view.run is None else _decide(view, view.run, request, now_ms)
    meta = view.meta
    drop: tuple[int, ...] = ()
    dead: list[Record] = []
    if outcome == "won" and run is None:
        run = _start(view, request, now_ms)
        if view.run is None:
            drop = view.trimmable
            meta = _note_start(_note_gone(meta, drop), request, now_ms)
        dead = [other for other in view.running[:MOST_RUNNING] if _dooms(run, other, request, now_ms)]
        meta = JobRecord(run.fence, meta.floor_ms, meta.ended - len(drop), meta.notes)
    elif outcome == "interrupted":
        meta = meta._replace(ended=meta.ended + 1)
    elif view.run is None and outcome in get_args(SkipReason):
        meta = _note_skip(view, request, outcome, now_ms)
    if len(view.running) > MOST_RUNNING and not dead:  # else a job that never overlaps could never start again
        dead = [other for other in view.running[:MOST_RUNNING] if not other.live(now_ms)]
    doomed = [_lay_down(other, now_ms, "superseded") for other in dead]
    if doomed:
        meta = meta._replace(ended=meta.ended + len(doomed))
    if run is not None and outcome in ("won", "interrupted"):
        puts[run.slot_ms] = run
    puts |= {written.slot_ms: written for written in doomed}
    wait_ms = request.slot_ms - now_ms if outcome == "early" else 0
    interrupted = [ended.slot_ms for ended in doomed]
    answer = ClaimResponse(outcome, request.token, now_ms, epoch, run, wait_ms, tuple(interrupted))
    return Decision(answer, tuple(puts.values()), None if meta is view.meta else meta, drop)


def _decide_new(view: ClaimSnapshot, request: ClaimRequest, now_ms: int) -> tuple[Outcome, Record | None]:
    """What becomes of a claim for a run with no state, and the run in its way. `won`: the first attempt starts."""
    slot_ms, skip, unfinished = request.slot_ms, request.overlap == "skip", view.running[-1] if view.running else None
    if request.takeover_of is not None:
        return "gone", None
    if slot_ms > horizon_ms(now_ms):
        return "early", None
    if (held_up := _held_up(view.meta, request, now_ms)) is not None:
        return held_up, None
    if _may_have_run(view.meta, slot_ms, now_ms):
        return "superseded" if skip else "late", None
    if now_ms - slot_ms > request.max_late_ms + LATE_TOLERANCE_MS:  # rule 6
        return "late", None
    if skip and (in_the_way := _live_one(view.running, now_ms)):
        return "overlap", in_the_way
    if _was_refused(view.meta, request, now_ms):
        return "overlap", unfinished
    if _repeats(view.meta, request):
        return "repeated", unfinished
    if skip and _newer_started(view, slot_ms, now_ms):
        return "superseded", None
    return "won", None  # rule 1


def _decide(view: ClaimSnapshot, run: Record, request: ClaimRequest, now_ms: int) -> tuple[Outcome, Record | None]:
    """The same for a run that is known: it is told as it is from now on. `won` without one: the next attempt starts."""
    if run.status != "running":
        return "finished", run
    if run.token == request.token:
        if run.released:  # sent again after the release: nobody listens for the answer, and rule 2 forbids a renewal
            return "running", run
        # The answer to an earlier send was lost. A write, so that a synchronous replica confirms it too.
        return "won", run._replace(lease_end_ms=now_ms + run.lease_ms)
    if run.live(now_ms):
        return "running", run
    if run.error is not None:  # it was cancelled
        return "interrupted", _lay_down(run, now_ms, "")
    if request.takeover_of is not None and request.takeover_of != run.attempt:
        return "gone", run
    if _newer_started(view, run.slot_ms, now_ms):
        return "interrupted", _lay_down(run, now_ms, "superseded")
    if not run.released and run.attempt - run.handovers >= request.max_attempts:
        return "interrupted", _lay_down(run, now_ms, "max_attempts")
    if request.takeover_of is None and run.attempt > 1:
        # This may be a late copy of the claim that started an attempt before the latest: one token, one attempt. A
        # backup names the attempt that it saw, so this sender becomes one.
        return "running", run
    if request.overlap == "skip" and (in_the_way := _live_one(view.running, now_ms)):
        return "overlap", in_the_way
    return "won", None  # rule 3


def _start(view: ClaimSnapshot, request: ClaimRequest, now_ms: int) -> Record:
    """The run with its first or next attempt. The fence grows also after the store has lost the last one."""
    run, fence = view.run, max(view.meta.fence + 1, now_ms)
    if run is None:
        return first_attempt(request, now_ms, fence)
    outcome: Literal["handed-over", "expired"] = "handed-over" if run.released else "expired"
    ended = PastAttempt(run.attempt, run.runner, run.started_ms, run.lease_end_ms, outcome)
    return run._replace(
        attempt=run.attempt + 1,
        token=request.token,
        runner=request.runner,
        fence=fence,
        lease_ms=request.lease_ms,
        lease_end_ms=now_ms + request.lease_ms,
        released=False,
        reason="hand-over" if run.released else "takeover",
        started_ms=now_ms,
        past=(*run.past, ended)[-LOG_ENTRIES:],
    )


def _dooms(started: Record, other: Record, request: ClaimRequest, now_ms: int) -> bool:
    """Whether a start ends another run, which is dead then.

    Rule 3: a new run ends every older one. Under skip, any start ends every dead run: one that isn't older lies in
    the store's future (its clock was set back), and its runner could otherwise renew beside this one.
    """
    older = started.attempt == 1 and other.slot_ms < started.slot_ms
    return not other.live(now_ms) and (older or request.overlap == "skip")


def _end(run: Record, status: Literal["success", "failed", "interrupted"], now_ms: int, error: str | None) -> Record:
    """Its checkpoint goes: nobody can resume the run."""
    return run._replace(status=status, ended_ms=now_ms, error=error, checkpoint=None)


def _lay_down(run: Record, now_ms: int, why: str) -> Record:
    """Ends a run that nobody is at work on any more: one that was cancelled has failed."""
    return _end(run, "interrupted", now_ms, why) if run.error is None else _end(run, "failed", now_ms, run.error)


def _live_one(running: tuple[Record, ...], now_ms: int) -> Record | None:
    """The newest other run that has a live lease (rule 5), or one that stands for all that weren't looked at."""
    if len(running) > MOST_RUNNING:
        return running[-1]
    return max((r for r in running if r.live(now_ms)), key=lambda r: r.slot_ms, default=None)


def _newer_started(view: ClaimSnapshot, slot_ms: int, now_ms: int) -> bool:
    """Rule 3: whether a newer run of the job, not in the store's future, has started; it may be trimmed by now."""
    if view.newest_ms is not None and view.newest_ms > slot_ms:
        return True
    return any(slot_ms < ran_ms <= horizon_ms(now_ms) for ran_ms in _ran(view.meta))


# ---- what is remembered of a job -------------------------------------------------------------------------------------


def _ran(meta: JobRecord) -> list[int]:
    """The ranges in which all trimmed and purged slots lie. Versions that don't know of them raise the floor alone."""
    ran, floor_ms = meta.notes.get("ran", []), meta.floor_ms
    if floor_ms is not None and (not ran or ran[-1] < floor_ms):
        return [*(ran[:-1] or [MIN_TIME_MS]), floor_ms]
    return ran


def _may_have_run(meta: JobRecord, slot_ms: int, now_ms: int) -> bool:
    """Whether a slot without state may have had one: none up to the highest that was trimmed or purged is started.

    Unless that one lies in the future, since the store's clock ran ahead and was set back: then the job goes on with
    what no range has.
    """
    if meta.floor_ms is None or slot_ms > meta.floor_ms:
        return False
    ran = _ran(meta)
    in_range = any(first_ms <= slot_ms <= last_ms for first_ms, last_ms in zip(ran[::2], ran[1::2], strict=True))
    return in_range or meta.floor_ms <= horizon_ms(now_ms)


def _note_gone(meta: JobRecord, slots: tuple[int, ...], purged: bool = False) -> JobRecord:
    """These runs are trimmed or purged: no late claim may start one of them again.

    Of two gaps between what ran the one stays to which the clock may yet come back: that is as long after a gap as the
    gap is wide.
    """
    if not slots:
        return meta
    first_ms, last_ms, floor_ms = min(slots), max(slots), meta.floor_ms
    if floor_ms is not None and floor_ms < first_ms and last_ms <= floor_ms + LEAST_GAP_MS:
        return JobRecord(meta.fence, last_ms, meta.ended, meta.notes)  # which ends the last range
    ran = _ran(meta) or ([MIN_TIME_MS, first_ms] if purged else [])
    for slot_ms in sorted(slots):
        if ran and ran[-1] < slot_ms <= ran[-1] + LEAST_GAP_MS:
            ran = [*ran[:-1], slot_ms]
            continue
        ran = sorted((*ran, slot_ms, slot_ms))
        if len(ran) > 4:
            gap = 1 if 2 * ran[2] - ran[1] <= 2 * ran[4] - ran[3] else 3
            ran = ran[:gap] + ran[gap + 2 :]
    return meta._replace(floor_ms=ran[-1], notes={**meta.notes, "ran": ran})


def _note_start(meta: JobRecord, request: ClaimRequest, now_ms: int) -> JobRecord:
    """A new run starts."""
    notes, slot_ms = meta.notes, request.slot_ms
    if request.local is None and "skipped" not in notes and notes.get("keep", -1) >= request.keep_ms:
        return meta  # nothing new, as mostly
    notes = notes.copy()
    if "skipped" in notes and (notes["skipped"][0] == slot_ms or _skipped(meta, now_ms) is None):
        del notes["skipped"]  # another claim of this slot came earlier, or the clock ran ahead
    latest_ms = notes["local"][0] if "local" in notes else MIN_TIME_MS
    if request.local is not None and (latest_ms < slot_ms or latest_ms > horizon_ms(now_ms)):
        notes["local"] = [slot_ms, request.local]
    notes["keep"] = max(request.keep_ms, notes.get("keep", 0))
    return meta._replace(notes=notes)


def _skipped(meta: JobRecord, now_ms: int) -> list[Any] | None:
    """See Notes. One in the store's future tells nothing: its clock ran ahead, and was set back."""
    last = meta.notes.get("skipped")
    return last if last and last[0] <= horizon_ms(now_ms) else None


def _note_skip(view: ClaimSnapshot, request: ClaimRequest, reason: Outcome, now_ms: int) -> JobRecord:
    """A slot won't run, unless another claim of it still wins."""
    meta, last = view.meta, _skipped(view.meta, now_ms)
    if not meta.fence or request.reason == "manual" or (last and request.slot_ms <= last[0]):
        return meta
    in_a_row = 1 + (last[2] if last and (view.newest_ms or 0) < last[0] else 0)
    return meta._replace(notes={**meta.notes, "skipped": [request.slot_ms, reason, in_a_row]})


def _was_refused(meta: JobRecord, request: ClaimRequest, now_ms: int) -> bool:
    """Whether the slot to be caught up was asked for in time and refused as an overlap: then it wasn't missed."""
    last = _skipped(meta, now_ms)
    return bool(last and last[1] == "overlap" and request.reason == "catch-up" and request.slot_ms <= last[0])


def _repeats(meta: JobRecord, request: ClaimRequest) -> bool:
    """Whether the job has run for the slot's local time, at another slot: the time zone data of two instances differ.

    Slots and the local times that they stand for have the same order, or one of the two is wrong.
    """
    if request.local is None or "local" not in meta.notes:
        return False
    before_ms, before = meta.notes["local"]
    (local, _, zone), (local_before, _, zone_before) = request.local.partition(" "), before.partition(" ")
    in_order = (request.slot_ms > before_ms) == (local > local_before) and local != local_before
    return zone == zone_before and not in_order and bool(request.slot_ms != before_ms)


def _held_up(meta: JobRecord, request: ClaimRequest, now_ms: int) -> Outcome | None:
    """How people hold up a new run, other than one by hand: the job is paused, or its schedule was changed since
    whoever asks heard of it. What was due before a pause or a schedule ended doesn't start afterwards, unless that was
    while the store's clock ran ahead.
    """
    paused, schedule, slot_ms = meta.notes.get("paused"), meta.notes.get("schedule"), request.slot_ms
    if request.reason == "manual":
        return None
    resumed_ahead = paused and paused[0] == paused[1] > horizon_ms(now_ms)
    if paused and not resumed_ahead and (paused[0] is None or slot_ms < paused[0]):
        return "paused"
    if schedule and (slot_ms < schedule[1] <= horizon_ms(now_ms) or schedule[0] not in (None, request.schedule)):
        return "rescheduled"
    return None


def steer(meta: JobRecord, notes: dict[str, Any]) -> JobRecord:
    """The job with these notes; those that are None go."""
    kept = {name: value for name, value in {**meta.notes, **notes}.items() if value is not None}
    return meta._replace(notes=kept)  # type: ignore[arg-type]


def holds(run: Record, token: str) -> bool:
    """Whether the attempt with this token holds the run: rules 2 and 4 ask for nothing less."""
    return run.token == token and run.status == "running" and not run.released


def heartbeat(run: Record | None, token: str, lease_ms: int, checkpoint: str | None, now_ms: int) -> Record | None:
    """Rule 2: the run with its lease extended, also if that ran out but nobody took over; None if this is refused."""
    if run is None or not holds(run, token):
        return None
    checkpoint = run.checkpoint if checkpoint is None else checkpoint
    return run._replace(lease_ms=lease_ms, lease_end_ms=now_ms + lease_ms, checkpoint=checkpoint)


def cancel(run: Record | None, error: str, now_ms: int) -> tuple[bool, Record | None]:
    """Whether the run was under way, and the record to write: its runner is told, and if it has none it has failed."""
    if run is None or run.status != "running":
        return False, None
    run = run._replace(error=truncate_error(error))
    return True, run if run.live(now_ms) else _lay_down(run, now_ms, "")


def finish(
    run: Record | None,
    token: str,
    status: Literal["success", "failed"],
    error: str | None,
    now_ms: int,
    words: str | None = None,
) -> tuple[bool, Record | None]:
    """Rule 4: whether the finish is accepted, and the record to write (None if it was accepted before)."""
    if run is None or run.token != token:
        return False, None
    if not holds(run, token):
        return run.status == status, None  # sent again
    return True, _end(run, status, now_ms, None if error is None else truncate_error(error))._replace(checkpoint=words)


def release(run: Record | None, token: str, checkpoint: str | None, now_ms: int) -> tuple[bool, Record | None]:
    """Rule 4 for a hand-over: whether the release is accepted, and the record to write (None if it was before)."""
    if run is None or run.token != token:
        return False, None
    if not holds(run, token):
        return run.released, None  # sent again; a newer run may have ended this one since
    if run.error is not None:  # it was cancelled: nobody goes on with it
        return True, _lay_down(run, now_ms, "")
    checkpoint = run.checkpoint if checkpoint is None else checkpoint
    return True, run._replace(released=True, lease_end_ms=now_ms, handovers=run.handovers + 1, checkpoint=checkpoint)


def purge(meta: JobRecord, slots: tuple[int, ...], stays: bool, now_ms: int) -> JobRecord | None:
    """The job's meta once these runs, all its ended ones among them, were purged. `stays`: it has others.

    None if nothing is left to be remembered, as no claim can ask for those runs any more. That isn't known of a job
    that only versions without `keep` ran.
    """
    meta = _note_gone(meta, slots, purged=True)._replace(ended=0)
    return meta if stays or "keep" not in meta.notes or not forgettable(meta, now_ms) else None


def forgettable(meta: JobRecord, now_ms: int) -> bool:
    """Whether a job without runs is listed no more: no claim is known to come for a slot that ran or was held up."""
    unchanged: list[Any] = [None, 0]
    until_ms, (schedule, changed_ms, *_) = meta.notes.get("paused", [0])[0], meta.notes.get("schedule", unchanged)
    if until_ms is None or schedule is not None:
        return False
    latest_ms: int = max(meta.floor_ms or 0, meta.fence, until_ms, changed_ms)  # a fence is its start's time, or later
    return now_ms - latest_ms > meta.notes.get("keep", 0) + LATE_TOLERANCE_MS + TRIM_MARGIN_MS
