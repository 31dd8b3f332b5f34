"""Turn the journals of failover trials into figures and tables."""

import itertools
import math
import statistics
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from harness.common import markdown_table

from failover.programs import ALL_JOBS, JOBS, LIBRARIES, ROLLING_JOBS, STEP_S, TICK_S

FAULTS = {
    "kill": "Killed, no restart",
    "restart": "Killed and restarted",
    "deploy": "Deploy, same names",
    "replace": "Deploy, new names",
}
MAX_PAUSE_S = 90
"""How long a trial waits for a job to resume."""
NOISE = 6
"""A table gives the range of the trials only if they differ by at least this many seconds or ticks."""
HEADLINE_JOB = "long_plain"
"""The hardest job: it has no checkpoints, and outlasts a deploy's grace period."""


class Case(NamedTuple):
    fault: str
    library: str
    settings: str

    @property
    def label(self) -> str:
        return f"{LIBRARIES[self.library].label}, {self.settings}"


class Journal:
    """The events that a trial has recorded so far. A finished step is an event with its job's name."""

    def __init__(self, folder: Path) -> None:
        path = folder / "journal"
        lines = path.read_text().split("\n")[:-1] if path.exists() else []  # The last line may be incomplete.
        self._events = sorted((float(at), event, float(value)) for at, _, event, value in map(str.split, lines))

    def times(self, event: str) -> list[float]:
        return [at for at, name, _ in self._events if name == event]

    def values(self, event: str) -> list[float]:
        return [value for _, name, value in self._events if name == event]

    def is_complete(self, job: str) -> bool:
        return len(set(self.values(job))) == ALL_JOBS[job].steps

    def is_decided(self, now: float, jobs: Iterable[str] = JOBS) -> bool:
        """Return whether each job has either finished and is not running again, or has failed to resume in time."""
        return all(now - self.times(job)[-1] > (TICK_S if self.is_complete(job) else MAX_PAUSE_S) for job in jobs)

    def delay_s(self, job: str) -> float:
        """Return how much later than without a fault the job first finished, or infinity if it did not resume."""
        if not self.is_complete(job):
            return math.inf
        times, last_step = self.times(job), ALL_JOBS[job].steps - 1
        return max(0, times[self.values(job).index(last_step)] - times[0] - last_step * STEP_S)

    def cut_offs(self, job: str) -> int:
        """Count the calls of a plain job that made its first step but not its last."""
        steps = self.values(job)
        return steps.count(0) - steps.count(ALL_JOBS[job].steps - 1)

    def ran_twice_at_once(self, job: str) -> bool:
        """Return whether two steps overlapped. One copy of a job cannot finish them less than a step apart."""
        return any(later - earlier < 0.9 * STEP_S for earlier, later in itertools.pairwise(self.times(job)))

    def pause_s(self, job: str) -> float:
        """Return the longest wait between two steps, or infinity if the job did not resume."""
        if not self.is_complete(job):
            return math.inf
        return max(0, max(later - earlier for earlier, later in itertools.pairwise(self.times(job))) - STEP_S)

    def repeated(self, event: str) -> int:
        return len(self.values(event)) - len(set(self.values(event)))

    def lost_ticks(self) -> int:
        """Count the slots that did not run, from the last tick before the fault. The final slot may still be coming."""
        slots = sorted(set(self.values("tick")))
        first = max(slot for slot in slots if slot < self.times("fault")[0])
        slots = [*slots[slots.index(first) :], self.times("end")[0] - TICK_S]
        return sum(max(0, round((later - earlier) / TICK_S) - 1) for earlier, later in itertools.pairwise(slots))


Results = Mapping[Case, Sequence[Journal]]


def format_figure(value: float) -> str:
    return f">{MAX_PAUSE_S}" if math.isinf(value) else f"{value:.0f}"


def _median(values: Sequence[float], unit: str = "") -> str:
    low, median, high = map(format_figure, (min(values), statistics.median(values), max(values)))
    is_steady = low == high or max(values) - min(values) < NOISE
    return f"{median}{unit}" if is_steady else f"{median}{unit} ({low}–{high})"


def _delay_cell(trials: Sequence[Journal], job: str) -> str:
    cell = _median([trial.delay_s(job) for trial in trials], " s")
    repeated = [trial.repeated(job) for trial in trials if trial.is_complete(job)]
    if any(repeated):
        cell += f", repeats {_median(repeated, ' s')}"
    if any(trial.ran_twice_at_once(job) for trial in trials):
        cell += ", **two at once**"
    return cell


def _row(case: Case, trials: Sequence[Journal], *, brief: bool) -> list[str]:
    ticks = _median([trial.lost_ticks() for trial in trials])
    if repeated := max(trial.repeated("tick") for trial in trials):
        ticks += f", repeats up to {repeated}"
    pause = [] if brief else [_median([trial.pause_s(HEADLINE_JOB) for trial in trials], " s")]
    return [case.label, *(_delay_cell(trials, job) for job in JOBS), *pause, ticks]


def fault_tables(results: Results, *, brief: bool = False) -> str:
    """Format a table for each fault, with the delay and the repeated work of each job.

    With `brief`, leave out the longest pause, the "fastest" settings, which nobody should copy, and the restart, which
    the chart shows.
    """
    shown = {case: trials for case, trials in results.items() if not (brief and case.settings == "fastest")}
    jobs = [f"{'Checkpoints' if job.has_checkpoints else 'Plain'}, {job.steps * STEP_S} s" for job in JOBS.values()]
    heads = ["Setup", *jobs, *([] if brief else ["Longest pause"]), "Ticks lost"]
    sections = []
    for fault, title in FAULTS.items():
        if brief and fault == "restart":
            continue
        if rows := [_row(case, trials, brief=brief) for case, trials in shown.items() if case.fault == fault]:
            sections += [f"### {title}", markdown_table(heads, rows)]
    return "\n\n".join([*sections, _load_note(results)])


def _rolling_cells(trials: Sequence[Journal], jobs: Sequence[str]) -> list[str]:
    runs = list(itertools.product(trials, jobs))
    delays = [trial.delay_s(job) for trial, job in runs if trial.cut_offs(job)]
    twice = [trial for trial, job in runs if trial.cut_offs(job) > 1]
    return [
        f"{len(delays)} of {len(runs)}",
        f"{len(twice)}, in {len(set(twice))} of {len(trials)} deploys" if twice else "0",
        str(sum(not trial.is_complete(job) for trial, job in runs)),
        str(sum(trial.ran_twice_at_once(job) for trial, job in runs)),
        _median(delays, " s") if delays else "",
    ]


def rolling_table(results: Results) -> str:
    """Format a table that counts what rolling deploys did to the runs of each length."""
    heads = ["Job", "Setup", "Runs cut off", "Twice or more", "Never finished", "Two at once", "Delay if cut off"]
    rows = []
    for steps in sorted({job.steps for job in ROLLING_JOBS.values()}):
        jobs = [name for name, job in ROLLING_JOBS.items() if job.steps == steps]
        rows += [[f"{steps * STEP_S} s", case.label, *_rolling_cells(trials, jobs)] for case, trials in results.items()]
    return f"{markdown_table(heads, rows, text_columns=2)}\n\n{_load_note(results)}"


def _load_note(results: Results) -> str:
    loads = [load for trials in results.values() for trial in trials for load in trial.values("load")]
    return f"The load average during the trials was {statistics.mean(loads):.1f}, and at most {max(loads):.1f}."
