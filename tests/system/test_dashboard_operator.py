"""An operator in New York uses a phone to manage a real instance, whose server is in Tokyo."""

import threading
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from leaselib import At, Cron, Scheduler
from leaselib._monitoring.listing import JobListing
from leaselib._util.clock import to_ms
from tests.support.clocks.machine_zone import machine_zone
from tests.support.operators.browser import PHONE, expect, launch_browser, open_page, serve_dashboard
from tests.support.operators.dashboard import allow_all
from tests.support.records.job_records import Records
from tests.support.schedulers.fast_polling import override_timing
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

NEW_YORK = "America/New_York"
SMALL_CONTROLS = """[...document.querySelectorAll("button, select, input, .act > summary")]
    .filter((control) => control.checkVisibility() && control.getBoundingClientRect().height < 44)
    .map((control) => control.outerHTML)"""


@pytest.fixture(scope="module")
def browser():
    with launch_browser() as browser:
        yield browser


@contextmanager
def phone(browser, scheduler):
    """Start the instance, and yield the dashboard's first page with local times."""
    override_timing(scheduler, action_poll_interval_ms=50)
    with (
        machine_zone("Asia/Tokyo"),
        scheduler,
        serve_dashboard(scheduler.store, allow_all) as url,
        open_page(browser, timezone_id=NEW_YORK, base_url=url) as page,
    ):
        until(scheduler.store.instances, "the instance to report")
        page.set_viewport_size(PHONE)
        page.goto(url)
        page.get_by_label("Time zone").select_option("local")
        yield page


def open_form(page, action):
    form = page.locator(f"details.{action}").first
    form.locator("summary").click()
    return form


def send(form, **typed):
    for name, text in typed.items():
        form.locator(f"[name={name}]").fill(text)
    form.get_by_role("button").click()


def check_layout(page, screenshot):
    page.screenshot(path=screenshot, full_page=True)
    assert page.evaluate(SMALL_CONTROLS) == []
    assert page.evaluate("document.documentElement.scrollWidth") <= PHONE["width"]


def test_typed_times_are_local_across_daylight_saving_time(browser, cluster_url, tmp_path):
    slots = []
    scheduler = Scheduler(cluster_url)
    scheduler.handler("bill")(lambda ctx: slots.append(ctx.slot))
    # In New York, 01:00 came twice on this day: at 05:00 and at 06:00 UTC.
    night = datetime(2020, 11, 1, tzinfo=UTC)
    schedule = Cron("0 * 1 11 *", "UTC", start=night)
    scheduler.put_job("bill", "bill", schedule)
    scheduler.pause("bill")
    gap = [to_ms(night + timedelta(hours=3)), to_ms(night + timedelta(hours=9)), "missed", 7, schedule.describe()]
    Records(scheduler.store).update("bill", lost=[gap], lost_at=to_ms(scheduler.store.now()))
    scheduler.put_job("reminder", "bill", At("2090-01-01T00:00Z"))
    with phone(browser, scheduler) as page:
        page.goto("job?name=bill")
        form = open_form(page, "rerun")
        expect(form).to_contain_text(f"from 2020-10-31 23:00:00 EDT to 2020-11-01 04:00:00 EST, in {NEW_YORK}")
        form.locator("[name=time]").fill("2020-11-01 01:00")
        with page.expect_response("**/job?name=bill"):  # A refresh keeps the input and the zone.
            pass
        check_layout(page, tmp_path / "gap.png")
        send(form, why="the bank is back")
        expect(page.locator(".alert")).to_contain_text("repeats 2020-11-01 01:00")
        expect(page.locator("[name=why]")).to_have_value("the bank is back")
        check_layout(page, tmp_path / "mistake.png")
        send(page.locator("main form"), time="2020-11-01 01:00 EST")
        until(lambda: slots, "the rerun")
        assert slots == [night + timedelta(hours=6)]

        page.goto("job?name=bill")
        send(open_form(page, "slot"), time="2020-11-01 03:00")
        expect(page.locator("dl")).to_contain_text("2020-11-01 03:00:00 EST")
        check_layout(page, tmp_path / "slot.png")

        page.goto("job?name=bill")
        form = open_form(page, "pause")
        check_layout(page, tmp_path / "pause.png")
        send(form, until="2090-07-01 18:00")
        expect(page.locator("dl")).to_contain_text("2090-07-01 18:00:00 EDT")
        assert scheduler.view("bill").paused.until == datetime(2090, 7, 1, 18, tzinfo=ZoneInfo(NEW_YORK))

        page.goto("job?name=reminder")
        send(open_form(page, "reschedule"), schedule="2090-12-24 09:00")
        expect(page.locator("dd time")).to_contain_text("2090-12-24 09:00:00 EST")
        page.get_by_role("button", name="Save schedule").click()
        expect(page.get_by_text("Schedule changed.")).to_be_visible()
        for start, count in (("2090-12-24 09:00", 1), ("2090-12-24 09:01", 0)):
            page.goto("upcoming")
            send(page.locator("main form"), **{"from": start})
            expect(page.get_by_text(f"From {start}:00 EST")).to_be_visible()
            expect(page.get_by_role("link", name="reminder")).to_have_count(count)
        check_layout(page, tmp_path / "upcoming.png")


@pytest.mark.parametrize("count", [12, 1_100])
def test_one_of_two_repairs_is_stopped_and_the_other_finishes(browser, cluster_url, tmp_path, count):
    sent, failed, is_fixed = [], [], threading.Event()
    scheduler = Scheduler(cluster_url, jitter=0)

    @scheduler.handler
    def mail(user, is_spam):
        if not is_fixed.is_set():
            failed.append(user)
            raise OSError("(554, 'Rejected')" if is_spam else "(451, 'Try again')")
        sent.append(user)

    # Every third mail is spam, so that each sample of the jobs has both errors.
    for user in range(count):
        scheduler.put_job(
            f"mail:{user}", "mail", At(scheduler.store.now()), kwargs={"user": user, "is_spam": user % 3 == 0}
        )
    wanted = [user for user in range(count) if user % 3]
    with phone(browser, scheduler) as page:
        page.set_default_timeout(60_000)
        until(lambda: len(failed) == count, "the failures", 120)
        until(lambda: JobListing(scheduler.store._bind(10), None).count("failed").value == count, "their records")
        is_fixed.set()
        scheduler.pause(handler="mail")
        status = page.get_by_role("region", name="Status")
        for code, calls in (("451", len(wanted)), ("554", count - len(wanted))):
            page.goto("failures")
            page.get_by_role("row", name=f"({code}").get_by_role("button", name="Rerun all").click()
            start = page.get_by_role("button", name=f"Start the repair ({calls:,} calls)")
            start.wait_for()
            check_layout(page, tmp_path / "plan.png")
            start.click()
            page.wait_for_url("**/repair?*")
            if code == "451":
                progress_url = page.url
        page.go_back()
        expect(page.get_by_role("heading", level=1)).to_have_text("Failures")
        page.go_forward()
        send(open_form(page, "stop_all_repairs"))
        expect(page.get_by_text("Queued reruns dropped.")).to_be_visible(timeout=60_000)
        scheduler.resume(handler="mail")
        page.goto(progress_url)
        expect(status).to_contain_text("The repair has finished", timeout=120_000)
        check_layout(page, tmp_path / "progress.png")
        page.goto("audit")
        actions = page.get_by_role("table", name="Actions of operators")
        expect(actions).to_contain_text(f'{len(wanted):,} calls, error "OSError: (451')
        check_layout(page, tmp_path / "audit.png")
    assert sorted(sent) == wanted


def test_slot_of_a_hung_call_is_rerun_only_by_its_own_form_which_warns(browser, cluster_url, tmp_path):
    calls, may_end = [], threading.Event()
    scheduler = Scheduler(cluster_url, jitter=0, heartbeat=0.5, lease=2)

    @scheduler.handler(max_runtime=0.5, max_attempts=1)
    def export():
        calls.append(None)
        if len(calls) == 1:
            may_end.wait(90)

    scheduler.put_job("export", "export", At(scheduler.store.now()))
    with phone(browser, scheduler) as page:
        try:
            until(lambda: scheduler.view("export").hung_calls_on, "the hang", 30)
            page.goto("job?name=export")
            send(open_form(page, "cancel"))
            expect(page.locator("details.dismiss_failures")).to_be_visible(timeout=30_000)
            expect(page.get_by_role("button", name="Rerun missing work")).to_have_count(0)
            expect(open_form(page, "run")).to_contain_text("is hung")
            check_layout(page, tmp_path / "hung.png")
            page.locator("tbody .run-link").click()
            form = open_form(page, "rerun")
            expect(form).to_contain_text("the work may be done twice")
            send(form)
            expect(page.get_by_text("Rerun started.")).to_be_visible(timeout=15_000)
            until(lambda: len(calls) == 2, "the rerun")
        finally:
            may_end.set()
