"""What people do to jobs: a function for each command. Instances hear of it within seconds; none has to run for it.

Each does what the method of the same name does in Python, and says who did it: `leaselib log` lists that.
"""

from __future__ import annotations

import argparse
import contextlib
from collections.abc import Iterator
from datetime import datetime
from typing import Any

from leaselib._model.views import Run
from leaselib._util import clock
from leaselib._util.formatting import format_iso, format_time
from leaselib._util.timeparse import parse_duration, parse_time
from leaselib.cli._status import run_changes
from leaselib.cli._store import job_of, last_words, opened, run_json
from leaselib.cli._text import say, say_json, table
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Cron, Every, Schedule
from leaselib.stores import Store
from leaselib.stores._admin import AuditEntry

LOOK_S = 0.5
"""So often a run is looked at until it ends."""


@contextlib.contextmanager
def _store(args: argparse.Namespace) -> Iterator[Store]:
    """The store, if it knows the job that is named."""
    with opened(args) as store:
        if args.job is not None:
            job_of(store, args)
        yield store


def _by(args: argparse.Namespace) -> dict[str, Any]:
    return {"by": args.by, "why": args.why, "timeout": args.timeout}


def pause(args: argparse.Namespace) -> int:
    """Has no instance start a job, until it is resumed.

    Without JOB all jobs that the store knows are paused, and named. Runs under way go on, and `leaselib run` still runs
    the job. With --until the pause ends by itself; the answer shows when, with the zone. Slots that were due in a pause
    don't start any more.

    Exit code: 0 if it was done, 1 if the store can't be reached or written to, or knows no such job.
    """
    with _store(args) as store:
        now = store.now(timeout=args.timeout)
        until = None if args.until is None else parse_time(args.until, now)
        jobs = store.pause(args.job, until=until, **_by(args))
    if args.json:
        say_json({"paused": jobs, "until": until})
        return 0
    end = f" until {until.astimezone():%Y-%m-%d %H:%M:%S %Z} ({format_time(until, now)})" if until else ""
    for job in jobs:
        say(f"paused {job}{end}")
    if not jobs:
        say("this store knows no jobs yet")
    return 0


def resume(args: argparse.Namespace) -> int:
    """Ends the pause of a job.

    Without JOB those of all jobs, which are named.

    Exit code: 0 if it was done, also if none was paused; 1 if the store can't be reached or written to, or knows no
    such job.
    """
    with _store(args) as store:
        jobs = store.resume(args.job, **_by(args))
    if args.json:
        say_json({"resumed": jobs})
        return 0
    for job in jobs:
        say(f"resumed {job}")
    if not jobs:
        say("no job was paused" if args.job is None else f"{args.job} was not paused")
    return 0


def run(args: argparse.Namespace) -> int:
    """Has one instance run a job now, and shows how that ends.

    Also while the job is paused. With --detach it doesn't wait for the end; Ctrl-C leaves the run alone as well.

    Exit code: 0 if the run succeeded, or with --detach began; 1 if it did not, if no instance took it within --wait
    seconds, or if the store can't be reached or written to, or knows no such job.
    """
    with _store(args) as store:
        found = store.run_now(args.job, wait=args.wait, **_by(args))
        found = _followed(store, found, args)
        now = store.now(timeout=args.timeout)
    if args.json:
        say_json(run_json(found, now, tokens=False))
    return int(found.status not in ("running", "success"))


def _followed(store: Store, found: Run, args: argparse.Namespace) -> Run:
    """The run when it has ended; on the way there tells what happens to it."""
    before, then = None, found.started_at
    while True:
        now = store.now(timeout=args.timeout)
        for text in (*run_changes(before, found, then, now), *last_words(found)):
            if not args.json:
                say(f"{format_time(now, now)}  {text}")
        if found.status != "running" or args.detach:
            return found
        clock.sleep(LOOK_S)
        before, then = found, now
        look = store.get(found.job, found.slot, timeout=args.timeout)
        if look is None:
            raise StoreError(f"the store has no record of the run {found.slot} any more: how it ended isn't known")
        found = look


def cancel(args: argparse.Namespace) -> int:
    """Has the handler of a job's run told to stop.

    SLOT is as `leaselib status` shows it; without one all runs of the job that are under way are cancelled. They end as
    failed, and no other instance takes them over.

    Exit code: 0 if it was done, also if no run was under way; 1 if that SLOT's isn't, or the store can't be reached or
    written to, or knows no such job.
    """
    with _store(args) as store:
        now = store.now(timeout=args.timeout)
        slot = None if args.slot is None else _slot(store, args, now)
        runs = store.cancel(args.job, slot, **_by(args))
    if args.json:
        say_json({"cancelled": [run_json(run, now, tokens=False) for run in runs]})
        return 0
    for run in runs:
        say(f"cancelled {run.job}, slot {format_time(run.slot, now)}, on {run.runner}")
    if not runs:
        say(f"no run of {args.job} is under way")
    return 0


def _slot(store: Store, args: argparse.Namespace, now: datetime) -> datetime:
    """The slot that is meant, of the runs under way: as tables, JSON or Python show it."""
    slots = [run.slot for run in store.unfinished([args.job], timeout=args.timeout)]
    for slot in slots:
        if args.slot in (format_time(slot, now), format_iso(slot), str(slot)):
            return slot
    there_are = ", ".join(format_time(slot, now) for slot in slots) or "none"
    raise StoreError(f"no run of slot {args.slot!r:.100} is under way; write one of those that are: {there_are:.500}")


def reschedule(args: argparse.Namespace) -> int:
    """Has a job run by another schedule than its programs say.

    Write one of --every 5min, --cron "0 6 * * *" (in UTC, unless --tz names another zone) and --back, which takes such
    a schedule back. It holds for instances that start later. The change itself starts no run.

    Exit code: 0 if it was done, 1 if the store can't be reached or written to, or knows no such job.
    """
    schedule = _schedule(args)
    with _store(args) as store:
        store.reschedule(args.job, schedule, **_by(args))
        now = store.now(timeout=args.timeout)
    next_slot = None if schedule is None else schedule.next(now)
    if args.json:
        say_json({"job": args.job, "schedule": schedule and schedule.describe(), "next": next_slot})
    elif schedule is None or next_slot is None:
        say(f"{args.job} is due as its programs say")
    else:
        say(f"{args.job} is now due {schedule.describe()}, next at {format_time(next_slot, now)}")
    return 0


def _schedule(args: argparse.Namespace) -> Schedule | None:
    if (args.every is not None) + (args.cron is not None) + args.back != 1 or (args.tz and args.cron is None):
        raise ConfigurationError("write one of --every 5min, --cron '0 6 * * *' and --back; --tz goes with --cron")
    if args.cron is not None:
        return Cron(args.cron, args.tz or "UTC")
    if args.back:
        return None
    if (interval := parse_duration(args.every)) is None:
        raise ConfigurationError(f"--every {args.every!r:.100} is no interval: write one such as 30s, 5min or 1h30min")
    return Every(interval)


def log(args: argparse.Namespace) -> int:
    """What people did to jobs, the newest first.

    When, who, what, and why. The store keeps the newest 100.

    Exit code: 0 if it could be read, 1 if not.
    """
    with opened(args) as store:
        acts, now = store.acts(args.limit, timeout=args.timeout), store.now(timeout=args.timeout)
    if args.json:
        say_json({"now": now, "acts": acts})
    elif not acts:
        print("nobody has done anything to the jobs yet")
    else:
        rows = [
            {"AT": format_time(act.at, now), "BY": act.by, "JOB": act.job, "DID": _did(act, now), "WHY": act.why}
            for act in acts
        ]
        print(*table("AT BY JOB DID WHY", rows), sep="\n")
    return 0


def _did(act: AuditEntry, now: datetime) -> str:
    if act.verb == "reschedule":
        return f"reschedule: {act.schedule or 'as its programs say'}"
    about = f" until {format_time(act.until, now)}" if act.until else ""
    return act.verb + about + (f" slot {format_time(act.slot, now)}" if act.slot and act.verb == "cancel" else "")
