"""What people do to jobs, and ask of instances, through a store. No instance has to run in the program that does so.

Each act is one atomic step on its job, and is told on the store's board, where instances hear of it within seconds. It
holds before they do: see `_rules._held_up`.
"""

from __future__ import annotations

import functools
import getpass
import json
import socket
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import TYPE_CHECKING, Any

from leaselib._model.requests import (
    MAX_AUDIT_ENTRIES,
    PRESENCE_INTERVAL_MS,
    RUN_REQUEST_TTL_MS,
    Cancel,
    ListEntries,
    PutEntry,
    Request,
    UpdateJobMetadata,
)
from leaselib._model.views import Run
from leaselib._monitoring.display import lease_state
from leaselib._process import lifecycle
from leaselib._util import clock, randomness
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.validation import Duration, check_name, duration_ms, suggest_name
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Schedule, schedule_of
from leaselib.stores._validation import skip_invalid

if TYPE_CHECKING:
    from leaselib.stores._base import Store

TIMEOUT_S = 10.0
AT_ONCE = 100
"""So many jobs are changed in one trip."""
LOOK_S, ANSWER_S = 0.1, 0.5
"""Whoever asks for a run looks so often for it. A claim that would be answered later than he waits isn't sent."""
WHY_LENGTH, LAST_YEAR = 500, 9999


@dataclass(frozen=True, slots=True)
class AuditEntry:
    """What somebody did to a job.

    Attributes:
        at: when, on the store's clock.
        by: who.
        verb: `pause`, `resume`, `run`, `cancel`, `reschedule` or `purge`.
        job: to which job.
        why: the reason given.
        slot: of which run.
        until: until when it holds.
        schedule: the schedule that was set; None took one back.
    """

    at: datetime
    by: str
    verb: str
    job: str
    why: str = ""
    slot: datetime | None = None
    until: datetime | None = None
    schedule: str | None = None


@dataclass(frozen=True, slots=True)
class Instance:
    """An instance, as it told the store of itself.

    Attributes:
        name: its runner name.
        version: its leaselib's.
        workers: how many handlers it runs at once.
        since: when it started.
        seen: when it told so last; it does every half a minute.
        alive: whether that is recent, and it hasn't been stopped.
        jobs: its jobs: the schedule of each, and the options that aren't as by default, with durations in milliseconds.
        stopped: whether it was stopped in order.
    """

    name: str
    version: str
    workers: int
    since: datetime
    seen: datetime
    alive: bool
    jobs: Mapping[str, Mapping[str, Any]] = field(repr=False)
    stopped: bool = False


@functools.cache
def whoever_asks() -> str:
    """The user and the machine: who acts, unless they are named."""
    try:
        user = getpass.getuser()
    except (OSError, KeyError, ImportError):  # a container's user without a name
        user = "somebody"
    return f"{user}@{socket.gethostname()}"[:200]


# ---- methods of Store. `by` says who acts, by default this program's user; `why` is shown beside it ------------------


def pause(
    store: Store,
    job: str | None = None,
    *,
    until: datetime | None = None,
    why: str = "",
    by: str | None = None,
    timeout: float = TIMEOUT_S,
) -> list[str]:
    """Has no instance start the job's slots, until that time or until somebody resumes it; without a name all jobs
    that are known. Runs under way go on, and runs by hand start. Returns the jobs' names.
    """
    now = store.now(timeout=timeout)
    if until is not None and to_ms(_aware("until", until)) <= to_ms(now):
        raise ConfigurationError(f"until must be ahead of the store's clock, which shows {now}; this is {until}")
    until_ms = None if until is None else to_ms(until)
    act = _act("pause", by, why, until=until_ms)
    names = _known(store, timeout) if job is None else [_check_known(store, job, timeout)]
    change = {"paused": [until_ms, to_ms(now), act["by"], act["why"]]}
    return _steer(store, names, act, change, timeout)


def resume(
    store: Store, job: str | None = None, *, why: str = "", by: str | None = None, timeout: float = TIMEOUT_S
) -> list[str]:
    """Ends a pause. Slots that were due in it don't start any more. Returns the names of jobs that were paused."""
    now_ms = to_ms(store.now(timeout=timeout))
    if job is not None:
        _check_known(store, job, timeout)
    paused = [state.job for state in store.status(None if job is None else [job], timeout=timeout) if state.paused]
    act = _act("resume", by, why)
    return _steer(store, paused, act, {"paused": [now_ms, now_ms, act["by"], act["why"]]}, timeout)


def reschedule(
    store: Store,
    job: str,
    schedule: Schedule | str | None,
    *,
    why: str = "",
    by: str | None = None,
    timeout: float = TIMEOUT_S,
) -> None:
    """Has all instances run the job by that schedule, also those that start later; None takes it back.

    The change itself starts nothing: the first run comes with the next slot.
    """
    if isinstance(schedule, str):
        schedule = schedule_of(schedule)
    if not (schedule is None or isinstance(schedule, Schedule)):
        raise ConfigurationError(f"schedule must be one, such as Every(minutes=5), or None; not {schedule!r:.100}")
    text = None if schedule is None else schedule_of(schedule.describe()).describe()
    act = _act("reschedule", by, why, schedule=text)
    change = {"schedule": [text, to_ms(store.now(timeout=timeout)), act["by"], act["why"]]}
    (state,) = store.status([_check_known(store, job, timeout)], timeout=timeout)
    if text == (state.rescheduled and state.rescheduled.schedule) and not state.error:
        _tell(store, job, act, timeout)  # set anew, it would refuse a slot that is due already
    else:
        _steer(store, [job], act, change, timeout)


def run_now(
    store: Store,
    job: str,
    *,
    wait: Duration = RUN_REQUEST_TTL_MS / 1000,
    why: str = "",
    by: str | None = None,
    timeout: float = TIMEOUT_S,
) -> Run:
    """Has one instance that has the job and a free worker run it now, also while it is paused.

    Returns the run as soon as an instance has it: `get(run.job, run.slot)` tells later how it ended. If the job never
    overlaps, that may be the next scheduled run, which came first.

    Raises:
        StoreError: it runs already, no instance has the job, or none took it within `wait` seconds.
    """
    wait = duration_ms("wait", wait, min_ms=0) / 1000
    slot = store.now(timeout=timeout)
    cards = [one.jobs[job] for one in store.instances(timeout=timeout) if one.alive and job in one.jobs]
    if not cards:
        _check_known(store, job, timeout)
        raise StoreError(f"no instance that runs has the job {job!r:.200}: start the program that registers it")
    overlaps = cards[0].get("overlap") == "allow"
    for other in store.unfinished([job], timeout=timeout):
        if lease_state(other, slot)[0] == "live" and not overlaps:
            raise StoreError(f"job {job!r:.200} runs already: that of {other.slot} is at work on {other.runner}")
    wanted_ms = to_ms(slot) + int((wait - ANSWER_S) * 1000)
    _tell(store, job, _act("run", by, why, slot_ms=to_ms(slot), wanted_ms=wanted_ms), timeout)
    end_ms = clock.SYSTEM.boot_ms() + int(wait * 1000)
    while clock.SYSTEM.boot_ms() < end_ms:
        found = [store.get(job, slot, timeout=timeout)] if overlaps else store.runs(job, 1, timeout=timeout)
        for run in found:
            if run is not None and run.started_at >= slot:
                return run
        clock.sleep(LOOK_S)
    raise StoreError(
        f"no instance has taken up job {job!r:.200} within {wait:.3g} s: those that have it are busy, or ended unsaid",
        transient=True,
    )


def cancel(
    store: Store,
    job: str,
    slot: datetime | None = None,
    *,
    why: str = "",
    by: str | None = None,
    timeout: float = TIMEOUT_S,
) -> list[Run]:
    """Has the handler of that run told to stop (`abort_reason` is `cancelled`), or of all unfinished runs of the job.

    They end as `failed`, and no other instance takes them over. Returns those runs.
    """
    _check_known(store, job, timeout)
    slot = None if slot is None else _aware("slot", slot)
    cancelled = []
    for run in store.unfinished([job], timeout=timeout):
        if slot in (None, run.slot):
            act = _act("cancel", by, why, slot_ms=to_ms(run.slot))
            error = f"cancelled by {act['by']}" + (f": {act['why']}" if act["why"] else "")
            if store.send_requests([Cancel(job, act["slot_ms"], error)], timeout)[0]:
                cancelled.append(run)
                _tell(store, job, act, timeout)
    return cancelled


def purge(
    store: Store, job: str, *, force: bool = False, why: str = "", by: str | None = None, timeout: float = TIMEOUT_S
) -> int:
    """As `store.purge`, but remembered as what people do."""
    removed = store.purge(job, force=force, timeout=timeout)
    with suppress(StoreError):  # a full store takes no notice, and purges are to make room there
        _tell(store, job, _act("purge", by, why), timeout)
    return removed


def acts(store: Store, limit: int = MAX_AUDIT_ENTRIES, *, timeout: float = TIMEOUT_S) -> list[AuditEntry]:
    """What people did last, newest first."""
    (notices,) = store.send_requests([ListEntries("acts")], timeout)
    return list(skip_invalid(_read_act, reversed(notices)))[:limit]


def instances(store: Store, *, timeout: float = TIMEOUT_S) -> list[Instance]:
    """Those that run, and those that ran lately, the newest first."""
    cards, versions = store.send_requests([ListEntries("instances"), ListEntries("code")], timeout)
    now_ms = to_ms(store.now(timeout=timeout))
    jobs = dict(skip_invalid(lambda version: (version[0], json.loads(version[2])), versions))
    found = list(skip_invalid(lambda card: _instance(card, now_ms, jobs), reversed(cards)))
    back = dict(sorted((one.name, one.since) for one in found))  # when one of each name started last
    return [replace(one, alive=False) if back[one.name] > max(one.since, one.seen) else one for one in found]


# ---- how it is done --------------------------------------------------------------------------------------------------


def _steer(store: Store, names: list[str], act: dict[str, Any], change: dict[str, Any], timeout: float) -> list[str]:
    """Changes the notes of these jobs."""
    for start in range(0, len(names), AT_ONCE):
        part = names[start : start + AT_ONCE]
        calls: list[Request] = [UpdateJobMetadata(name, json.dumps(change)) for name in part]
        told = names[max(start, len(names) - MAX_AUDIT_ENTRIES) : start + AT_ONCE]  # no more are remembered
        store.send_requests([*calls, *(_notice(name, act) for name in told)], timeout)
    return names


def _tell(store: Store, job: str, act: dict[str, Any], timeout: float) -> None:
    store.send_requests([_notice(job, act)], timeout)


def _known(store: Store, timeout: float) -> list[str]:
    """The jobs that the store knows from runs, or from instances; one that has only just started may not have said."""
    told = {job for instance in store.instances(timeout=timeout) for job in instance.jobs}
    here = {job for scheduler in lifecycle.schedulers() if scheduler.store is store for job in scheduler.jobs}
    return sorted({*store.jobs(timeout=timeout), *told, *here})


def _check_known(store: Store, job: str, timeout: float) -> str:
    """The name itself, or a ConfigurationError that says which one may be meant."""
    names = _known(store, timeout)
    if check_name("job", job) not in names:
        raise ConfigurationError(f"this store knows no job {job!r:.200}; {suggest_name(job, names)}")
    return job


def _act(verb: str, by: str | None, why: str, **about: Any) -> dict[str, Any]:
    by = whoever_asks() if by is None else check_name("by", by)
    why = " ".join(str(why or "").replace("\0", "").split()).encode(errors="replace").decode()
    return {"verb": verb, "by": by, "why": why[:WHY_LENGTH], **about}


def _notice(job: str, act: dict[str, Any]) -> PutEntry:
    return PutEntry("acts", randomness.SYSTEM.token()[:16], json.dumps({"job": job, **act}), MAX_AUDIT_ENTRIES)


def _read_act(notice: tuple[str, int, str]) -> AuditEntry:
    at_ms, told = notice[1], json.loads(notice[2])
    slot_ms, until_ms = told.get("slot_ms"), told.get("until")
    return AuditEntry(
        from_ms(at_ms),
        told["by"],
        told["verb"],
        told["job"],
        told.get("why", ""),
        None if slot_ms is None else from_ms(slot_ms),
        None if until_ms is None else from_ms(until_ms),
        told.get("schedule"),
    )


def _instance(notice: tuple[str, int, str], now_ms: int, jobs: dict[str, Any]) -> Instance:
    key, at_ms, text = notice
    card = json.loads(text)
    stopped = bool(card.get("ended"))
    alive = not stopped and now_ms - at_ms < 3 * PRESENCE_INTERVAL_MS
    return Instance(
        str(card.get("name", key)),
        card["version"],
        card["workers"],
        from_ms(card["since"]),
        from_ms(at_ms),
        alive,
        jobs.get(card["jobs"], {}),
        stopped,
    )


def _aware(what: str, instant: datetime) -> datetime:
    if not isinstance(instant, datetime) or instant.utcoffset() is None or instant.year >= LAST_YEAR:
        found = f"before the year {LAST_YEAR}; this is {instant!r:.100}"
        raise ConfigurationError(f"{what} must be an aware datetime {found}")
    return instant
