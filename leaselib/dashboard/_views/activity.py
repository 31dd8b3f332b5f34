"""Charts of a handler's activity: a small one for its row, and larger ones with its backlog for its page.

A chart has one bar for each step of a period. Failures hang below the baseline, so they differ in more than color.
The style sheet stretches the charts to the available width. Their labels are HTML, which keeps its size.
"""

import math
from collections.abc import Sequence
from datetime import datetime

from leaselib._leases.formats.presence import Instance
from leaselib._leases.formats.tallies import BUCKET_MS
from leaselib._monitoring.listing import JobCount
from leaselib._monitoring.reports.activity import COUNTS_NOTE, Activity, HandlerHistory, describe_lost_counts
from leaselib._monitoring.reports.backlogs import Estimate
from leaselib._util.clock import to_ms
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._views.components import absolute_time, format_age, note, with_units

# Sizes in pixels.
SMALL_WIDTH = 96
SMALL_HEIGHT = 26
RUNS_HEIGHT = 72
BACKLOG_HEIGHT = 40
MIN_BAR_HEIGHT = 2
"""One failure stays visible among a million successes."""

BAR_SHARE = 0.8
"""The part of a step's width that its bar takes."""


def small_chart(activity: Activity) -> Html | None:
    if not activity.has_runs:
        return None
    label = f"{activity.period.label}: {activity.describe()}"
    return _chart(_run_bars(activity, SMALL_HEIGHT), len(activity.steps), SMALL_HEIGHT, label, width=SMALL_WIDTH)


def rate_cell(activity: Activity) -> Html | None:
    """Show the success rate with its period, for the table of jobs."""
    return join(_rate(activity), " ", element("small", activity.period.label)) if activity.has_runs else None


def _rate(activity: Activity) -> Html:
    css_class = "has-failures" if activity.failed else None
    return element("span", activity.format_success_rate(), class_=css_class, title=activity.describe())


def activity_cell(activity: Activity) -> Html:
    """Show a period's chart and all its figures, for the table of handlers."""
    if not activity.has_runs:
        return element("span", "no runs", class_="muted")
    duration = with_units(f"typically {activity.format_typical_duration()}")
    return join(
        element("div", small_chart(activity), _rate(activity), class_="rate"),
        element("small", with_units(activity.format_counts())),
        element("small", duration) if activity.succeeded else None,
    )


def lost_counts_note(instances: Sequence[Instance], now: datetime) -> Html | None:
    warning = describe_lost_counts(instances, to_ms(now))
    return element("p", warning, data_key="lost-counts") if warning else None


def activity_section(
    history: HandlerHistory, estimate: Estimate | None, instances: Sequence[Instance], now: datetime
) -> Html | None:
    """Show both periods of a handler, unless it has had neither runs nor a backlog."""
    had_backlog = any(count.value for backlog in history.peaks.values() for count in backlog)
    if not history.activity.day.has_runs and not had_backlog:
        return None
    figures = [_figure(activity, history, now) for activity in history.activity]
    return join(
        element("section", *figures, class_="activity", aria_label="Activity", data_key="activity"),
        estimate and element("p", with_units(f"The backlog will be {estimate.describe()}."), data_key="estimate"),
        lost_counts_note(instances, now),
        note(COUNTS_NOTE),
    )


def _figure(activity: Activity, history: HandlerHistory, now: datetime) -> Html:
    period, steps = activity.period, activity.steps
    step_length = format_age(period.step_length * BUCKET_MS / 1000)
    busiest = max(step.succeeded + step.failed for step in steps)
    runs_label = f"Runs per {step_length}: up to {busiest:,}" if busiest else "No runs"
    backlog, current = history.peaks[period], history.backlogs[period][-1]
    peak = max(backlog)
    backlog_label = f"Backlog every {step_length}: {current} now, up to {peak}"
    if peak == JobCount(0):
        backlog_label = "No backlog"
    runs_text = f"{runs_label}. {_describe_failures(activity, now)}"
    backlog_text = backlog_label if peak == current else f"{backlog_label}. {_describe_peak(activity, backlog, now)}"
    return element(
        "figure",
        element("figcaption", element("strong", period.label.capitalize()), " ", with_units(activity.describe())),
        element("small", runs_label, element("span", "failures below the line") if activity.failed else None),
        _chart(_run_bars(activity, RUNS_HEIGHT), len(steps), RUNS_HEIGHT, runs_text),
        element("small", backlog_label),
        _chart(_backlog_bars(backlog), len(steps), BACKLOG_HEIGHT, backlog_text),
        element("small", absolute_time("span", steps[0].start, now), element("span", "now")),
    )


def _describe_failures(activity: Activity, now: datetime) -> str:
    worst = max(reversed(activity.steps), key=lambda step: step.failed)
    if not worst.failed:
        return "No run failed."
    return f"The most failures were {worst.failed:,}, about {_ago(worst.start, now)}."


def _describe_peak(activity: Activity, backlog: Sequence[JobCount], now: datetime) -> str:
    """Say when a backlog that has shrunk was largest."""
    later_steps = activity.steps[backlog.index(max(backlog)) + 1 :]
    return f"It was largest {_ago(later_steps[0].start, now) if later_steps else 'during the last bar'}."


def _ago(instant: datetime, now: datetime) -> str:
    return f"{format_age((now - instant).total_seconds())} ago"


def _chart(shapes: Html, step_count: int, height: int, label: str, width: int | None = None) -> Html:
    """Wrap shapes whose horizontal unit is one step. Without a `width`, the chart fills its container."""
    return element(
        "svg",
        shapes,
        class_="chart" if width is None else "sparkline",
        width=width,
        height=height,
        viewBox=f"0 0 {step_count} {height}",
        preserveAspectRatio="none",
        role="img",
        aria_label=label,
    )


def _run_bars(activity: Activity, height: int) -> Html:
    """Draw the successes upward and the failures downward from a baseline, to the same scale."""
    successes = [step.succeeded for step in activity.steps]
    failures = [step.failed for step in activity.steps]
    # Leave room for a bar of the minimum height on either side.
    scale = (height - 2 * MIN_BAR_HEIGHT) / max(1, max(successes) + max(failures))
    baseline = height - MIN_BAR_HEIGHT - max(failures) * scale
    return join(
        _baseline(len(successes), baseline),
        _bars("bar-success", successes, baseline, -scale),
        _bars("bar-failed", failures, baseline, scale),
    )


def _backlog_bars(backlog: Sequence[JobCount]) -> Html:
    values = [count.value for count in backlog]
    scale = BACKLOG_HEIGHT / max(1, *values)
    return join(_baseline(len(values), BACKLOG_HEIGHT), _bars("bar-backlog", values, BACKLOG_HEIGHT, -scale))


def _baseline(step_count: int, y: float) -> Html:
    return element("path", class_="baseline", d=f"M0 {y:.1f}h{step_count}")


def _bars(css_class: str, values: Sequence[int], baseline: float, scale: float) -> Html | None:
    """Draw all bars as one path, which keeps the page small. With a negative `scale`, they point upward."""
    path = ""
    for index, value in enumerate(values):
        if value:
            length = math.copysign(max(MIN_BAR_HEIGHT, abs(value * scale)), scale)
            path += f"M{index + (1 - BAR_SHARE) / 2:.1f} {baseline:.1f}v{length:.1f}h{BAR_SHARE}V{baseline:.1f}z"
    return element("path", class_=css_class, d=path) if path else None
