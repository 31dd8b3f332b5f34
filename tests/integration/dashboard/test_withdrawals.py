"""The dashboard and the audit log say truthfully what a cancellation or a deletion does to a one-off."""

from datetime import timedelta

import pytest

from leaselib import At
from leaselib.cli._commands import audit
from leaselib.cli._rendering.describe import describe_job
from tests.support.operators.dashboard import SampleStore, allow_all, fetch, forms_for
from tests.support.operators.dashboards import dashboard
from tests.support.records.job_records import Records

PAGE = "/job?name=once"


def add_one_off(site, kind):
    schedule = At(site.store.now() + timedelta(hours=1))
    if kind == "in code":
        site.scheduler.add(lambda ctx: site.work(ctx), schedule, name="once")
    else:
        site.scheduler.put_job("once", "mail", schedule)
    site.advance(minutes=1)
    return schedule.when


@pytest.mark.parametrize("kind", ["stored", "in code"])
@pytest.mark.parametrize("paused", [None, {"job": "once"}, {}])
def test_waiting_one_off_has_a_cancel_form_that_does_what_it_says(site, kind, paused):
    add_one_off(site, kind)
    if paused is not None:
        site.store.pause(**paused, until=timedelta(minutes=5))
    (form,) = forms_for(site.open(PAGE), "cancel")
    assert ("This deletes the job" in form) is (kind == "stored")
    answer = site.submit(site.open(PAGE), "cancel")
    assert "will not run" in answer.text
    assert all(site.open("/" + url).status == 200 for url in answer.findall('href="(job[?].*?)"'))
    site.advance(hours=2)
    assert "once" not in site.done
    assert site.scheduler.get_job("once") is None


@pytest.mark.parametrize("kind", ["stored", "in code"])
def test_cancel_form_needs_the_permission_to_delete(site, kind):
    add_one_off(site, kind)
    app = dashboard(site.store, authorize=lambda environ, action, job: action != "delete" and "ann")
    assert not forms_for(fetch(app, PAGE), "cancel")


def test_cancel_form_of_a_one_off_that_has_been_moved_is_refused(site):
    add_one_off(site, "stored")
    page = site.open(PAGE)
    add_one_off(site, "stored")
    assert site.submit(page, "cancel").status == 409
    assert site.scheduler.get_job("once")


def test_cancelled_one_off_in_code_is_shown_as_cancelled_until_it_is_restored(site):
    due = add_one_off(site, "in code")
    site.submit(site.open(PAGE), "cancel", why="not needed")
    site.advance(minutes=1)
    assert "once cancelled Schedule once ; cancelled by ann" in site.open(PAGE).text
    assert "once once cancelled" in site.open("/").text
    assert not forms_for(site.open(PAGE), "cancel")
    now = site.store.now()
    assert describe_job(site.scheduler.view("once"), now)["rescheduled"].startswith("cancelled by ann")
    (entry,) = site.store.audit_log()
    assert (entry.slot, audit._describe_action(entry, now)) == (due, "cancel the one-off")
    assert "ann cancelled the one-off once , due in" in site.open("/audit").text

    site.store.reschedule("once", None)
    site.advance(minutes=1)
    assert "once waiting" in site.open(PAGE).text


@pytest.mark.parametrize("action", ["run", "reschedule"])
def test_one_off_in_code_that_is_moved_is_not_called_cancelled(site, action):
    due = add_one_off(site, "in code")
    if action == "run":
        site.submit(site.open(PAGE), "run")
    else:
        site.store.reschedule("once", At(due - timedelta(minutes=30)))
    site.advance(hours=1)
    assert site.done.count("once") == 1
    assert not any("cancelled" in site.open(url).text for url in ("/", PAGE, "/audit"))


@pytest.mark.parametrize("status", ["running", "failed"])
def test_delete_form_says_that_a_call_in_progress_continues(status):
    store = SampleStore()
    Records(store).put("once", At(store.add_run("once", status).slot), "mail")
    page = fetch(dashboard(store, authorize=allow_all), PAGE)
    assert ("A call in progress continues" in forms_for(page, "delete")[0]) is (status == "running")
