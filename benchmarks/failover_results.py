"""Turn the journals of failover trials into figures and tables."""

from __future__ import annotations

import itertools
import math
import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from common import markdown_table
from failover_programs import JOBS, LIBRARIES, STEP_S, TICK_S

FAULTS = {"kill": "Killed, no restart", "restart": "Killed and restarted", "deploy": "Rolling deploy"}
MAX_PAUSE_S = 90
"""How long a trial waits for a job to resume."""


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
        return len(set(self.values(job))) == JOBS[job].steps

    def is_decided(self, now: float) -> bool:
        """Return whether each job has either finished and is not running again, or has failed to resume in time."""
        return all(now - self.times(job)[-1] > (TICK_S if self.is_complete(job) else MAX_PAUSE_S) for job in JOBS)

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


def _median(values: Sequence[float], unit: str = "", *, with_range: bool = True) -> str:
    low, median, high = (
        f">{MAX_PAUSE_S}" if math.isinf(value) else f"{value:.0f}"
        for value in (min(values), statistics.median(values), max(values))
    )
    return f"{median}{unit} ({low}–{high})" if with_range and low != high else f"{median}{unit}"


def _job_cell(trials: Sequence[Journal], job: str, *, with_range: bool = True) -> str:
    pause = _median([trial.pause_s(job) for trial in trials], " s", with_range=with_range)
    repeated = [trial.repeated(job) for trial in trials if trial.is_complete(job)]
    return f"{pause} / {_median(repeated, with_range=with_range)}" if repeated else pause


def fault_tables(results: Results) -> str:
    """Format a table for each fault, with the pause and the repeated steps of each job."""
    jobs = [f"{'Checkpoints' if job.has_checkpoints else 'Plain'}, {job.steps * STEP_S} s" for job in JOBS.values()]
    sections = []
    for fault, title in FAULTS.items():
        rows = []
        for case, trials in results.items():
            if case.fault == fault:
                lost, repeated = zip(*((trial.lost_ticks(), trial.repeated("tick")) for trial in trials), strict=True)
                ticks = f"{_median(lost)} / {_median(repeated)}"
                rows.append([case.label, *(_job_cell(trials, job) for job in JOBS), ticks])
        if rows:
            sections += [f"### {title}", markdown_table(["Setup", *jobs, "Ticks lost / repeated"], rows)]
    loads = [load for trials in results.values() for trial in trials for load in trial.values("load")]
    sections.append(
        f"The load average during the trials was {statistics.mean(loads):.1f}, and at most {max(loads):.1f}."
    )
    return "\n\n".join(sections)


def summary_table(results: Results) -> str:
    """Format the medians of the long plain job, with a row for each setup."""
    rows: dict[str, list[str]] = {}
    for case, trials in results.items():
        rows.setdefault(case.label, [case.label]).append(_job_cell(trials, "long_plain", with_range=False))
    return markdown_table(["Setup", *FAULTS.values()], list(rows.values()))
