"""Each stored job has exactly one state, on which the first page, the handler's tabs and the commands agree."""

import html
import json
import re
from datetime import timedelta
from urllib.parse import unquote

import pytest

from leaselib import At, Every
from leaselib._leases.formats.checkpoints import DISCARDED_PAYLOAD
from leaselib._leases.formats.limits import HandlerLimits
from leaselib._leases.metadata import LaterTry
from leaselib._leases.requests import Finish
from leaselib._monitoring.phases import Phase
from leaselib._monitoring.reports import survey
from leaselib._operations.selection import Selection
from leaselib._util.clock import to_ms
from leaselib.cli import run_command
from leaselib.dashboard._addresses import HANDLER_ROUTES
from tests.support.operators.dashboard import Response, allow_all, fetch, submit_form
from tests.support.operators.dashboard_site import running_site
from tests.support.operators.dashboards import dashboard
from tests.support.operators.repairs import queue_missing
from tests.support.records.job_records import HOUR, START, Records


class Shop(Records):
    """A store with an instance of the handler "remind", and its screens."""

    def __init__(self, capsys):
        super().__init__()
        self._capsys = capsys
        self.start("a", handlers=("remind",))
        self.set_time(1)

    def cli(self, command):
        self._capsys.readouterr()
        assert run_command(command.split(), "memory://", self.store) == 0
        return " ".join(self._capsys.readouterr().out.split())

    def page(self, url="/"):
        return fetch(dashboard(self.store, authorize=allow_all), url)

    def handler(self):
        (summary,) = json.loads(self.cli("handlers --json"))["handlers"]
        return summary

    def tabs(self, search=""):
        """Return the jobs in each of the handler's tabs."""
        found = {}
        for tab, route in HANDLER_ROUTES.items():
            body = self.page(f"/{route}?handler=remind&q={search}").body
            own_list = body.partition("<h2>")[0]  # Below the failed jobs, the waiting tries are grouped by error.
            found[tab] = sorted(unquote(name) for name in re.findall(r'href="job\?name=([^"]*)"', own_list))
        return found

    def end(self, job, status, error=None, **options):
        """Store a one-off that has started, and return what `run` does."""
        run = self.run(job, status, error=error, **options)
        self.put(job, At(self.now), user=7)
        self.update(job, due=None, expires=to_ms(self.now + 99 * HOUR))
        return run


@pytest.fixture
def shop(capsys):
    return Shop(capsys)


def badges(page):
    return [html.unescape(label) for label in page.findall(r'class="badge \w+">.*?</svg>(.*?)<')]


def headline(page):
    return " ".join(Response(200, {}, line).text for line in page.findall('<p class="line">(.*?)</p>'))


def waiting(shop, job):
    shop.put(job, At(shop.now + 9 * HOUR), user=7)


def due(shop, job):
    shop.put(job, At(shop.now), user=7)


def paused(shop, job):
    waiting(shop, job)
    shop.store.pause(job)


def paused_for_an_hour(shop, job):
    due(shop, job)
    shop.store.pause(job, until=HOUR)


def retrying(shop, job):
    shop.end(job, "failed", "OSError")
    later = LaterTry(to_ms(shop.now), to_ms(shop.now + HOUR), 2, 5)
    shop.update(job, due=later.slot_ms, retry=list(later), expires=None, failed=None)


def running(shop, job):
    shop.end(job, None)


def abandoned(shop, job):
    shop.store.release(*shop.end(job, None))


def failed(shop, job):
    shop.end(job, "failed", "OSError")


def queued(shop, job):
    failed(shop, job)
    queue_missing(shop.store, Selection(prefix=job, state="missing"))


def dismissed(shop, job):
    failed(shop, job)
    shop.store.dismiss(job, shop.now)


def missed(shop, job):
    due(shop, job)
    shop.lose(job, shop.now)
    skip = [to_ms(shop.now), "missed", 1]
    shop.update(job, due=None, failed=True, skipped=skip, expires=to_ms(shop.now + 99 * HOUR))


def missed_and_dismissed(shop, job):
    missed(shop, job)
    shop.store.dismiss(job, shop.now)


def discarded(shop, job):
    """The instance has died before it could take the job off the list of failures."""
    _, slot, token = shop.end(job, None)
    shop.store.send_request(Finish(job, to_ms(slot), token, "failed", "KeyError", DISCARDED_PAYLOAD))


def cancelled(shop, job):
    shop.end(job, "failed", "cancelled by ann")


def cancelled_and_dismissed(shop, job):
    cancelled(shop, job)
    shop.store.dismiss(job, shop.now)


def succeeded(shop, job):
    shop.end(job, "success")


def recurring(status):
    def put(shop, job):
        shop.run(job, status, error="OSError" if status == "failed" else None)
        shop.put(job, Every(hours=2), user=7)

    return put


def running_after_a_failure(shop, job):
    shop.run(job, "failed", error="OSError")
    shop.now += timedelta(milliseconds=1)
    recurring(None)(shop, job)


STATES = {
    "waiting": (waiting, "waiting", "waiting"),
    "due": (due, "waiting", "waiting"),
    "paused": (paused, "waiting", "paused"),
    "paused-for-an-hour": (paused_for_an_hour, "waiting", "paused"),
    "retrying": (retrying, "waiting", "waiting for try 2 of 5"),
    "abandoned": (abandoned, "waiting", "awaiting takeover"),
    "recurring": (recurring("success"), "waiting", "success"),
    "running": (running, "running", "running for 0 s"),
    "recurring-running": (recurring(None), "running", "running for 0 s"),
    "running-again": (running_after_a_failure, "running", "failed"),
    "failed": (failed, "failed", "failed"),
    "recurring-failed": (recurring("failed"), "failed", "failed"),
    "queued": (queued, "failed", "rerun queued"),
    "missed": (missed, "failed", "missed"),
    "cancelled": (cancelled, "failed", "cancelled"),
    "succeeded": (succeeded, "finished", "finished"),
    "dismissed": (dismissed, "finished", "failed, dismissed"),
    "missed-dismissed": (missed_and_dismissed, "finished", "missed, dismissed"),
    "discarded": (discarded, "finished", "discarded"),
    "cancelled-dismissed": (cancelled_and_dismissed, "finished", "cancelled"),
}
"""How a job gets into each state, its tab, and its badge."""


@pytest.mark.parametrize("job", STATES)
def test_job_has_one_tab_and_one_badge(shop, job):
    prepare, tab, label = STATES[job]
    prepare(shop, job)
    assert shop.tabs() == {name: [job] if name == tab else [] for name in HANDLER_ROUTES}
    assert badges(shop.page(f"/job?name={job}"))[0] == badges(shop.page("/?filter=all"))[0] == label
    summary = shop.handler()
    assert [name for name in ("waiting", "running", "failed") if summary[name]] == [tab] * (tab != "finished")


def restore(shop):
    shop.stop("a")
    shop.cli("restore --rewound --yes")
    shop.start("b", handlers=("remind",))


def limit(shop):
    shop.start("a", handlers=("remind",), limits={"remind": HandlerLimits(1, None, is_throttling=True)})


def crash(shop):
    shop.crash("a")
    shop.set_time(1, 5)


EVENTS = {
    "nothing": lambda shop: None,
    "handler paused": lambda shop: shop.pause_handler("remind"),
    "all paused": lambda shop: shop.store.pause(),
    "all paused for an hour": lambda shop: shop.store.pause(until=HOUR),
    "limit": limit,
    "crash": crash,
    "restore": restore,
}


@pytest.mark.parametrize("event", EVENTS)
def test_tabs_add_up_to_the_total(shop, event):
    for job, (prepare, _, _) in STATES.items():
        if job not in ("missed", "cancelled", "queued"):  # A row of failures names only three jobs.
            prepare(shop, job)
    EVENTS[event](shop)
    tabs, summary = shop.tabs(), shop.handler()
    assert sorted(job for jobs in tabs.values() for job in jobs) == sorted(shop.store.jobs())
    assert shop.tabs("user%3D7") == tabs
    for tab in ("waiting", "running", "failed"):
        assert summary[tab] == len(tabs[tab])
    size = f"{len(shop.store.jobs())} stored jobs, {len(tabs['waiting'])} waiting"
    assert size in shop.page().text
    assert size in shop.cli("status")


@pytest.mark.parametrize("count", [1, 3, 4])
def test_each_row_of_failures_leads_to_its_dismissal(shop, count):
    for number in range(count):
        failed(shop, f"mail-{number}")
    (url,) = shop.page("/failures").findall(rf'href="([^"]*)" aria-label="{count} jobs? with this error"')
    assert f"This dismisses {count} failed slot" in shop.page(f"/{html.unescape(url)}").text


@pytest.mark.parametrize("has_crashed", [False, True])
def test_dismissal_of_a_row_spares_the_job_that_is_in_another_tab(shop, has_crashed):
    for number in range(4):
        recurring("failed")(shop, f"failed-{number}")
    running_after_a_failure(shop, "again")
    if has_crashed:
        crash(shop)
    (url,) = shop.page("/failures").findall(r'href="([^"]*)">and \d+ more')
    app = dashboard(shop.store, authorize=allow_all)
    page = fetch(app, "/" + html.unescape(url))
    assert "This dismisses 4 failed slots of 4 jobs" in page.text
    assert "Dismissed 4 failed slots of 4 jobs. Left out: 1 job" in submit_form(app, page, "dismiss_all_failures").text
    assert shop.metadata("again")["failures"]


def test_each_phase_has_a_tab():
    assert {phase.tab for phase in Phase} == set(HANDLER_ROUTES)


def test_waiting_tab_pages_through_paused_jobs_and_then_the_queue(shop):
    names = [f"{kind.__name__}-{number:02}" for kind in (paused, waiting) for number in range(32)]
    for name in names:
        (paused if name.startswith("paused") else waiting)(shop, name)
    pages = [shop.page(f"/upcoming?handler=remind&page={number}") for number in (1, 2, 3)]
    assert [name for page in pages for name in page.findall(r'href="job\?name=([^"]*)"')] == names
    assert [bool(page.findall('<a href="[^"]*" rel="next"')) for page in pages] == [True, True, False]


def test_large_store_counts_paused_jobs_as_waiting(shop, monkeypatch):
    monkeypatch.setattr(survey, "SAMPLE_LIMIT", 5)
    for number in range(20):
        waiting(shop, f"waiting-{number}")
    paused(shop, "paused")
    recurring("failed")(shop, "digest")
    assert "21 stored jobs waiting" in shop.page().text
    assert shop.handler()["waiting"] == 21


def test_due_job_says_that_it_waits_for_a_limit(shop):
    due(shop, "mail")
    limit(shop)
    assert badges(shop.page("/job?name=mail")) == badges(shop.page("/upcoming?handler=remind")) == [Phase.LIMITED]
    assert "waiting for its limit" in shop.cli("status mail")


@pytest.mark.parametrize("job", ["dismissed", "discarded", "missed-dismissed", "cancelled-dismissed"])
def test_closed_failure_looks_neither_like_a_success_nor_like_a_failure(shop, job):
    prepare, _, label = STATES[job]
    prepare(shop, job)
    page = shop.page()
    assert (headline(page), len(badges(page))) == ("All is well", 1)
    assert label.split()[-1] in badges(page)[0]
    assert f" {label} " in shop.cli("status")
    assert "0 failed" in shop.cli("status --failed")
    assert "No jobs found." in shop.cli("status --failed")
    assert "No failed jobs." in shop.page("/?filter=failed").text


def test_cancelled_extra_run_is_no_failure():
    with running_site() as site:

        @site.scheduler.every(days=900)
        def export(ctx):
            site.store.cancel("export", actor="ann")
            ctx.sleep(60)

        site.advance(seconds=5)
        site.scheduler.run_now("export")
        site.advance(minutes=2)
        assert headline(site.open("/")) == "All is well"
        for url in ("/?q=export", "/job?name=export"):
            assert set(badges(site.open(url))) == {"cancelled"}
            assert "0%" not in site.open(url).text


def test_restore_shows_the_work_in_doubt_of_each_job(shop):
    shop.register("sync")
    shop.run("sync")
    waiting(shop, "reminder")
    succeeded(shop, "sent")
    shop.set_time(19, 30)
    restore(shop)
    shop.register("later")
    first = shop.page()
    assert "18 slots are in doubt after a restore or a loss of data" in first.text
    assert "100%" not in first.text
    assert first.findall(r'href="\./\?filter=doubt"')
    assert badges(shop.page("/job?name=sync"))[0] == "in doubt"
    assert shop.page("/?filter=doubt").findall(r'href="job\?name=([^"]*)"') == ["sync", "reminder"]
    assert shop.tabs("remind")["waiting"] == shop.tabs()["waiting"] == ["reminder"]
    assert "18 slots are in doubt" in shop.cli("status")

    shop.cli("review sync --drop --yes")
    shop.cli("review reminder --upcoming --drop --yes")
    assert "doubt" not in shop.page().text


@pytest.mark.parametrize("is_large", [False, True])
def test_handler_whose_jobs_a_restore_holds_is_neither_active_nor_paused(shop, monkeypatch, is_large):
    for number in range(101):  # `status` surveys only a store with over 100 jobs.
        waiting(shop, f"reminder-{number}")
    restore(shop)
    if is_large:
        monkeypatch.setattr(survey, "SAMPLE_LIMIT", 5)
    assert badges(shop.page("/handlers")) == ["101 in doubt"]
    assert "101 jobs in doubt after a restore" in shop.cli("handlers")
    state = "nothing scheduled" if is_large else "in doubt"
    assert f"remind (handler) - {state}" in shop.cli("status")
    assert badges(shop.page())[-1] == (state if is_large else "101 in doubt")
    for text in (shop.page().text, shop.cli("status")):
        assert ("may omit jobs that the restore holds" in text) == is_large

    shop.cli("review --all --upcoming --release --yes")
    assert badges(shop.page("/handlers")) == ["active"]
    assert "restore" not in shop.page().text


@pytest.mark.parametrize("has_jobs", [False, True])
def test_paused_handler_shows_without_a_waiting_job(shop, has_jobs):
    if has_jobs:
        succeeded(shop, "sent")
    shop.pause_handler("remind")
    text = shop.page().text
    assert "Handler remind is paused. Paused by ann" in text
    assert "All is well" not in text
    assert "paused handlers remind" in shop.cli("status")


def test_pause_of_all_jobs_names_its_exemptions(shop):
    shop.register("sync")
    waiting(shop, "vip:1")
    shop.store.pause()
    assert "Exempt" not in shop.page().text
    shop.store.resume("sync")
    shop.cli("resume --prefix vip:")
    for text in (shop.page().text, shop.page("/handlers").text, shop.cli("status")):
        assert "Exempt from this pause: sync, the jobs whose names begin with 'vip:'." in text


@pytest.mark.parametrize("pause", ["resumed", "run out", "in effect", "prefix"])
def test_oldest_due_job_keeps_its_age_through_a_pause(shop, pause):
    shop.pause_handler("remind")
    due(shop, "mail:2")
    shop.set_time(2)
    due(shop, "mail:1")
    if pause == "prefix":
        shop.cli("pause --prefix mail: --yes")
        shop.set_time(3)
        shop.cli("resume --prefix mail:")
    else:
        shop.store.pause(until={"resumed": None, "run out": HOUR, "in effect": 9 * HOUR}[pause])
    shop.set_time(4)
    if pause == "resumed":
        shop.store.resume()
    summary = shop.handler()
    assert (summary["due"], summary["oldest_due"][:19]) == (2, f"{START + HOUR:%Y-%m-%dT%H:%M:%S}")
    assert " 3 h " in shop.page("/handlers").text


@pytest.mark.parametrize("lease", [120, 30_000])
def test_outage_during_a_hang_has_one_diagnosis(shop, lease):
    shop.register("sync", max_runtime_ms=1000)
    hung = shop.run("sync", None, lease=lease)
    shop.end("mail", None, lease=lease)
    shop.set_time(1, 1)
    shop.store.heartbeat(*hung, lease)
    assert "only slow" in shop.page().text
    shop.crash("a")
    shop.set_time(5)
    first = shop.page()
    assert headline(first) == "No instance is running"
    assert "Awaiting takeover 2" in first.text
    status = shop.cli("status")
    assert "0 running, 0 paused, 2 awaiting takeover" in status
    for text in (first.text, shop.page("/job?name=sync").text.partition("Run history")[0], status):
        assert not re.search("only slow|Running 2|running for", text)
    assert shop.handler()["running"] == 0


def test_handlers_that_keep_failing_share_their_advice(site, capsys):
    def fail(ctx):
        with ctx.retry_later(on=OSError, tries=20, delay="11min"):
            raise OSError("no route")

    for name in ("invoice", "notify", "webhook"):
        site.scheduler.handler(name)(fail)
    for _ in range(2):
        for name in ("invoice", "notify", "webhook"):
            site.scheduler.enqueue(name)
        site.advance(minutes=12)
    page = site.open("/")
    assert headline(page) == "Handlers invoice, notify and webhook keep failing"
    run_command(["status"], "memory://", site.store)
    for text in (page.text, " ".join(capsys.readouterr().out.split())):
        assert text.count("The tries continue") == 1


def test_banner_says_what_to_do_about_a_cancelled_one_off(shop):
    cancelled(shop, "reminder")
    assert "If you still need the cancelled work, rerun its slot" in shop.page().text
