"""An open dashboard page follows a real cluster through a takeover."""

import pytest

from tests.support.cluster import due_in
from tests.support.operators.browser import expect, launch_browser, open_page, serve_dashboard
from tests.support.plugins.deadlines import deadline

pytestmark = [pytest.mark.system, pytest.mark.slow]


def test_page_shows_start_and_takeover_within_two_seconds(cluster):
    instances = cluster.boot(2)
    with launch_browser() as browser, open_page(browser) as page, serve_dashboard(cluster.url) as url:
        page.goto(url)
        cluster.add(instances, name="import", do="hold", every_ms=due_in(0.5))
        first = cluster.wait("start", job="import")
        row = page.get_by_role("row", name="import")
        with deadline():
            expect(row).to_contain_text("running", timeout=2000)
        last_run = row.locator(".run-link")
        expect(last_run).to_have_attribute("title", f"on {cluster.stored('import', first['slot']).runner}")

        cluster.instance_of(first).kill()
        cluster.wait("start", job="import", attempt=2)
        title = f"on {cluster.stored('import', first['slot']).runner}"
        with deadline():
            expect(last_run).to_have_attribute("title", title, timeout=2000)
        row.get_by_role("link", name="import").click()
        expect(page.get_by_role("table")).to_contain_text("2 attempts")
        cluster.unblock("import")
        expect(page.get_by_role("table")).to_contain_text("success", timeout=3000)
