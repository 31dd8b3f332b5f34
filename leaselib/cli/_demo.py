"""Three instances, a killed one, a takeover and a hand-over, live.

Three instances of one program share a SQLite file and nothing else. `tick` is due every second; soon `report` is due
once, 12 steps of 0.6 s. Leases last 3 s and are renewed every 0.5 s. Each due run is started by one instance only; the
others watch it as its backups.

The instance that runs `report` is killed (SIGKILL): a backup takes over, at most lease + 2 heartbeats = 4.0 s after the
last heartbeat. That one is told to stop (SIGTERM): the last one goes on, at most 2 heartbeats = 1.0 s later.

It takes about 15 seconds, 30 at most, and leaves no process and no file behind, also if Ctrl-C ends it.

With --json all of this goes to standard error, and standard output gets a line that says what was measured.

Exit code: 0 if it all happened within its bounds; 1 if not, and the summary says what was missing.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from leaselib import RunContext, Scheduler, SQLiteStore
from leaselib._model.views import Run
from leaselib._monitoring.display import format_state
from leaselib._monitoring.overview import Progress
from leaselib._util import clock
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.formatting import SECOND
from leaselib.cli._status import run_changes
from leaselib.cli._store import progress_words
from leaselib.cli._text import GREEN, RED, drawing, say, say_json, table

RUNNERS = ("app-1", "app-2", "app-3")
LEASE_S, HEARTBEAT_S = 3.0, 0.5
STEPS, STEP_S = 12, 0.6
DUE_S, LIMIT_S = 3.0, 26.0
"""So long after the start `report` is due, and all of it has happened or won't."""
ALLOWANCE_S = 0.5
"""What a busy machine may add to a bound before the demo calls it broken: claims and wake-ups take time themselves."""


class Change(NamedTuple):
    """How `report` passes from one instance to the next: its runner is sent `signal`, and its attempt ends with
    `outcome`. The next one starts at most `bound` seconds after its last sign of life, `lead` seconds before that end.
    """

    name: str
    signal: str
    outcome: str
    verb: str
    lead: float
    bound: float


TAKEOVER = Change("takeover", "SIGKILL", "expired", "took over", LEASE_S, LEASE_S + 2 * HEARTBEAT_S)
HANDOVER = Change("hand-over", "SIGTERM", "handed-over", "went on", 0, 2 * HEARTBEAT_S)
CHANGES = (TAKEOVER, HANDOVER)


@dataclass
class Evidence:
    """What there is to judge by: what instances logged, what the store has, who got a signal, and who died anyway."""

    log: list[str] = field(default_factory=list)
    report: Run | None = None
    ticks: list[Run] = field(default_factory=list)
    sent: dict[str, datetime] = field(default_factory=dict)
    died: list[str] = field(default_factory=list)

    @property
    def missing(self) -> list[str]:
        """The instances that have not come up."""
        return [runner for runner in RUNNERS if f"{runner} up" not in self.log]

    @property
    def steps(self) -> int:
        """How many steps of `report` were done, whether once or again."""
        return len({line.partition(" ")[2] for line in self.log if " step " in line})


def run(args: argparse.Namespace) -> int:
    with contextlib.redirect_stdout(sys.stderr if args.json else sys.stdout):
        for part in str(__doc__).split("\n\n")[1:4]:
            say(" ".join(part.split()), indent=0)
        evidence, seconds = _play(plain=args.plain)
        checks = judge(evidence)
        for check in checks:
            bound = "" if check["bound"] is None else f" (bound: {check['bound']:.2f} s)"
            mark, colour = ("ok", GREEN) if check["ok"] else ("MISSED", RED)
            say(f"{mark:6}  {check['name']:9}  {check['text']}{bound}", colour, indent=19)
        missing = [f"{check['name']}: {check['text']}" for check in checks if not check["ok"]]
        say(f"{'not all of it' if missing else 'it all'} happened, in {seconds:.1f} s")
    if args.json:
        figures = {"demo": not missing, "seconds": round(seconds, 1), "lease": LEASE_S, "heartbeat": HEARTBEAT_S}
        say_json({**figures, "missing": missing, "checks": checks})
    return int(bool(missing))


def instance(folder: str, due_ms: str, runner: str) -> None:
    """A process with a scheduler, like that of any program, until it is told to stop.

    It logs lines to its standard output: `RUNNER up`, `RUNNER start JOB SLOT ATTEMPT`, `RUNNER step NUMBER`. If its
    standard input ends, the demo itself has died: the instance stops, and removes the demo's folder.
    """

    def log(text: str) -> None:
        os.write(1, f"{runner} {text}\n".encode())  # at once, and in one piece

    store = SQLiteStore(Path(folder, "leases.db"))
    scheduler = Scheduler(store, runner=runner, lease=LEASE_S, heartbeat=HEARTBEAT_S, catch_up=0, stop_timeout=5)

    @scheduler.every(seconds=1)
    def tick(ctx: RunContext) -> None:
        log(f"start tick {ctx.slot.timestamp()} {ctx.attempt}")

    # An interval whose next slot is that instant, and the one after it half a century later.
    @scheduler.every(timedelta(milliseconds=int(due_ms)), jitter=0.2, catch_up=20)
    def report(ctx: RunContext) -> None:
        log(f"start report {ctx.slot.timestamp()} {ctx.attempt}")
        for step in range((ctx.resume or 0) + 1, STEPS + 1):
            ctx.sleep(STEP_S)
            ctx.checkpoint(step, flush=True)  # another attempt goes on from there
            log(f"step {step}")

    scheduler.start()  # which hands runs over at SIGTERM
    log("up")
    sys.stdin.read()
    scheduler.stop()
    shutil.rmtree(folder, ignore_errors=True)


@contextlib.contextmanager
def _instances(due: datetime) -> Iterator[tuple[Path, dict[str, subprocess.Popen[bytes]]]]:
    """Their folder and their processes; whatever happens, none of it is left afterwards."""
    program = "import sys; from leaselib.cli._demo import instance; instance(*sys.argv[1:])"
    with (
        tempfile.TemporaryDirectory(prefix="leaselib-demo-", ignore_cleanup_errors=True) as folder,
        Path(folder, "log").open("ab") as log,
        contextlib.ExitStack() as ends,
    ):
        children = {}
        for runner in RUNNERS:
            command = [sys.executable, "-c", program, folder, str(to_ms(due)), runner]
            # In a session of its own, so that Ctrl-C reaches the demo alone, which then cleans up.
            child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True)  # noqa: S603
            children[runner] = ends.enter_context(child)
            ends.callback(child.kill)
        yield Path(folder), children


def _play(*, plain: bool) -> tuple[Evidence, float]:
    """Until `report` has ended, or can't, or took too long; returns how many seconds that took, too."""

    def seconds() -> float:
        return (clock.SYSTEM.boot_ms() - began_ms) / 1000

    def tell(text: str, colour: int) -> None:
        say(f"{seconds():5.1f} s  {text}", colour, indent=9)

    it, began_ms, now = Evidence(), clock.SYSTEM.boot_ms(), from_ms(clock.SYSTEM.wall_ms())
    due = now + DUE_S * SECOND
    with (
        _instances(due) as (folder, children),
        contextlib.closing(SQLiteStore(folder / "leases.db")) as store,
        drawing(plain=plain) as draw,
    ):
        tell(f"started: {', '.join(f'{runner} (pid {child.pid})' for runner, child in children.items())}", GREEN)
        while seconds() < LIMIT_S and any(child.poll() is None for child in children.values()):
            clock.sleep(0.1)
            before, then = it.report, now
            it.ticks, it.report, now = store.runs("tick"), store.get("report", due), store.now()
            it.log = (folder / "log").read_text("utf-8", "replace").splitlines()
            if draw is not None:
                draw(_picture(it, now))
            if it.report is None:
                continue
            for text in run_changes(before, it.report, then, now):
                tell(text, GREEN)
            if it.report.status != "running":
                break
            number, runner = len(it.sent), it.report.runner
            if number < len(CHANGES) and it.steps >= (number + 1) * STEPS // 3 and not it.missing:
                it.sent[runner] = now
                _send(CHANGES[number], children[runner])
                tell(f"{CHANGES[number].signal} to {runner}", RED)
        for runner, child in children.items():
            if child.poll() is not None and runner not in it.sent:
                it.died.append(f"{runner} ended by itself, with status {child.returncode}; the log ends: {it.log[-1:]}")
    return it, seconds()


def _send(change: Change, child: subprocess.Popen[bytes]) -> None:
    if change is TAKEOVER:
        child.kill()
    elif sys.platform != "win32":
        child.terminate()
    elif child.stdin is not None:  # Windows has no SIGTERM that a program could hear
        child.stdin.close()


def _picture(it: Evidence, now: datetime) -> list[str]:
    ticks, gone = Counter(run.runner for run in it.ticks), dict(zip(it.sent, ("killed", "stopped"), strict=False))
    doing, lease = dict.fromkeys(RUNNERS, ""), "not started yet"
    if it.report is not None:
        bar = progress_words(Progress(it.steps, STEPS, "", now))
        doing = dict.fromkeys(RUNNERS, "backup of report") | {it.report.runner: f"attempt {it.report.attempt}  {bar}"}
        doing, lease = doing | dict.fromkeys(gone, ""), format_state(it.report, now)
    rows = [
        {"INSTANCE": runner, "STATE": gone.get(runner, "up"), "TICKS": str(ticks[runner]), "DOES": doing[runner]}
        for runner in RUNNERS
    ]
    return ["", *table("INSTANCE STATE TICKS DOES", rows), "", f"report: {lease}"]


def judge(it: Evidence) -> list[dict[str, Any]]:
    """A check of each thing that was to happen: `measured` seconds had to be at most `bound`."""
    faults = "; ".join([*(f"{runner} did not come up" for runner in it.missing), *it.died])
    # The store keeps one run per slot whatever happens: that nothing started twice, only the instances can tell.
    starts = Counter(line.partition(" ")[2] for line in it.log if " start " in line)
    twice = sum(times > 1 for times in starts.values())
    slots, by = [run.slot for run in it.ticks], Counter(run.runner for run in it.ticks)
    due = round((max(slots) - min(slots)) / SECOND) + 1 if slots else 0
    shares = ", ".join(f"{runner} {by[runner]}" for runner in RUNNERS)
    once = f"{len(slots)} of {due} slots of tick run, {twice or 'none'} twice ({shares})"
    last = it.report
    status, attempts, handovers = (last.status, last.attempt, last.handovers) if last else ("missing", 0, 0)
    finish = f"report is {status} after {attempts} attempts, {it.steps} of {STEPS} steps done"
    done = status == "success" and it.steps == STEPS
    return [
        _check("instances", not faults, faults or f"{len(RUNNERS)} processes, one SQLite file"),
        _check("once", bool(slots) and not twice, once, due=due, started=len(slots), twice=twice),
        *(_changed(it, number) for number in range(len(CHANGES))),
        _check("finish", done, finish, attempts=attempts, handovers=handovers, steps=it.steps),
    ]


def _check(name: str, ok: bool, text: str, **more: object) -> dict[str, Any]:
    return {"name": name, "ok": ok, "text": text, "measured": None, "bound": None, **more}


def _changed(it: Evidence, number: int) -> dict[str, Any]:
    change, attempts = CHANGES[number], it.report.attempts[number : number + 2] if it.report else ()
    if len(attempts) < 2 or attempts[0].outcome != change.outcome or attempts[0].runner not in it.sent:
        return _check(change.name, False, f"nobody {change.verb} after a {change.signal}", bound=change.bound)
    earlier, later = attempts
    took_s = (later.started_at - (earlier.ended_at or later.started_at)) / SECOND + change.lead
    since_s = round((later.started_at - it.sent[earlier.runner]) / SECOND, 3)
    times = f"{took_s:.2f} s after the last sign of life, {since_s:.2f} after {change.signal}"
    more = {"measured": round(took_s, 3), "bound": change.bound, "from": earlier.runner, "to": later.runner}
    lease = {"since_kill": since_s, "since_lease_end": round(took_s - change.lead, 3)}
    more |= lease if change is TAKEOVER else {"since_sigterm": since_s}
    return _check(change.name, took_s <= change.bound + ALLOWANCE_S, f"{later.runner} {change.verb} {times}", **more)
