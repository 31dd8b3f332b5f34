"""A typed time is in the zone that the page shows, and a mistake returns the form with its input."""

import re
from datetime import UTC, datetime
from urllib.parse import urlencode
from zoneinfo import ZoneInfo

import pytest

from leaselib import At, Every
from leaselib._util import timeparse
from leaselib.dashboard._zones import _CURRENT_NAMES
from tests.support.clocks.machine_zone import machine_zone
from tests.support.operators.dashboard import all_fields, follow, forms_for
from tests.support.operators.dashboard_site import running_site
from tests.support.records.job_records import HOUR, START

pytestmark = pytest.mark.slow

NEW_YORK = "America/New_York"
in_each_zone = pytest.mark.parametrize(("zone", "ahead"), [("UTC", 0), ("Europe/Paris", 1), ("Asia/Dubai", 4)])


@pytest.fixture(autouse=True)
def server_in_tokyo():
    with machine_zone("Asia/Tokyo"):
        yield


def clock(hour):
    return f"{hour:02}:00"


def find_slot(site, time, zone="UTC"):
    return follow(site.app, site.open("/slot?" + urlencode({"job": "bill", "time": time, "zone": zone})))


@in_each_zone
@pytest.mark.parametrize("action", ["rerun", "dismiss_failure"])
def test_slot_of_a_gap(site, zone, ahead, action):
    site.stay_down_for(10)
    site.submit(site.open(), action, time=clock(5 + ahead), zone=zone)
    site.advance(minutes=1)
    assert site.done == (["05:00"] if action == "rerun" else [])
    assert [(lost.first.hour, lost.last.hour) for lost in site.scheduler.view("bill").lost] == [(6, 11), (2, 4)]


@in_each_zone
def test_end_of_a_pause_and_of_its_extension(site, zone, ahead):
    for hour in (12, 18):
        site.submit(site.open(), "pause", until=clock(hour + ahead), zone=zone)
        site.submit(site.open("/handlers"), "pause_handler", until=clock(hour + ahead), zone=zone)
        assert site.scheduler.view("bill").paused.until == START + hour * HOUR
        assert site.store.paused_handlers()["mail"].until == START + hour * HOUR


@in_each_zone
def test_new_time_of_a_one_off(site, zone, ahead):
    site.scheduler.put_job("reminder", "mail", At(START + 99 * HOUR))
    page = site.open("/job?name=reminder")
    preview = site.submit(page, "reschedule", schedule=f"tomorrow {clock(9 + ahead)}", zone=zone, preview="1")
    site.submit(preview, "reschedule")
    assert site.scheduler.view("reminder").next == START + 33 * HOUR


def test_cron_expression_is_in_the_zone_that_the_form_names(site):
    assert "a cron expression is in UTC ." in site.open().text
    for zone in ("Europe/Paris", NEW_YORK):
        site.submit(site.open(), "reschedule", schedule="0 6 * * *", zone=zone)
        assert site.scheduler.view("bill").schedule == "cron '0 6 * * *' Europe/Paris"
        assert "a cron expression is in Europe/Paris." in site.open().text


def test_cron_expression_keeps_the_zone_of_a_daily_interval(site):
    site.scheduler.put_job("digest", "mail", Every(days=1, tz=NEW_YORK))
    page = site.open("/job?name=digest")
    assert f"a cron expression is in {NEW_YORK}." in page.text
    site.submit(page, "reschedule", schedule="0 6 * * *", zone="Europe/Paris")
    assert site.scheduler.view("digest").schedule == f"cron '0 6 * * *' {NEW_YORK}"


def test_former_name_of_a_zone_works_on_a_server_that_has_only_the_current_one(site, monkeypatch):
    monkeypatch.setattr(timeparse, "ZoneInfo", lambda name: ZoneInfo(name.replace("Calcutta", "Unknown")))
    site.submit(site.open(), "pause", until="17:30", zone="Asia/Calcutta")
    assert site.scheduler.view("bill").paused.until == START + 12 * HOUR
    site.submit(site.open(), "reschedule", schedule="0 6 * * *", zone="Asia/Calcutta")
    assert site.scheduler.view("bill").schedule == "cron '0 6 * * *' Asia/Kolkata"


def test_current_name_of_a_zone_has_the_offsets_of_the_former_one():
    for former, current in _CURRENT_NAMES.items():
        for time in (datetime(2026, 1, 1), datetime(2026, 7, 1)):
            assert ZoneInfo(former).utcoffset(time) == ZoneInfo(current).utcoffset(time), former


@in_each_zone
def test_start_of_the_upcoming_runs_on_each_page(site, zone, ahead):
    site.scheduler.put_job("early", "mail", At(START + 11.9 * HOUR))
    site.scheduler.put_jobs((f"late:{number:02}", "mail", At(START + 12 * HOUR)) for number in range(31))
    page = site.open("/upcoming?" + urlencode({"from": clock(12 + ahead), "zone": zone}))
    assert "early" not in page.text
    (url,) = page.findall('href="([^"]*)" rel="next"')
    assert site.open("/" + url.replace("&amp;", "&")).findall('<tr role="row" data-key="(.*?)"') == ["late:30"]


@pytest.mark.parametrize(
    ("typed", "expected"),
    [("01:00", "repeats"), ("01:00:00 EDT", "05:00"), ("01:00 EST", "06:00"), ("02:00", "07:00"), ("01:00 JST", "not")],
)
def test_slot_in_the_night_when_daylight_saving_time_ends(typed, expected):
    with running_site(at=datetime(2026, 11, 1, 2, 20, tzinfo=UTC)) as site:
        site.stay_down_for(6)
        page = site.submit(site.open(), "rerun", time=typed, zone=NEW_YORK)
        site.advance(minutes=1)
    assert site.done == [expected] if ":" in expected else (site.done == [] and f" {expected} " in page.text)


def test_zone_that_the_server_lacks_matters_only_if_the_time_needs_it(site):
    refusal = site.submit(site.open(), "pause", until="18:00", zone="Mars/Base")
    assert "The time zone 'Mars/Base' is unknown" in refusal.text
    for typed in ("2h", "18:00Z"):
        assert "Job paused." in site.submit(site.open(), "pause", until=typed, zone="Mars/Base").text


@pytest.mark.parametrize(
    ("url", "action", "typed", "message"),
    [
        ("/job?name=bill", "rerun", {"time": "01:00"}, "outside this gap, which lasts from 2026-03-02 02:00:00 UTC to"),
        ("/job?name=bill", "rerun", {"time": "05:00"}, "outside this gap"),
        ("/job?name=bill", "rerun", {"time": "02:30"}, "no slot at 2026-03-02 02:30:00 UTC"),
        ("/job?name=bill", "dismiss_failure", {"time": "soon"}, "Times are in UTC"),
        ("/job?name=bill", "pause", {"until": "2020-01-01 08:00"}, "has passed"),
        ("/job?name=bill", "pause", {"until": "18:00", "hours": "8"}, "both a duration and an end time"),
        ("/handlers", "pause_handler", {"until": "18"}, "add minutes or a unit"),
        ("/job?name=bill", "reschedule", {"schedule": "evry 5 min"}, "Examples: 'every 5 min'"),
        ("/job?name=bill", "reschedule", {"schedule": "0 6 * * * Mars/Base"}, "not a time zone name"),
        ("/job?name=bill", "reschedule", {"schedule": "0 25 * * *"}, "from 0 to 23"),
    ],
)
def test_mistake_returns_the_form_with_its_input(site, url, action, typed, message):
    site.stay_down_for(3)
    site.advance(hours=1)
    page = site.submit(site.open(url), action, why='a "good" reason', **typed)
    assert message in page.text
    assert not re.search(r"Conflict|tz=|every\(", page.text)
    (form,) = forms_for(page, action)
    kept = all_fields(form) | {"hours": "".join(re.findall(r'<option value="(\d+)" selected', form))}
    assert kept.items() >= (typed | {"why": 'a "good" reason'}).items()
    assert site.store.audit_log() == []


def test_mistyped_start_of_the_upcoming_runs_is_kept(site):
    page = site.open("/upcoming?from=noonish&handler=mail")
    assert (page.status, "Cannot parse 'noonish'" in page.text) == (400, True)
    assert all_fields(page.body) == {"from": "noonish", "handler": "mail", "zone": "UTC"}


@in_each_zone
def test_any_past_slot_can_be_found_and_rerun_after_a_warning(site, zone, ahead):
    assert 'action="slot"' in site.open().body
    assert "Run of bill success" in find_slot(site, clock(1 + ahead), zone).text
    page = find_slot(site, f"2026-02-01 {clock(7 + ahead)}", zone)
    assert "a rerun repeats it" in page.text
    assert "Rerun started." in site.submit(page, "rerun").text
    site.advance(minutes=1)
    assert site.done == ["07:00"]
    assert "Reruns" in find_slot(site, "2026-02-01 07:00").text


@pytest.mark.parametrize(("time", "message"), [("00:30", "no past slot"), ("23:00", "no past slot"), ("x", "Cannot")])
def test_search_for_a_time_that_is_no_slot_returns_its_form(site, time, message):
    page = find_slot(site, time)
    assert (page.status, message in page.text) == (400, True)
    assert all_fields(page.body)["time"] == time
