"""What only a browser can show of the lists of jobs: their times in the viewer's zone, and where their names break."""

from datetime import UTC, datetime

import pytest

from leaselib import At
from tests.support.operators.browser import PHONE, expect, launch_browser, open_page, serve_dashboard
from tests.support.operators.dashboard import allow_all
from tests.support.records.job_records import Records

pytestmark = [pytest.mark.system, pytest.mark.slow]
HANDLER = "shop.send_order_confirmation"
LAPTOP = {"width": 1280, "height": 800}
BROKEN_WORDS = """() => [...document.querySelectorAll("table bdi")].flatMap((name) => {
  const text = name.firstChild;
  return [...text.data.matchAll(/[\\w.]+/g)].filter((word) => {
    const range = new Range();
    range.setStart(text, word.index);
    range.setEnd(text, word.index + word[0].length);
    return range.getClientRects().length > 1;
  }).map((word) => word[0]);
})"""
IS_TOO_WIDE = "document.documentElement.scrollWidth > innerWidth"


@pytest.fixture(scope="module")
def browser():
    with launch_browser() as browser:
        yield browser


def shop(handler):
    """Return a store whose pages have long texts beside the names, and the URLs of those pages."""
    records = Records()
    records.start("web-1", handlers=(handler,))
    records.run("confirmation_for_order_1001", "failed", error="SMTPServerDisconnected: " + "no answer came " * 12)
    records.put("confirmation_for_order_1001", At(records.now), handler)
    records.update("confirmation_for_order_1001", due=None)
    records.put("reminder", At(datetime(2090, 1, 1, 9, tzinfo=UTC)), handler)
    records.store.pause(handler=handler, actor="operations", reason="The mail provider is moving us to a new cluster")
    return records.store, ["", "?filter=all", "handlers", "failures", f"upcoming?handler={handler}", "audit"]


def test_time_of_a_one_off_follows_the_chosen_zone(browser):
    store, _ = shop(HANDLER)
    with serve_dashboard(store) as url, open_page(browser, timezone_id="Asia/Tokyo") as page:
        page.goto(url)
        page.locator("#time-zone").select_option("local")
        for path in ("?filter=all", "job?name=reminder", f"upcoming?handler={HANDLER}"):
            page.goto(url + path)
            expect(page.locator("main")).to_contain_text("once, at 2090-01-01 18:00:00 GMT+9")
            expect(page.locator("main")).not_to_contain_text("UTC")


def test_names_do_not_break_inside_a_word_on_a_laptop(browser):
    store, paths = shop(HANDLER)
    with serve_dashboard(store, allow_all) as url, open_page(browser) as page:
        page.set_viewport_size(LAPTOP)
        for path in paths:
            page.goto(url + path)
            assert (path, page.evaluate(BROKEN_WORDS), page.evaluate(IS_TOO_WIDE)) == (path, [], False)


@pytest.mark.parametrize("size", [LAPTOP, {"width": 800, "height": 800}, PHONE], ids=["laptop", "tablet", "phone"])
def test_very_long_name_does_not_widen_the_page(browser, size):
    store, paths = shop("x" * 150)
    with serve_dashboard(store, allow_all) as url, open_page(browser) as page:
        page.set_viewport_size(size)
        for path in paths:
            page.goto(url + path)
            assert (path, page.evaluate(IS_TOO_WIDE)) == (path, False)
