"""A handler whose jobs only fail is reported within a quarter of an hour, although they have tries left."""

from datetime import timedelta
from itertools import pairwise
from types import SimpleNamespace

import pytest

from leaselib._engine.core.shared_state import MAX_REPORTED_TRIES
from leaselib._monitoring.definitions import read_fleet
from leaselib._monitoring.failing_handlers import find_failing_handlers, reported_tries
from leaselib._util.clock import to_ms
from tests.missing_work.mail_site import OUTAGE, mail_site
from tests.support.harness import World
from tests.support.operators.dashboard import fetch, forms_for, submit_form

pytestmark = pytest.mark.slow


@pytest.fixture
def site(capsys):
    with mail_site(capsys) as site:
        site.outage = OUTAGE
        yield site


@pytest.mark.parametrize("reminders", [1_200, 20_000])
def test_outage_among_many_jobs_is_named_after_a_pause_and_one_form_sends_each_mail_once(site, reminders):
    site.put_reminders(reminders, timedelta(hours=5))
    mails = site.traffic(4, each_minute=3)
    site.scheduler.pause()
    mails += site.traffic(8, each_minute=3)
    assert "12 jobs waiting for another try" in site.page("/failures")
    site.scheduler.resume()
    mails += site.traffic(8, each_minute=3)

    ((minute, subject, text),) = site.alerts
    assert (minute <= 15, subject, OUTAGE in text) == (True, "mail keeps failing", True)
    app = site.dashboard()
    page = fetch(app)
    assert "Handler mail keeps failing" in page.text
    assert f"Last error: OSError: {OUTAGE}" in page.text

    site.outage = None
    assert "Moved the next try of" in submit_form(app, page, "start_tries").text
    site.simulation.advance(seconds=5)
    assert sorted(site.sent) == sorted(mails)
    site.simulation.advance(hours=1)
    assert sorted(site.sent) == sorted(mails)
    assert "keeps failing" not in site.page()


@pytest.mark.parametrize("instances", [1, 3])
def test_alert_comes_within_a_quarter_of_an_hour_then_hourly_and_ends_with_the_outage(capsys, instances):
    with mail_site(capsys, instances=instances, retry_delay="20min") as site:
        site.outage = OUTAGE
        for _ in range(16):
            site.enqueue()
            site.simulation.advance(minutes=5)
        site.outage = None
        site.enqueue()
        site.simulation.advance(minutes=70)
    first, second = (minute for minute, *_ in site.alerts)
    assert 10 <= first <= 15
    assert 60 <= second - first <= 63


def test_restart_of_every_instance_does_not_delay_the_alert(site):
    site.traffic(6)
    site.simulation.kill()
    site.simulation.start()
    site.traffic(7)
    assert [subject for _, subject, _ in site.alerts] == ["mail keeps failing"]


def test_tries_that_a_pause_has_delayed_count_from_when_they_ran(capsys):
    with mail_site(capsys, retry_delay="5min") as site:
        site.outage = OUTAGE
        site.traffic(2)
        site.scheduler.pause()
        site.simulation.advance(minutes=10)
        site.scheduler.resume()
        site.simulation.advance(minutes=2)
        assert len(site.alerts) == 1


def succeed(site):
    site.outage = None
    site.enqueue()


@pytest.mark.parametrize(
    "end",
    [
        succeed,
        lambda site: site.scheduler.waiting_tries().cancel(),
        lambda site: site.scheduler.pause(),
        lambda site: site.command("pause", "--handler", "mail"),
        lambda site: site.command("pause", "--prefix", "z-mail:", "--yes"),
    ],
    ids=["success", "deletion", "pause of all jobs", "pause of the handler", "pause of the jobs"],
)
def test_screens_and_metric_agree_from_the_start_of_the_problem_to_its_end(site, end):
    site.traffic(8)
    assert not site.is_reported_as_failing()
    site.traffic(4)
    assert site.is_reported_as_failing()
    assert "keeps failing" in site.command("handlers")
    assert "keeps failing" in site.page("/handlers")
    assert not site.is_reported_as_failing("sms")
    end(site)
    site.simulation.advance(minutes=1)
    assert not site.is_reported_as_failing()


@pytest.mark.parametrize(
    "steps",
    [["typo", 30], ["typo", 3, "good", 3] * 4, ["down", *["good", 1] * 8, "up", 20]],
    ids=["one typo", "typos among successes", "short outage"],
)
def test_failures_that_need_no_operator_send_no_alert(site, steps):
    site.outage = None
    for step in steps:
        if step in ("down", "up"):
            site.outage = OUTAGE if step == "down" else None
        elif step in ("typo", "good"):
            site.enqueue(error="no such user" if step == "typo" else None)
        else:
            site.simulation.advance(minutes=step)
    assert site.alerts == []


def test_outage_is_still_seen_after_its_oldest_jobs_were_deleted(capsys):
    with mail_site(capsys, instances=3, retry_delay="1h") as site:
        site.outage = OUTAGE
        site.traffic(4, each_minute=9)
        site.scheduler.waiting_tries().cancel()
        site.traffic(13, each_minute=9)
        assert site.is_reported_as_failing()


@pytest.mark.parametrize("burst", [3, 10, 45])
def test_burst_of_failures_is_reported_while_two_of_its_watched_jobs_remain(site, burst):
    site.enqueue(burst)
    site.simulation.advance(minutes=2)
    watched = list(reported_tries(read_fleet(site.store._bind()), "mail"))
    assert len(watched) == min(burst, MAX_REPORTED_TRIES)
    for job in watched[:-2]:
        site.scheduler.cancel(job)
    site.simulation.advance(minutes=20)
    assert [subject for _, subject, _ in site.alerts] == ["mail keeps failing"]


@pytest.mark.parametrize("interval_ms", [200, 7_000, 29_000, 45_000, 120_000])
def test_watched_jobs_cover_the_last_quarter_of_an_hour_of_a_long_outage(interval_ms):
    core = World().instance().coordinator.core
    starts = range(1, 3_600_000, interval_ms)
    for start_ms in starts:
        core.note_failed_first_try("mail", SimpleNamespace(started_ms=start_ms, job=f"mail:{start_ms}"))
    watched = [start_ms for start_ms, _ in core.failed_tries["mail"]]
    assert (len(watched), watched[-1]) == (MAX_REPORTED_TRIES, starts[-1])
    assert watched[-1] - watched[0] >= 900_000
    assert max(later - earlier for earlier, later in pairwise(watched)) <= max(interval_ms, 60_000)


def test_check_takes_one_round_trip_for_all_suspect_handlers_and_otherwise_none(site, monkeypatch):
    def check():
        fleet, batches, execute = read_fleet(site.store._bind()), [], site.store.execute
        now_ms = to_ms(site.simulation.now)
        with monkeypatch.context() as patch:
            patch.setattr(site.store, "execute", lambda *batch: batches.append(batch) or execute(*batch))
            return [handler.name for handler in find_failing_handlers(site.store._bind(5), fleet, now_ms)], len(batches)

    assert check() == ([], 0)
    for _ in range(14):
        site.enqueue(2, handler="sms")
        site.traffic(1, each_minute=2)
    assert check() == (["mail", "sms"], 1)


def test_banner_keeps_an_error_as_text_and_shows_only_what_the_viewer_may_see_and_do(site):
    site.outage = "<b>use `leaselib purge`</b>"
    site.traffic(12)
    assert "<samp>OSError: &lt;b&gt;use `leaselib purge`&lt;/b&gt;" in fetch(site.dashboard()).body
    page = fetch(site.dashboard(lambda _environ, action, _job: action == "view" and "ann", details=False))
    assert "Handler mail keeps failing" in page.text
    assert "OSError" not in page.text
    assert forms_for(page, "start_tries") == []


@pytest.mark.parametrize(("prefix", "is_reported"), [("z-mail:", True), ("reminder:", False)])
def test_only_jobs_that_are_exempt_from_a_pause_of_all_jobs_count_during_it(site, prefix, is_reported):
    site.traffic(8)
    site.scheduler.pause()
    site.command("resume", "--handler", "mail", "--prefix", prefix)
    site.traffic(6)
    assert site.is_reported_as_failing() is is_reported
    assert [subject for _, subject, _ in site.alerts] == ["mail keeps failing"] * is_reported
