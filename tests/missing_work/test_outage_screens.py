"""The screens keep their buttons and true counts after an outage, and during a pause of all jobs."""

from datetime import timedelta

import pytest

from leaselib._leases.requests import FindJobs, UpdateJobMetadata
from leaselib._monitoring.reports import handler_counts, survey
from leaselib._util import clock
from leaselib.dashboard import _queries
from tests.missing_work.mail_site import OUTAGE, mail_site
from tests.support.operators.dashboard import fetch, follow, forms_for, submit_form

pytestmark = pytest.mark.slow


@pytest.fixture
def site(capsys):
    with mail_site(capsys, retry_delay="1h") as site:
        yield site


@pytest.fixture
def large_store(monkeypatch):
    """Treat a store with more than 15 jobs as too large to read."""
    for module in (survey, handler_counts, _queries):
        monkeypatch.setattr(module, "SAMPLE_LIMIT", 15)


def fail_once(site, number):
    site.outage = OUTAGE
    mails = site.enqueue(number)
    site.simulation.advance(seconds=10)
    site.outage = None
    return mails


def counts_of(site, handler):
    (row,) = (one for one in site.command("handlers", "--json")["handlers"] if one["handler"] == handler)
    return row


@pytest.mark.usefixtures("large_store")
@pytest.mark.parametrize(
    ("reminders", "minutes", "offer"),
    [(0, 0, "3 jobs will be tried again"), (20, 120, "3+ jobs will be tried again"), (20, 30, "Start any waiting")],
    ids=["small store", "tries before the reminders", "tries behind the reminders"],
)
def test_first_page_starts_the_waiting_tries_after_another_job_has_succeeded(site, reminders, minutes, offer):
    site.put_reminders(reminders, timedelta(minutes=minutes))
    mails = fail_once(site, 3) + site.traffic(1)
    app = site.dashboard()
    page = fetch(app)
    assert offer in page.text
    assert len(forms_for(page, "start_tries")) == 1
    submit_form(app, page, "start_tries")
    site.simulation.advance(seconds=10)
    assert sorted(site.sent) == mails
    assert "will be tried again" not in site.page()


def test_first_page_has_no_button_if_it_knows_that_no_try_waits(site):
    site.put_reminders(20, timedelta(hours=2))
    assert forms_for(fetch(site.dashboard()), "start_tries") == []


@pytest.mark.usefixtures("large_store")
@pytest.mark.parametrize("new_jobs", [0, 12])
def test_counts_of_a_large_paused_store_are_lower_bounds(site, new_jobs):
    site.put_reminders(150, timedelta(hours=2))
    site.enqueue(handler="sms")
    site.scheduler.pause()
    site.enqueue(new_jobs)
    for text in (site.page(), site.command("status")):
        assert text.count("+ stored jobs waiting") == 2
        assert "idle" not in text
    assert counts_of(site, "mail")["waiting"] == 15 + new_jobs
    assert counts_of(site, "mail")["counts_capped"] == counts_of(site, "sms")["counts_capped"] == ["waiting", "due"]


@pytest.mark.parametrize("handler", ["mail", "unknown"])
def test_counts_of_a_small_paused_store_are_exact(site, handler):
    own, _ = site.enqueue(2, handler=handler)
    site.scheduler.pause(own)
    site.scheduler.pause()
    site.enqueue(handler=handler)
    row = counts_of(site, handler)
    assert (row["waiting"], row["due"], row["counts_capped"]) == (3, 2, [])
    assert "3 paused" in site.command("status")
    assert "Paused 3" in site.page()


@pytest.mark.parametrize("pause", [["--yes"], ["--handler", "mail"], ["--prefix", "z-mail:", "--yes"]])
def test_advice_on_paused_tries_names_the_pause(site, pause):
    fail_once(site, 2)
    commands = [["failures"], ["rerun", "--missing", "--yes"]]
    assert all("continue by themselves" in site.command(*words) for words in commands)
    site.command("pause", *pause)
    for words in commands:
        text = site.command(*words)
        assert "until their pause ends" in text
        assert "continue by themselves" not in text
    (form,) = forms_for(fetch(site.dashboard(), "/failures"), "start_tries")
    assert "only when its pause ends" in form


def test_job_that_is_still_indexed_as_failed_while_its_try_waits_is_not_counted(site):
    (name,) = fail_once(site, 1)
    site.store.send_request(UpdateJobMetadata.of(name, {"failed": True}), 5)
    assert site.store.send_request(FindJobs("failed", count_limit=9), 5).total == 1
    assert "Failed 1" not in site.page()
    assert "0 failed" in site.command("status")
    assert counts_of(site, "mail")["failed"] == 0


@pytest.mark.usefixtures("large_store")
def test_page_after_an_action_shows_its_effect_although_another_process_performed_it(site, monkeypatch):
    site.put_reminders(20, timedelta(hours=2))
    monkeypatch.setattr(clock.SYSTEM, "boot_ms", lambda: 0)
    acting, showing = site.dashboard(), site.dashboard()
    fetch(showing)
    page = follow(showing, submit_form(acting, fetch(acting), "pause_all"))
    assert "All jobs paused." in page.text
    assert "All jobs are paused" in page.text


@pytest.mark.parametrize(("minutes_of_traffic", "expected_minute"), [(17, 10), (1, 15)], ids=["steady", "one burst"])
def test_alert_takes_as_long_as_the_manual_says(capsys, minutes_of_traffic, expected_minute):
    with mail_site(capsys) as site:
        site.outage = OUTAGE
        site.traffic(minutes_of_traffic, each_minute=2)
        site.simulation.advance(minutes=18 - minutes_of_traffic)
    ((minute, _, _),) = site.alerts
    assert expected_minute <= minute < expected_minute + 2
