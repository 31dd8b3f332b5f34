"""The page of one job: how it is, when it is due, and what became of its runs. Pure.

`details` says whether errors, results, checkpoints and the words of a progress are shown.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime

from leaselib._model.views import Override, Run
from leaselib._monitoring.display import SKIP_REASONS, lease_state
from leaselib._monitoring.overview import JobView, Progress, read_schedule
from leaselib._util.formatting import SECOND, format_duration, format_iso
from leaselib.dashboard import _drawing as draw
from leaselib.dashboard._acts import Forms
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._looks import DRAWN, HISTORY
from leaselib.dashboard._parts import Row, facts, heading, run_state, states, success, table, when, words_of

NEXT_SLOTS = 3
"""So many of a job's next slots are listed."""
LINE = 120
"""So many characters of an error's first line stand in its run's row."""


def job(view: JobView, runs: Sequence[Run], now: datetime, forms: Forms, *, details: bool) -> Html:
    """One job, with the forms by which people change it."""
    at_work = [
        _under_way(run, view.progress.get(run.slot), now, forms.cancel(run.slot), details=details)
        for run in view.unfinished
    ]
    unreadable = "What is stored of this job can't be read" + (f": {view.error}" if details else ".")
    return join(
        heading(element("bdi", view.name), None, *states(view, now)),
        element("p", unreadable, class_="warning", data_key="unreadable") if view.error else None,
        element("section", *at_work, aria_label="At work", data_key="work") if at_work else None,
        facts(_facts(view, runs, now)),
        forms.of(view),
        element("h2", "Runs"),
        _history(view, runs, now, details=details),
    )


def _under_way(run: Run, progress: Progress | None, now: datetime, form: Html | None, *, details: bool) -> Html:
    """A run that hasn't ended: its lease, and how far it is."""
    since, far = format_duration((now - run.started_at) / SECOND), None
    if progress is not None:
        total = "" if progress.total is None else f" of {round(progress.total, 3):,.15g}"
        left = "" if progress.left is None else f", about {format_duration(progress.left / SECOND)} left"
        words = f": {progress.text}" if progress.text and details else ""
        far = draw.progress_bar(progress, f"{round(progress.done, 3):,.15g}{total}{left}{words}")
    runner = element("span", run.runner, class_="runner")
    lease, left_s = lease_state(run, now)
    how = f"; its lease has {format_duration(left_s)} left" if lease == "live" else join("; ", run_state(run, now))
    told = element("p", f"Attempt {run.attempt} is at work for {since} on ", runner, how)
    return element("div", told, draw.lease_bar(run, now), far, form, class_="work", data_key=format_iso(run.slot))


def _facts(view: JobView, runs: Sequence[Run], now: datetime) -> Iterable[tuple[str, object]]:
    changed, paused = view.rescheduled, view.paused
    schedule = element("strong", words_of(view.schedule))
    yield "Due", join(schedule, "; set ", _by(changed, now)) if changed else schedule
    if paused:
        until = join("; until ", when(paused.until, now)) if paused.until else None
        yield "Paused", join(_by(paused, now), until)
    if slots := _next_slots(view):
        yield "Next", element("ul", *(element("li", when(slot, now)) for slot in slots), class_="slots")
    if view.overdue:
        yield "Overdue", join("the slot of ", when(view.overdue, now), " neither ran nor was skipped")
    if runs:
        yield "Newest runs", draw.sparkline(runs[:DRAWN], now)
        yield "Success", success(view)
    for version in view.versions:
        options = ", ".join(_option(name, value) for name, value in version.options.items())
        alive = f"{version.alive} of {len(version.instances)} instances alive"
        yield "Registered", join(version.schedule, f"; {options}" if options else None, element("small", alive))


def _option(name: str, value: object) -> str:
    is_duration = name.endswith("_ms") and isinstance(value, int)
    return f"{name.removesuffix('_ms')} {format_duration(int(str(value)) / 1000) if is_duration else value}"


def _by(setting: Override, now: datetime) -> Html:
    """Who has set it, when and why."""
    why = join(": “", element("bdi", setting.why), "”") if setting.why else None
    return join("by ", element("bdi", setting.by), ", ", when(setting.since, now), why)


def _next_slots(view: JobView) -> list[datetime]:
    slots, schedule = [view.next] if view.next else [], read_schedule(view.schedule)
    with suppress(OverflowError):  # none comes after these
        while schedule and slots and len(slots) < NEXT_SLOTS:
            slots.append(schedule.next(slots[-1]))
    return slots


def _history(view: JobView, runs: Sequence[Run], now: datetime, *, details: bool) -> Html:
    """The runs, newest slot first, with the latest slot that was skipped in its place."""
    if not runs and view.skipped is None:
        return element("p", "No run is kept of this job.", class_="empty")
    span_s = draw.span_s(runs, now)
    rows = [(run.slot, _run(run, now, span_s, details=details)) for run in runs]
    if (skip := view.skipped) is not None:
        again = f"; {skip.count} slots in a row" if skip.count > 1 else ""
        told = join(
            draw.badge("skipped", "skipped"), element("small", f"{SKIP_REASONS.get(skip.reason, skip.reason)}{again}")
        )
        rows.append((skip.slot, (f"skip {format_iso(skip.slot)}", (when(skip.slot, now), told, None, None, None))))
        rows.sort(key=lambda row: row[0], reverse=True)
    titles = ("Slot", "State", f"Attempts within {format_duration(span_s)}", "Took", "Runner")
    went_over = any(len(run.attempts) > 1 for run in runs)
    taken = join(draw.mark("expired"), " its lease ran out, and another instance took it over")
    handed = join(draw.mark("handed-over"), " its instance was stopped, and handed it over")
    return join(
        table("Runs", titles, (row for _, row in rows), "runs"),
        element("p", element("span", taken), element("span", handed), class_="legend") if went_over else None,
        element("p", f"These are the newest {HISTORY} runs.", class_="count") if len(runs) == HISTORY else None,
    )


def _run(run: Run, now: datetime, span_s: float, *, details: bool) -> Row:
    why = None if run.reason == "scheduled" else element("span", run.reason, class_="count")
    state = join(run_state(run, now), why, _more(run, now, details=details))
    took, runner = format_duration(draw.took_s(run, now)), element("span", run.runner, class_="runner")
    return f"run {format_iso(run.slot)}", (when(run.slot, now), state, draw.lanes(run, now, span_s), took, runner)


def _more(run: Run, now: datetime, *, details: bool) -> Html | None:
    """What else is known of a run, folded up."""
    told, line = [], "details"
    if len(run.attempts) > 1:
        line = f"{len(run.attempts)} attempts"
        told.append(element("ol", *(element("li", text) for text in draw.attempt_words(run, now))))
    if details:
        kept = {"result": run.result, "progress": run.progress, "checkpoint": run.checkpoint}
        for name, value in kept.items():
            if value is not None:
                told.append(element("pre", f"{name}: {json.dumps(value, ensure_ascii=False)}", tabindex="0"))
        if run.error:
            line = run.error.strip().partition("\n")[0][:LINE]
            told.append(element("pre", run.error, tabindex="0"))
    return element("details", element("summary", line), *told, data_key="more") if told else None
