"""Draw the README's chart: how much later a job finishes after each fault."""

import math
import statistics
from collections.abc import Iterator, Sequence

from harness.chart import EDGE_PX, ROW_PX, box, document, label

from failover.programs import JOBS, LIBRARIES, STEP_S
from failover.results import FAULTS, HEADLINE_JOB, MAX_PAUSE_S, Case, Journal, Results, format_figure

TITLE = "How much later a job finishes after a crash or a deploy"
GROUPS = {"defaults": "Default timers", "cautious": "Default timeout, checked more often", "tuned": "Tuned"}
"""The fastest settings appear only in the output of bench_failover.py."""
NAMES_PX = 136
PANEL_PX = 170
BAR_PX = 108
HEADS_PX = 90


def failover_chart(results: Results) -> str:
    """Return the SVG text, with a panel for each fault. All panels have the same scale."""
    delays = {
        case: statistics.median(trial.delay_s(HEADLINE_JOB) for trial in trials)
        for case, trials in results.items()
        if case.settings in GROUPS
    }
    second_px = BAR_PX / max([MAX_PAUSE_S, *filter(math.isfinite, delays.values())])
    width = 2 * EDGE_PX + NAMES_PX + PANEL_PX * len(FAULTS)
    panels = {fault: EDGE_PX + NAMES_PX + PANEL_PX * number for number, fault in enumerate(FAULTS)}
    subtitle = (
        f"A plain function that takes {JOBS[HEADLINE_JOB].steps * STEP_S} seconds is interrupted soon after its start. "
        f"Median of {min(map(len, results.values()))} trials; shorter is better."
    )
    parts = [label(EDGE_PX, 34, TITLE, "title"), label(EDGE_PX, 57, subtitle)]
    parts += [label(x, HEADS_PX, FAULTS[fault], "head") for fault, x in panels.items()]
    y = HEADS_PX + 10
    for settings, heading in GROUPS.items():
        parts += [
            box(EDGE_PX - 6, y, width - 2 * EDGE_PX + 12, ROW_PX, "band"),
            label(EDGE_PX, y + 16, heading, "head"),
        ]
        for name, library in LIBRARIES.items():
            if not any(Case(fault, name, settings) in results for fault in FAULTS):
                continue
            y += ROW_PX
            parts.append(label(EDGE_PX, y + 16, library.label))
            for fault, x in panels.items():
                case = Case(fault, name, settings)
                parts += _bar(x, y, delays[case], second_px, results[case], ours=name == "leaselib")
        y += ROW_PX + 8
    note = f"A pale bar means that the job had not resumed after {MAX_PAUSE_S} seconds, when the trial ended."
    if any(_ran_twice(results[case]) for case in delays):
        note += " * Two copies of the job ran at once."
    return document(TITLE, width, y + 28, [*parts, label(EDGE_PX, y + 12, note, "quiet small")])


def _ran_twice(trials: Sequence[Journal]) -> bool:
    return any(trial.ran_twice_at_once(HEADLINE_JOB) for trial in trials)


def _bar(x: int, y: int, delay_s: float, second_px: float, trials: Sequence[Journal], *, ours: bool) -> Iterator[str]:
    length = min(BAR_PX, max(1, delay_s * second_px))
    bar = box(x, y + 5, length, 13, "better" if ours else "quiet")
    yield f'<g opacity="0.3">{bar}</g>' if math.isinf(delay_s) else bar
    text = f"{format_figure(delay_s)} s{' *' if _ran_twice(trials) else ''}"
    yield label(x + length + 5, y + 16, text, "head" if ours else "")
