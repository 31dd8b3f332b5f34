"""The response to a form says what was done, and leads on to a page that exists."""

import html
from dataclasses import replace

import pytest

from leaselib import At, Every
from leaselib.dashboard._views.job_forms import JobForms
from tests.support.operators.dashboard import forms_for
from tests.support.records.job_records import HOUR


def follow_link_back(site, page):
    (url,) = page.findall('href="([^"]*)" id="back"')
    return site.open("/" + html.unescape(url).removeprefix("./"))


def test_cancelled_one_off_leads_to_the_overview_also_if_its_form_is_sent_again(site):
    site.scheduler.put_job("later", "mail", At(site.store.now() + HOUR))
    page, other_tab = site.open("/job?name=later"), site.open("/job?name=later")
    result = site.submit(page, "cancel")
    assert "will not run. Back to the overview" in result.text
    assert follow_link_back(site, result).status == 200
    assert "already been submitted" in site.submit(page, "cancel").text
    refusal = site.submit(other_tab, "cancel")
    assert (refusal.status, follow_link_back(site, refusal).status) == (409, 200)


def test_schedule_has_a_reset_button_only_while_it_is_overridden(site):
    assert "Reset schedule" not in site.open().text
    site.store.reschedule("bill", Every(hours=5))
    page = site.open()
    assert "Reset schedule" in forms_for(page, "reschedule")[1]
    preview = site.submit(page, "reschedule", 1)
    assert "Current every 5 hours New every hour" in preview.text
    assert "Reset schedule" not in site.submit(preview, "reschedule").text
    assert site.scheduler.view("bill").rescheduled is None


@pytest.mark.parametrize("typed", ["every 0s", "0s", "every 0.5ms"])
def test_refusal_of_an_interval_quotes_what_was_typed(site, typed):
    text = site.submit(site.open(), "reschedule", schedule=typed, preview="1").text
    assert f"'{typed}'" in text
    assert "timedelta" not in text


@pytest.mark.parametrize("action", ["dismiss_failures", "purge"])
def test_form_counts_the_failed_slots_whose_reruns_are_queued(site, action):
    site.fail_for(3)
    site.store.pause("bill")
    site.submit(site.submit(site.open(), "rerun_missing"), "rerun_missing")
    assert "up to 3 failed slots with a queued rerun" in forms_for(site.open(), action)[0]


def test_deletion_counts_the_slots_in_doubt(site):
    site.scheduler.put_job("sync", "mail", Every(hours=1))
    job = replace(site.scheduler.view("sync"), _slots_in_doubt=18)
    forms = JobForms("sync", lambda _: "token", {}, job, site.store.now())
    assert "also drops its missing work: 18 slots in doubt after a restore" in forms.by_action()["delete"]
