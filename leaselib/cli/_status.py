"""A store's jobs: when each is due, who has it, and what became of it. No instance has to run.

Of each job the newest run: its slot, state and attempt, on which instance, and how long ago it ended or started; then
older ones that nobody has ended. NEXT: the next slot, if an instance that lives has the job. RUNS: what became of the
newest 100, and how many are open (unfinished). ON: which instances have it. Below it stands whether it is overdue or
paused, whose schedule it has if somebody has set another, how instances differ, the latest slot for which the store
refused the job, and how far a run says that it is.

With JOB only the job of that name, or if there is none those whose names hold it.

An unfinished run is `running` while its lease is live. If it is `expired` (its instance died or froze) or `released`
(its instance was stopped), an instance that watches it starts the next attempt within two heartbeats. If it stays so,
no instance with that job is running.

Exit code: 0 if all could be read, 1 if the store, or what it has of a job, could not. A job whose runs fail is no
trouble of the store's: see the output.
"""

from __future__ import annotations

import argparse
import math
import sys
from collections.abc import Iterator
from datetime import datetime
from typing import Any, NamedTuple, get_args

from leaselib._model.enums import Status
from leaselib._model.records import epoch_ms
from leaselib._model.views import Run
from leaselib._monitoring.display import format_run_duration, lease_state
from leaselib._monitoring.overview import Clock, JobView, Progress, clock_of, job_names, overview
from leaselib._util import clock as _clock
from leaselib._util.clock import from_ms
from leaselib._util.formatting import format_time
from leaselib.cli._store import chosen, instance_json, notes, on_words, opened, progress_words, run_json, run_row
from leaselib.cli._text import RED, Draw, complain, drawing, fields, fitting, paint, say, say_json, table, wrapped
from leaselib.errors import StoreError
from leaselib.stores import Store
from leaselib.stores._admin import Instance
from leaselib.stores._urls import mask_url


class State(NamedTuple):
    """A store at one moment."""

    clock: Clock
    jobs: list[JobView]
    instances: list[Instance]


COUNTS = {"success": "ok", "failed": "failed", "interrupted": "interrupted", "open": "open"}
OVER = {"paused": "resumed", "rescheduled": "due as its programs say, again"}
"""How it is told that something isn't noted any more."""
SPARE = "SCHEDULE ON ATT SLOT RUNS RUNNER AGE NEXT"
"""On a narrow screen these columns go, in this order, before names are cut."""
PAGE_S = 3
"""So long at least `watch` shows each page of what doesn't fit the screen."""
FEW, MANY = 5, 100
"""So many of a job's newest runs are asked for, if several may have passed since the last look."""


def run(args: argparse.Namespace) -> int:
    with opened(args) as store:
        return looks(store, args)


def watch(args: argparse.Namespace) -> int:
    """A store's jobs, again and again, and what changes.

    Ends with Ctrl-C, or after --count looks. A store that can't be reached is said so, and looked at again.

    On a terminal, and with the extra `cli` installed (rich), the table stays in place and changes scroll by above it.
    Otherwise, also with --plain or NO_COLOR, the table is printed once and then each change as a line of its own.

    With JOB only the job of that name, or if there is none those whose names hold it. What doesn't fit the screen is
    shown page after page.

    Exit code: 0 if the last look could read everything, also after Ctrl-C; 1 if it could not.
    """
    with opened(args) as store, drawing(plain=args.plain or args.json) as draw:
        return looks(store, args, args.count or sys.maxsize, draw)


def look(store: Store, timeout: float, text: str | None = None) -> State:
    """Reads the store's clock, who lives, and how the jobs are that are asked for."""
    instances = store.instances(timeout=timeout)  # first: from then on there is a connection
    names = chosen(text, job_names(store, instances, timeout=timeout))
    clock = clock_of(store, timeout)
    return State(clock, overview(store, names, instances, clock.now, timeout=timeout), instances)


def looks(store: Store, args: argparse.Namespace, times: int = 1, draw: Draw | None = None) -> int:
    """Shows what the store holds, then what changed; for programs all of it each time. Returns the last exit code."""
    where = {"store": mask_url(args.url), "namespace": store.namespace}
    before: State | None = None
    trouble = ""
    for number in range(times):
        if number > 0:
            _clock.sleep(args.interval)
        try:
            state = look(store, args.timeout, args.jobs)
            news = list(changes(store, before, state, args.timeout)) if before and not args.json else []
        except StoreError as error:
            if args.json:
                say_json({**where, "reachable": False, "error": str(error)})
            elif str(error) != trouble:
                complain(str(error))
            trouble = str(error)
            continue
        for text in [*["the store answers again"] * bool(trouble and not args.json), *news]:
            say(f"{format_time(state.clock.now, state.clock.now)}  {text}")
        if args.json:
            say_json({**where, **_figures(state, tokens=args.tokens)})
        elif draw is not None:
            turn, at = number // math.ceil(PAGE_S / args.interval), f"{state.clock.now:%H:%M:%SZ}"
            draw(["", *fitting(_lines(where, state, tokens=args.tokens), turn, at)])
        elif before is None:
            print(*_lines(where, state, tokens=args.tokens), sep="\n", flush=True)
        before, trouble = state, ""
    return int(bool(trouble) or (before is not None and any(job.error for job in before.jobs)))


def _figures(state: State, *, tokens: bool) -> dict[str, Any]:
    clock, jobs, instances = state
    told = [
        {
            "job": job.name,
            **{name: value for name, value in fields(job).items() if name not in ("name", "progress", "steered_ms")},
            "last": job.last and run_json(job.last, clock.now, job.progress.get(job.last.slot), tokens=tokens),
            "unfinished": [
                run_json(run, clock.now, job.progress.get(run.slot), tokens=tokens) for run in job.unfinished
            ],
            "counted": sum(job.counts.values()),
            "counts": {status: job.counts.get(status, 0) for status in get_args(Status)},
        }
        for job in jobs
    ]
    return {
        "reachable": True,
        "now": clock.now,
        "clock_offset": round(clock.offset, 4),
        "clock_offset_error": round(clock.error, 4),
        "epoch": clock.epoch or None,
        "malformed": sum(job.error is not None for job in jobs),
        "jobs": told,
        "instances": [instance_json(instance) for instance in instances],
    }


def _lines(where: dict[str, str], state: State, *, tokens: bool) -> list[str]:
    clock, jobs, instances = state
    now, epoch = clock.now, clock.epoch
    alive = sum(instance.alive for instance in instances)
    began = f"since {format_time(from_ms(epoch_ms(epoch)), now)}" if epoch else "nobody has used this namespace yet"
    head = (
        f"store  {where['store']}  namespace {where['namespace']}",
        f"clock  {now:%Y-%m-%d %H:%M:%SZ}, {clock}",
        f"epoch  {began}",
        f"alive  {alive or 'no'} instance{'s' * (alive != 1)}",
    )
    lines = [*(line for text in head for line in wrapped(text, 7)), ""]
    if not jobs:
        return [*lines, "no job has started a run here yet"]
    rows: list[dict[str, str]] = []
    details: list[list[str]] = []
    for job in jobs:
        runs = _shown(job)
        own = [run_row(run, now) for run in runs.values()]
        own = own or [{"JOB": job.name, "STATE": "unreadable" if job.error else "no runs"}]
        counts = {**job.counts, "open": len(job.unfinished)}
        own[0] |= {
            "NEXT": format_time(job.next, now) if job.next else "paused" if job.paused else "-",
            "RUNS": ", ".join(f"{counts[name]} {word}" for name, word in COUNTS.items() if counts.get(name)) or "-",
            "ON": on_words(job),
            "SCHEDULE": job.schedule or "-",
        }
        rows += own
        below = [_at_work(run, job.progress.get(slot)) for slot, run in runs.items()] or [[]]
        details += [[*below[0], *notes(job, now).values()], *below[1:]]
    errors = dict.fromkeys(job.error for job in jobs if job.error)
    lines += table(f"JOB SLOT STATE {'TOKEN' * tokens} ATT RUNNER AGE NEXT RUNS ON SCHEDULE", rows, details, SPARE)
    return [*lines, *(paint(line, RED) for error in errors for line in wrapped(error, 4))]


def _at_work(run: Run, told: Progress | None) -> list[str]:
    """How far a run is, and that it was cancelled, which its handler may not have heeded yet."""
    cancelled = [f"{run.error}; its handler is told to stop"] if run.status == "running" and run.error else []
    return [*([progress_words(told)] if told else []), *cancelled]


def _shown(job: JobView | None) -> dict[datetime, Run]:
    """The runs that are known of a job, by slot: the newest first, then the unfinished ones."""
    return {run.slot: run for run in (job.last, *job.unfinished) if run} if job else {}


def changes(store: Store, before: State, after: State, timeout: float) -> Iterator[str]:
    """A line, not yet escaped, for each thing that happened between two looks; oldest slot first within a job."""
    (then, epoch, *_), (now, new_epoch, *_) = before.clock, after.clock
    if epoch and epoch != new_epoch:
        yield "the store was emptied or replaced: it has another epoch"
    lived, live = ({one.name for one in state.instances if one.alive} for state in (before, after))
    yield from (f"instance {name} {'runs' if name in live else 'is gone'}" for name in sorted(lived ^ live))
    known = {job.name: job for job in before.jobs}
    for job in after.jobs:
        old = known.get(job.name)
        unreadable = old is not None and old.error is not None
        if job.error and not unreadable:
            yield f"{job.name}  can't be read: {job.error}"
        if job.error or unreadable:
            continue
        olds = _shown(old)
        for slot, run in sorted({**_passed(store, old, job, timeout), **_shown(job)}.items()):
            for text in run_changes(olds.get(slot), run, then, now):
                yield f"{job.name}  slot {format_time(slot, now)}  {text}"
        yield from (f"{job.name}  {text}" for text in _news(notes(old, now) if old else {}, notes(job, now)))


def _news(old: dict[str, str], new: dict[str, str]) -> Iterator[str]:
    """What is noted of a job now, and wasn't; and what is over."""
    for about, text in new.items():
        again = about == "overdue" and about in old  # which it is for each slot anew
        if text != old.get(about) and not again and about != "nobody":  # that is told of the instance
            yield text
    yield from (text for about, text in OVER.items() if about in old and about not in new)


def _passed(store: Store, old: JobView | None, new: JobView, timeout: float) -> dict[datetime, Run]:
    """The runs that started or ended since an earlier look, and that a job's status doesn't tell any more."""
    olds, news, found = _shown(old), _shown(new), list[Run]()
    newest = next(iter(olds), None)
    if olds.keys() <= news.keys() and newest == next(iter(news), None):
        return {}
    try:
        for limit in FEW, MANY:  # mostly a few tell all
            found = store.runs(new.name, limit, timeout=timeout)
            if len(found) < limit or (olds and found[-1].slot <= min(olds)):
                break
    except StoreError as error:  # an old record that can't be read hides nothing new
        if error.job is None:
            raise
    return {run.slot: run for run in found if run.slot in olds or newest is None or run.slot > newest}


def run_changes(old: Run | None, new: Run, then: datetime, now: datetime) -> Iterator[str]:
    """What happened to a run between two looks, at `then` and `now`."""
    if old is None or old.attempt != new.attempt:
        yield f"attempt {new.attempt} started on {new.runner}: {new.reason}{f' from {old.runner}' if old else ''}"
        old = None
    text = _last_of(new, now)
    if text and (old is None or text != _last_of(old, then)):
        yield text


def _last_of(run: Run, now: datetime) -> str:
    """What happened to the latest attempt since it started; nothing while it is well."""
    lease = lease_state(run, now)[0]
    if lease is None:
        return f"{run.status} after {format_run_duration(run)} on {run.runner}{f': {run.error}' if run.error else ''}"
    words = {"released": "released by {}, which is stopping", "expired": "the lease of {} ran out"}
    return words.get(lease, "").format(run.runner)
