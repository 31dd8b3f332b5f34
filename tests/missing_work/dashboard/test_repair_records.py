"""A repair is a stored list of jobs. Its page is true, it leaves no job out in silence, and its record expires."""

from unittest import mock

import pytest

from leaselib import At
from leaselib._engine.runtime.housekeeping.overdue import find_overdue
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import ListEntries, PutEntry
from leaselib._monitoring import listing
from leaselib._operations.repair.record import RECORD_KINDS, Repair
from leaselib._operations.selection import Selection
from tests.support.operators.dashboard import follow, forms_for, submit_form
from tests.support.operators.repairs import queue_missing

pytestmark = pytest.mark.slow

DOWN = [f"down:{number}" for number in range(5)]
SPAM = [f"spam:{number}" for number in range(4)]
ALL_MISSING, ROW_OF_DOWN = 0, 1
REPAIR = "rerun_all_missing"


def fail_mails(site):
    site.errors |= dict.fromkeys(DOWN, ConnectionError("server down")) | dict.fromkeys(SPAM, ValueError("spam"))
    site.scheduler.put_jobs((name, "mail", At(site.store.now())) for name in DOWN + SPAM)
    site.advance(minutes=1)
    site.errors.clear()


def plan_of(site, index):
    return site.submit(site.open("/failures"), REPAIR, index)


def start(site, plan):
    """Confirm a plan, and return the address of its progress page."""
    return "/" + submit_form(site.app, plan, REPAIR).headers["Location"]


def records_after_scan(site):
    """Count the plans and the repairs after housekeeping, which a simulation does not do."""
    assert list(find_overdue(site.store, lambda: True)) == []
    return [len(site.store.list_entries(kind)) for kind in RECORD_KINDS]


def test_repair_that_is_followed_from_the_overview_stopped_and_continued_keeps_its_jobs(site):
    fail_mails(site)
    site.store.pause(handler="mail")
    start(site, plan_of(site, ROW_OF_DOWN))
    assert 'href="repair">Follow the repair' in site.open("/").body
    followed = site.open("/" + site.open("/repair").headers["Location"])
    stopped = site.submit(followed, "stop_all_repairs")
    assert "Stopped by ann" in stopped.text
    site.store.resume(handler="mail")
    url = start(site, site.submit(stopped, REPAIR))
    site.advance(minutes=1)
    assert sorted(site.done) == DOWN
    assert "The repair has finished" in site.open(url).text


@pytest.mark.parametrize("starter", ["dashboard", "command"])
@pytest.mark.parametrize("first_to_end", [DOWN, SPAM], ids=["failing", "succeeding"])
def test_page_of_two_repairs_keeps_the_failures_of_each_until_both_have_ended(site, starter, first_to_end):
    fail_mails(site)
    for name in DOWN + SPAM:
        site.store.pause(name)
    for names in (DOWN, SPAM):
        if starter == "dashboard":
            start(site, plan_of(site, 1))  # This is the first row that still has a button.
        else:
            queue_missing(site.store, Selection(state="missing", names=names))
    site.errors |= dict.fromkeys(DOWN, ConnectionError("still down"))
    url = "/" + site.open("/repair").headers["Location"]
    assert "This drops 9 queued reruns" in site.open(url).text
    links = site.open(url).findall('href="([^"]*)">Follow only')
    assert {site.open(f"/{link}").findall(r"(\d) queued\.")[0] for link in links} == ({"4", "5"} if links else set())
    assert bool(links) == (starter == "dashboard")
    for names in (first_to_end, DOWN + SPAM):
        for name in names:
            site.store.resume(name)
        site.advance(minutes=1)
        page = site.open(url)
        assert page.status == 200
        assert ("Reruns of 5 jobs have failed" in page.text) == (DOWN[0] in names)
    assert "Some work is still missing" in page.text
    assert "still down" in page.text


def test_failed_rerun_of_a_handler_with_retries_is_not_shown_as_done(site):
    site.scheduler.handler("retried", retry_on=OSError, retry_delay="1h")(lambda ctx: site.work(ctx))
    site.errors["one"] = ValueError("bug")
    site.scheduler.put_job("one", "retried", At(site.store.now()))
    site.advance(minutes=1)
    site.errors["one"] = OSError("down")
    url = start(site, plan_of(site, ALL_MISSING))
    site.advance(minutes=1)
    assert "Reruns of 1 job have failed" in site.open(url).text


def test_job_that_fails_after_the_plan_was_shown_is_not_rerun(site):
    fail_mails(site)
    plan = plan_of(site, ROW_OF_DOWN)
    site.errors["late"] = ConnectionError("server down")
    site.scheduler.put_job("late", "mail", At(site.store.now()))
    site.advance(minutes=1)
    site.errors.clear()
    start(site, plan)
    site.advance(minutes=1)
    assert sorted(site.done) == DOWN


def test_progress_counts_more_calls_than_the_history_keeps(site):
    site.stay_down_for(130)
    site.done.clear()
    url = start(site, site.submit(site.open("/"), REPAIR))
    for _ in range(3):
        site.advance(minutes=1)
        start(site, site.submit(site.open(url), REPAIR))
    site.advance(minutes=1)
    assert f"{len(site.done)} of {len(site.done)} calls done or dropped" in site.open(url).text
    assert len(site.done) > 120


@pytest.mark.parametrize("drop", ["dismiss", "delete_job"])
def test_work_that_was_dropped_is_not_shown_as_done(site, drop):
    fail_mails(site)
    site.store.pause(handler="mail")
    url = start(site, plan_of(site, ROW_OF_DOWN))
    slots = site.scheduler.view(DOWN[0]).failures if drop == "dismiss" else ()
    getattr(site.store, drop)(DOWN[0], *slots)
    site.store.resume(handler="mail")
    site.advance(minutes=1)
    text = site.open(url).text
    assert f"{DOWN[0]} dismissed or deleted" in text
    assert f"{DOWN[1]} done" in text


@pytest.mark.parametrize(("index", "chosen"), [(ALL_MISSING, DOWN + SPAM), (ROW_OF_DOWN, DOWN)])
@pytest.mark.parametrize("first_jobs", ["succeed", "fail again", "wait"])
def test_jobs_beyond_the_limit_get_further_repairs_with_one_call_each(site, monkeypatch, index, chosen, first_jobs):
    fail_mails(site)
    monkeypatch.setattr("leaselib.dashboard._actions.repairs.MAX_JOBS", 2)
    monkeypatch.setattr(listing, "COUNT_LIMIT", 3)
    if first_jobs == "fail again":
        site.errors |= dict.fromkeys(DOWN[:2], ConnectionError("server down"))
    elif first_jobs == "wait":
        site.store.pause(handler="mail")
    plan = plan_of(site, index)
    for _ in range(len(chosen) // 2):
        assert "only the first 2 jobs" in plan.text
        url = start(site, plan)
        site.advance(minutes=1)
        page = site.open(url)
        assert "The others need a repair of their own" in page.text
        assert "The repair has finished" not in page.text
        plan = site.submit(page, REPAIR, -1)
    assert "only the first" not in plan.text
    url = start(site, plan)
    site.store.resume(handler="mail")
    site.advance(minutes=1)
    assert "The repair has finished" in site.open(url).text
    assert sorted(site.done) == (chosen[2:] if first_jobs == "fail again" else chosen)
    assert {sum(site.scheduler.view(name).counts.values()) for name in chosen} == {2}


def test_plan_that_just_fits_is_complete(site, monkeypatch):
    fail_mails(site)
    monkeypatch.setattr("leaselib.dashboard._actions.repairs.MAX_JOBS", len(DOWN))
    assert "only the first" not in plan_of(site, ROW_OF_DOWN).text


def test_page_of_a_commands_repair_says_if_it_counts_only_some_jobs(site, monkeypatch):
    fail_mails(site)
    site.store.pause(handler="mail")
    queue_missing(site.store, Selection(state="missing"))
    monkeypatch.setattr("leaselib.dashboard._repairs.SAMPLE_LIMIT", 3)
    page = follow(site.app, site.open("/repair"))
    assert "More jobs may have queued or failed reruns than this page counts" in page.text
    assert not forms_for(page, REPAIR)
    assert "No rerun is queued or running" in site.submit(page, "stop_all_repairs").text


def test_records_expire_a_week_after_their_last_change_and_the_reruns_stay(site):
    fail_mails(site)
    site.store.pause()
    plan = plan_of(site, ROW_OF_DOWN)
    site.advance(days=1)
    url = start(site, plan)
    page = site.open(url)
    site.advance(days=6, hours=2)
    assert records_after_scan(site) == [0, 1]
    site.advance(days=1)
    assert records_after_scan(site) == [0, 0]
    assert (site.open(url).status, site.submit(page, "stop_all_repairs").status) == (404, 409)
    assert "Its queued reruns still run" in site.open(url).text
    site.store.resume()
    site.advance(minutes=1)
    assert sorted(site.done) == DOWN


def test_only_the_first_scan_of_an_hour_reads_the_records(site):
    reads = []
    for minutes in (0, 1, 60, 1):
        site.advance(minutes=minutes)
        with mock.patch.object(site.store, "send_batch", wraps=site.store.send_batch) as send_batch:
            assert list(find_overdue(site.store, lambda: True)) == []
        reads.append(any(ListEntries(EntryKind.REPAIRS) in call.args[0] for call in send_batch.call_args_list))
    assert reads == [True, False, True, False]


@pytest.mark.parametrize(("large_from", "reads"), [(len(DOWN), 3), (len(DOWN) - 1, 1)])
def test_open_page_reads_the_record_for_each_refresh_only_if_it_is_small(site, monkeypatch, large_from, reads):
    fail_mails(site)
    url = start(site, plan_of(site, ROW_OF_DOWN))
    monkeypatch.setattr("leaselib.dashboard._queries.SAMPLE_LIMIT", large_from)
    with mock.patch.object(Repair, "load", wraps=Repair.load) as load:
        assert {site.open(url).status for _ in range(3)} == {200}
    assert load.call_count == reads


def test_plan_that_is_no_longer_kept_must_be_confirmed_again(site):
    fail_mails(site)
    plan = plan_of(site, ROW_OF_DOWN)
    (entry,) = site.store.list_entries(EntryKind.PLANS)
    site.store.send_request(PutEntry(EntryKind.PLANS, entry.name, ""), 10)
    assert "Check it again" in site.submit(plan, REPAIR).text
    site.advance(minutes=1)
    assert site.done == []


@pytest.mark.parametrize("text", ["{", "[]", '[{"job": 1}, "", {}, "", false]', '[{}, "", {"a": 1}, "", false]'])
def test_malformed_record_counts_as_not_kept(site, text):
    site.store.send_request(PutEntry(EntryKind.REPAIRS, "1-a", text), 10)
    assert site.open("/repair?repair=1-a").status == 404


def test_jobs_of_one_error_are_listed_and_dismissed_without_those_that_failed_later(site):
    fail_mails(site)
    (url,) = site.open("/failures").findall('href="([^"]*)">and 1 more')
    page = site.open("/" + url.replace("&amp;", "&"))
    assert [name for name in DOWN + SPAM if name in page.text] == SPAM
    site.advance(seconds=1)
    site.errors["late"] = ValueError("spam")
    site.scheduler.put_job("late", "mail", At(site.store.now()))
    site.advance(minutes=1)
    site.errors.clear()
    site.submit(page, "dismiss_all_failures")
    start(site, plan_of(site, ALL_MISSING))
    site.advance(minutes=1)
    assert sorted(site.done) == [*DOWN, "late"]


@pytest.mark.parametrize("follows_all_reruns", [False, True])
def test_stop_is_refused_only_if_more_reruns_are_queued_than_it_has_counted(site, follows_all_reruns):
    fail_mails(site)
    site.errors[DOWN[0]] = ConnectionError("server down")
    for name in DOWN[1:]:
        site.store.pause(name)
    url = start(site, plan_of(site, ROW_OF_DOWN))
    url = "/repair?repair=" if follows_all_reruns else url
    site.advance(minutes=1)
    page = site.open(url)
    assert "This drops 4 queued reruns" in page.text
    site.store.pause(DOWN[0])
    queue_missing(site.store, Selection(names=[DOWN[0]], state="missing"))
    assert "now has 5 queued reruns, but the form has counted 4" in site.submit(page, "stop_all_repairs").text
    assert [site.scheduler.view(name).queued_reruns for name in DOWN] == [1] * 5

    page = site.open(url)
    site.store.resume(DOWN[1])
    site.advance(minutes=1)
    site.submit(page, "stop_all_repairs")
    assert [site.scheduler.view(name).queued_reruns for name in DOWN] == [0] * 5


@pytest.mark.parametrize("message", [r"no C:\data\new", r"""no "C:\data" or 'D:\\data'"""])
def test_plan_and_heading_show_the_error_as_it_was_raised(site, message):
    site.errors["copy"] = OSError(message)
    site.scheduler.put_job("copy", "mail", At(site.store.now()))
    site.advance(minutes=1)
    plan = plan_of(site, -1)
    for page in (plan, site.open(start(site, plan))):
        assert f"error 'OSError: {message}'" in page.text
