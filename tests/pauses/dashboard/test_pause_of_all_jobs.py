"""The dashboard begins, shows, finishes and ends a pause of all jobs, apart from the pauses of jobs and handlers."""

from datetime import timedelta
from itertools import product

import pytest

from leaselib import At, Every
from leaselib._jobs.pauses.entries import UNFINISHED
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import PutEntry
from tests.support.operators.dashboard import fetch, forms_for, submit_form
from tests.support.operators.dashboards import dashboard
from tests.support.operators.interruptions import cut_off

PAGES = ["/", "/?filter=all", "/job?name=bill", "/handlers", "/upcoming", "/failures", "/instances", "/store", "/audit"]
MAIL = "/job?name=mail:1"
PAUSED = "All jobs are paused"
PARTLY_PAUSED = "The pause of all jobs is unfinished"
PARTLY_RESUMED = "Some jobs still wait for a pause of all jobs to end"
FORM_MARKER_AUDIT_AND_GLOBAL_PAUSE = 3
"""How many writes of either action precede the first to a job."""


def put_mail(site, name="mail:1"):
    site.store.put_job(name, "mail", At(site.store.now() + timedelta(minutes=1)))


def notices(site):
    """Return each different notice, or lack of one, on the pages."""
    texts = [site.open(url).text for url in PAGES]
    return {next((one for one in (PAUSED, PARTLY_PAUSED, PARTLY_RESUMED) if one in text), None) for text in texts}


def interrupt(site, action, **typed):
    page = site.open("/")
    with cut_off(site.store, after_writes=FORM_MARKER_AUDIT_AND_GLOBAL_PAUSE) as outcome:
        submit_form(site.app, page, action, **typed)
    assert outcome.was_cut_off


def test_buttons_begin_and_end_a_pause_that_every_page_shows(site):
    put_mail(site)
    page = site.submit(site.open("/"), "pause_all", why="<New> database")
    assert "“ <New> database ”" in page.text
    assert "All is well" not in page.text
    assert not forms_for(page, "pause_all")
    put_mail(site, "mail:2")
    site.advance(hours=1)
    assert (site.done, notices(site)) == ([], {PAUSED})
    page = site.submit(site.open("/audit"), "resume_all")
    assert "It has left 1 slot without a run. Rerun or dismiss the lost slots below." in page.text
    assert forms_for(page, "rerun_all_missing")
    site.submit(page, "dismiss_all")
    site.advance(minutes=1)
    assert (sorted(site.done), notices(site)) == (["mail:1", "mail:2"], {None})
    assert "All is well" in site.open("/").text


def test_search_for_a_slot_of_the_pause_names_that_pause(site):
    site.store.pause()
    site.advance(hours=1)
    page = site.open("/slot?job=bill&time=02:00")
    assert (page.status, "still due, as during a pause of all jobs" in page.text) == (400, True)


@pytest.mark.parametrize("hours", ["", "8"])
def test_pause_that_is_cut_off_says_so_and_is_finished_with_its_end_and_reason(site, hours):
    interrupt(site, "pause_all", hours=hours, why="New database")
    assert notices(site) == {PARTLY_PAUSED}
    assert ("--until" in site.open("/").text) is bool(hours)
    until = site.store.now() + timedelta(hours=8) if hours else None
    site.advance(minutes=1)
    site.submit(site.open("/store"), "finish_pause_all")
    assert notices(site) == {PAUSED}
    pause = site.scheduler.view("bill").all_jobs_paused
    assert (pause.until, pause.reason) == (until, "New database")


def test_pause_that_is_cut_off_can_be_ended_instead(site):
    interrupt(site, "pause_all")
    page = site.open("/")
    site.submit(page, "resume_all")
    assert site.submit(page, "finish_pause_all").status == 409
    assert notices(site) == {None}


def test_resume_that_is_cut_off_says_so_until_it_is_repeated(site):
    put_mail(site)
    site.store.pause()
    interrupt(site, "resume_all")
    site.advance(minutes=5)
    assert (site.done, notices(site)) == ([], {PARTLY_RESUMED})
    assert "All is well" not in site.open("/").text
    site.submit(site.open("/handlers"), "resume_all")
    site.advance(minutes=1)
    assert (site.done, notices(site)) == (["mail:1"], {None})


@pytest.mark.parametrize(
    ("action", "notice", "remedy", "result"),
    [("pause_all", PARTLY_PAUSED, "finish_pause_all", PAUSED), ("resume_all", PARTLY_RESUMED, "resume_all", None)],
)
def test_first_page_notices_an_unfinished_action_that_left_no_mark(site, action, notice, remedy, result):
    if action == "resume_all":
        site.store.pause()
    interrupt(site, action)
    site.store.send_request(PutEntry(EntryKind.HANDLER_PAUSES, UNFINISHED, ""), 10)
    page = site.open("/")
    assert notice in page.text
    assert "All is well" not in page.text
    site.submit(page, remedy)
    assert notices(site) == {result}


def test_jobs_that_are_meant_to_run_do_not_make_a_pause_unfinished(site):
    site.store.pause()
    site.advance(minutes=1)
    site.submit(site.open(), "exempt")
    site.scheduler.add(lambda: None, At(site.store.now() + timedelta(days=1)), name="backfill")
    site.scheduler.add(lambda: None, Every(hours=1), name="newer")
    site.advance(hours=1)
    assert (len(site.done), notices(site)) == (1, {PAUSED})


BUTTONS = {"own": (MAIL, "resume"), "handler": ("/handlers", "resume_handler"), "all": ("/", "resume_all")}
TARGETS = {"own": {"job": "mail:1"}, "handler": {"handler": "mail"}, "all": {}}


@pytest.mark.slow
@pytest.mark.parametrize(("first", "last"), [pair for pair in product(BUTTONS, BUTTONS) if pair[0] != pair[1]])
@pytest.mark.parametrize("order", [1, -1])
def test_each_button_ends_only_its_own_pause(site, first, last, order):
    put_mail(site)
    for kind in (first, last)[::order]:
        site.store.pause(**TARGETS[kind], reason=f"because-{kind}")
        site.advance(seconds=1)
    assert all(f"because-{kind}" in site.open(MAIL).text for kind in (first, last))
    url, action = BUTTONS[first]
    site.submit(site.open(url), action)
    site.advance(minutes=5)
    assert site.done == []
    assert [f"because-{kind}" in site.open(MAIL).text for kind in (first, last)] == [False, True]
    assert not forms_for(site.open(url), action)
    url, action = BUTTONS[last]
    site.submit(site.open(url), action)
    site.advance(minutes=1)
    assert site.done == ["mail:1"]


def test_second_resume_form_does_not_exempt_the_job(site):
    put_mail(site)
    site.store.pause("mail:1")
    site.store.pause()
    mine, colleagues = site.open(MAIL), site.open(MAIL)
    assert "The pause of all jobs still applies" in forms_for(mine, "resume")[0]
    site.submit(colleagues, "resume")
    assert site.submit(mine, "resume").status == 409
    assert site.scheduler.view("mail:1").all_jobs_paused


@pytest.mark.parametrize("denied", ["bill", "mail:1", "handler:mail"])
@pytest.mark.parametrize("action", ["pause_all", "finish_pause_all", "resume_all"])
def test_user_needs_the_permission_for_every_job_and_handler(site, denied, action):
    put_mail(site)
    if action != "pause_all":
        interrupt(site, "pause_all")
    before = site.store.job_states(["bill", "mail:1"], 1), site.store.list_entries(EntryKind.HANDLER_PAUSES)
    app = dashboard(site.store, authorize=lambda environ, action, job: job != denied and "ann")
    assert "permission for this action on every job" in submit_form(app, fetch(app), action).text
    assert (site.store.job_states(["bill", "mail:1"], 1), site.store.list_entries(EntryKind.HANDLER_PAUSES)) == before


def test_read_only_dashboard_shows_the_notice_without_forms(site):
    interrupt(site, "pause_all")
    page = fetch(dashboard(site.store), "/handlers")
    assert "leaselib pause URL --yes" in page.text
    assert "<form" not in page.body
