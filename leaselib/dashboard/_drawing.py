"""Drawings: leases, durations and attempts as SVG, each with words for those who don't see it. Pure.

Sizes are attributes, as no style may stand in a page. What a colour tells, a shape tells too.
"""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Sequence
from datetime import datetime
from typing import Any

from leaselib._model.views import Attempt, Run
from leaselib._monitoring.display import lease_state
from leaselib._monitoring.overview import Progress
from leaselib._util.formatting import SECOND, format_duration
from leaselib.dashboard._html import Html, element

SHAPES = {
    "running": "M3 1.5 10.5 6 3 10.5z",
    "success": "M1.5 6.5 4.5 9.5 10.5 2.5",
    "failed": "M2 2 10 10M10 2 2 10",
    "interrupted": "M6 1 11.5 10.5H.5zM6 4.5v3",
    "expired": "M6 1 11.5 10.5H.5zM6 4.5v3",
    "released": "M1 6h9M6.5 2.5 10 6 6.5 9.5",
    "skipped": "M1 2.5 5 6 1 9.5M6 2.5 10 6 6 9.5",
    "paused": "M3.5 2v8M8.5 2v8",
    "overdue": "M6 1a5 5 0 1 0 .01 0M6 3.5V6l2 1.5",
    "waiting": "M6 1a5 5 0 1 0 .01 0",
    "changed": "M1.5 9.5 2 7.5 8.5 1 11 3.5 4.5 10z",
    "stopped": "M2.5 2.5h7v7h-7z",
    "fine": "M1.5 6.5 4.5 9.5 10.5 2.5",
    "note": "M6 1a5 5 0 1 0 .01 0M6 5.5v3M6 3.2v.1",
    "trouble": "M2 2 10 10M10 2 2 10",
}
"""The shape of each state, on twelve by twelve points."""
LOGO = "M4 12a8 8 0 0 1 14.5-4.7M20 12a8 8 0 0 1-14.5 4.7M18.7 3v4.5h-4.5M5.3 21v-4.5h4.5"
TOOK = {"success": "ok", "failed": "bad", "interrupted": "cut", "expired": "cut", "handed-over": "gone", None: "now"}
"""The colour of a run or an attempt by what it ended with."""
BAR, GAP, HIGH = 4, 1, 22
LANE = 9
"""Pixels: a bar of the sparkline, what is between two, how high it may be; an attempt of a run."""


def logo() -> Html:
    """A lease that is shared: two arcs that follow one another."""
    return element("svg", element("path", d=LOGO), class_="logo", viewBox="0 0 24 24", aria_hidden="true")


def badge(state: str, words: object) -> Html:
    """A state: its shape and its word."""
    shape = element("svg", element("path", d=SHAPES[state]), viewBox="0 0 12 12", aria_hidden="true")
    return element("span", shape, words, class_=f"badge {state}")


def lease_bar(run: Run, now: datetime) -> Html:
    """What is left of a live lease. It shrinks, and is whole again with each heartbeat."""
    left_s = lease_state(run, now)[1]
    words = f"lease: {format_duration(left_s)} of {run.lease:g} s left"
    return _bar("lease", 4, left_s / run.lease if run.lease else 0, words)


def progress_bar(told: Progress, words: object) -> Html:
    """How far a handler is."""
    bar = None if told.part is None else _bar("far", 8, told.part, f"{told.part:.0%} done")
    return element("div", bar, element("span", words), class_="progress")


def _bar(kind: str, height: int, part: float, words: str) -> Html:
    """A track of which that part is full."""
    wide = {"track": 1.0, "left": min(1.0, max(0.0, part))}
    parts = (element("rect", class_=name, width=f"{width:.1%}", height=height, rx=2) for name, width in wide.items())
    return element("svg", *parts, class_=kind, role="img", aria_label=words)


def took_s(run: Run | Attempt, now: datetime) -> float:
    """Seconds from the start to the end, or to now."""
    return max(0.0, ((run.ended_at or now) - run.started_at) / SECOND)


def sparkline(runs: Sequence[Run], now: datetime) -> Html | None:
    """How long the newest runs took, the newest on the right. Those that didn't succeed have a foot."""
    if not runs:
        return None
    times = [took_s(run, now) for run in runs]
    longest, bars = max(*times, 0.001), dict[str, str]()
    for n, (run, seconds) in enumerate(zip(reversed(runs), reversed(times), strict=True)):
        high, x = max(2.0, HIGH * seconds / longest), n * (BAR + GAP)
        kind = TOOK[None if run.status == "running" else run.status]
        foot = f"M{x} {HIGH + 2}h{BAR}v3h-{BAR}z" if kind in ("bad", "cut") else ""
        bars[kind] = f"{bars.get(kind, '')}M{x} {HIGH}h{BAR}v-{high:.1f}h-{BAR}z{foot}"
    ends = ", ".join(f"{number} {status}" for status, number in Counter(run.status for run in runs).items())
    usual, wide = format_duration(statistics.median(times)), len(runs) * (BAR + GAP) - GAP
    return element(
        "svg",
        *(element("path", class_=kind, d=path) for kind, path in bars.items()),
        class_="spark",
        width=wide,
        height=HIGH + 5,
        role="img",
        aria_label=f"newest {len(runs)} runs: {ends}; mostly {usual}, at most {format_duration(longest)}",
    )


def span_s(runs: Sequence[Run], now: datetime) -> float:
    """The longest of these runs, from the start of its first attempt."""
    took = (((run.ended_at or now) - run.attempts[0].started_at) / SECOND for run in runs)
    return max(0.001, *took, 0)


def mark(outcome: str, **place: Any) -> Html:
    """What stands where a run went over to another instance: a cross after a lease that ran out, else an arrow."""
    path = element("path", d=SHAPES["failed" if outcome == "expired" else "released"])
    return element(
        "svg",
        path,
        class_=f"mark {TOOK[outcome]}",
        width=10,
        height=10,
        viewBox="0 0 12 12",
        aria_hidden="true",
        **place,
    )


def attempt_words(run: Run, now: datetime) -> list[str]:
    """Each attempt in words, oldest first."""
    return [
        f"attempt {one.number} on {one.runner}: {one.outcome or 'running'} after {format_duration(took_s(one, now))}"
        for one in run.attempts
    ]


def lanes(run: Run, now: datetime, span: float) -> Html:
    """A run's attempts below one another, each where it was in time; a mark shows how it went over to the next."""
    began, rows = run.attempts[0].started_at, []
    for n, attempt in enumerate(run.attempts):
        x, wide = (attempt.started_at - began) / SECOND / span, took_s(attempt, now) / span
        kind = TOOK.get(attempt.outcome, "cut")
        size = {"x": f"{min(x, 1):.2%}", "width": f"{max(0.008, min(wide, 1 - x)):.2%}"}
        rows.append(element("rect", class_=kind, y=n * LANE + 1, height=LANE - 3, rx="1", **size))
        if attempt.outcome in ("expired", "handed-over"):
            rows.append(mark(attempt.outcome, x=f"{min(x + wide, 0.98):.2%}", y=n * LANE - 1))
    words, high = "; ".join(attempt_words(run, now)), len(run.attempts) * LANE
    return element("svg", *rows, class_="lanes", height=high, role="img", aria_label=words)
