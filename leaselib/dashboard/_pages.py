"""The pages of all jobs, the instances, the store and the log. Pure: what they show was looked up before."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from urllib.parse import urlencode

from leaselib._model.views import Run
from leaselib._monitoring.overview import Clock, JobView
from leaselib.dashboard import _drawing as draw
from leaselib.dashboard._html import Html, element, join
from leaselib.dashboard._looks import Listed
from leaselib.dashboard._parts import Row, at_work, facts, heading, job_link, states, success, table, when, words_of
from leaselib.stores._admin import AuditEntry, Instance
from leaselib.stores._finding import WORST_FIRST, Finding

VERBS = {
    "pause": "paused",
    "resume": "resumed",
    "run": "ran",
    "cancel": "cancelled a run of",
    "reschedule": "rescheduled",
    "purge": "removed the history of",
}


def jobs(listed: Listed, search: str, now: datetime) -> Html:
    """All jobs, a page of them at a time."""
    box = element(
        "form",
        element("label", "Search", for_="q"),
        element("input", type="search", id="q", name="q", value=search, autocomplete="off", spellcheck="false"),
        element("button", "Search"),
        role="search",
        method="get",
        action="./",
    )
    head = heading("Jobs", f"{listed.found:,} of {listed.total:,}" if search else f"{listed.total:,}", box)
    if not listed.jobs:
        hint = "No job has that in its name." if search else "No instance has told of a job yet. Start your program."
        return join(head, element("p", hint, class_="empty"))
    titles = ("Job", "State", "Next", "Newest runs", "Success", "Runner")
    rows = (_job(view, listed.history.get(view.name, ()), now) for view in listed.jobs)
    return join(head, table("Jobs", titles, rows, "jobs"), _pager(listed, search))


def _job(view: JobView, runs: Sequence[Run], now: datetime) -> Row:
    running = at_work(view, now)
    newest = running or view.last
    name = join(job_link(view.name), element("small", words_of(view.schedule)))
    state = join(*states(view, now), draw.lease_bar(running, now) if running else None)
    runner = newest and element("span", newest.runner, class_="runner")
    return view.name, (name, state, _next(view, now), draw.sparkline(runs, now), success(view), runner)


def _next(view: JobView, now: datetime) -> object:
    if view.next is not None:
        return when(view.next, now)
    if view.paused:
        return "when resumed"
    return None if any(version.alive for version in view.versions) else "no instance has it"


def _pager(listed: Listed, search: str) -> Html | None:
    page, last = listed.page, listed.last
    if last < 2:
        return None
    given = {"q": search} if search else {}

    def link(words: str, to: int, rel: str) -> Html:
        there = 1 <= to <= last
        return element("a", words, href=f"./?{urlencode({**given, 'page': to})}" if there else None, rel=rel)

    where = element("span", f"Page {page:,} of {last:,}")
    parts = link("Previous", page - 1, "prev"), where, link("Next", page + 1, "next")
    return element("nav", *parts, class_="pager", aria_label="Pages of jobs")


def instances(found: Sequence[Instance], now: datetime) -> Html:
    head = heading("Instances", f"{sum(instance.alive for instance in found):,} alive")
    if not found:
        return join(head, element("p", "None has told of itself yet. Start your program.", class_="empty"))
    newest = next((instance.jobs for instance in found if instance.alive), {})

    def differs(one: Instance) -> bool:
        shared = () if one.jobs is newest or not one.alive else one.jobs.keys() & newest.keys()
        return any(one.jobs[job] != newest[job] for job in shared)

    rows = (_instance(one, now, differs=differs(one)) for one in sorted(found, key=lambda instance: not instance.alive))
    titles = ("Name", "State", "Started", "Last seen", "Workers", "Jobs", "leaselib")
    return join(head, table("Instances", titles, rows, "instances"))


def _instance(one: Instance, now: datetime, *, differs: bool) -> Row:
    state = draw.badge("success", "alive") if one.alive else draw.badge("stopped", "gone")
    jobs = join(f"{len(one.jobs):,}", element("small", "some not as the newest has them") if differs else None)
    name = element("span", one.name, class_="runner")
    return one.name, (name, state, when(one.since, now), when(one.seen, now), one.workers, jobs, one.version)


def store(place: str, clock: Clock, answers_ms: float, findings: Sequence[Finding]) -> Html:
    """How the store is, and what `leaselib check` says of its settings."""
    told = {
        "Place": place,
        "Answers in": f"{answers_ms:.{1 if answers_ms >= 1 else 2}f} ms",
        "Clock": f"{clock.now:%Y-%m-%d %H:%M:%S} UTC, {clock}",
    }
    rows: list[Row] = []
    for finding in sorted(findings, key=lambda finding: WORST_FIRST.index(finding.level)):
        advice = element("small", finding.advice) if finding.advice else None
        state = draw.badge(finding.level, finding.level)
        rows.append((finding.what, (finding.what, state, join(finding.found, advice))))
    return join(
        heading("Store"),
        facts(told.items()),
        element("h2", "Settings"),
        table("Settings", ("What", "State", "Found"), rows, "findings")
        if rows
        else element("p", "This store has none that could endanger leases.", class_="empty"),
    )


def log(acts: Sequence[AuditEntry], now: datetime) -> Html:
    if not acts:
        hint = "Nobody has paused, run, cancelled or rescheduled a job yet."
        return join(heading("Log"), element("p", hint, class_="empty"))
    titles = ("When", "Who", "What", "Why")
    return join(heading("Log"), table("What people did", titles, (_act(act, now) for act in acts), "log"))


def _act(act: AuditEntry, now: datetime) -> Row:
    why = element("bdi", act.why) if act.why else None
    return f"{act.at} {act.job}", (when(act.at, now), element("bdi", act.by), _did(act, now), why)


def _did(act: AuditEntry, now: datetime) -> Html:
    more: object = None
    if act.verb == "reschedule":
        more = f": {words_of(act.schedule)}" if act.schedule else ": back to the program's schedule"
    elif act.until is not None:
        more = join(" until ", when(act.until, now))
    return join(VERBS.get(act.verb, act.verb), " ", job_link(act.job), more)
