"""The dashboard in a real browser: it follows what real instances do, acts as it is told, and is for everybody.

Chromium is looked for on PATH, or where LEASELIB_TEST_CHROMIUM says; Playwright drives it.
"""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from socketserver import ThreadingMixIn
from typing import Any
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

import axe_playwright_python
import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright

from leaselib import Scheduler, Store
from leaselib.dashboard import dashboard
from tests.support.dashboard import Away, Filled
from tests.support.ports import free_port
from tests.support.waiting import until
from tests.system.cluster import Cluster, due_in

pytestmark = pytest.mark.system
HOSTILE = "<img src=x onerror=\"document.title='hit'\"><script>document.title='hit'</script>'\" &amp;"
AXE = (Path(axe_playwright_python.__file__).parent / "axe.min.js").read_text("utf-8")
WIDE, PHONE = {"width": 1200, "height": 800}, {"width": 390, "height": 800}


def chromium() -> str:
    """The program, wherever it is."""
    names = os.environ.get("LEASELIB_TEST_CHROMIUM"), "chromium", "chromium-browser", "google-chrome"
    found = next((path for name in names if name and (path := shutil.which(name))), None)
    if found is None:
        told = "no Chromium was found: install it, or name it in LEASELIB_TEST_CHROMIUM"
        (pytest.fail if os.environ.get("LEASELIB_TEST_REQUIRE_SERVERS") else pytest.skip)(told)
    return str(found)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    path = chromium()
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=["--disable-quic", "--disable-gpu"])
        yield browser
        browser.close()


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """A new window, in which nothing may fail: neither the script, nor what the page's policy forbids."""
    context = browser.new_context(viewport=WIDE)  # type: ignore[arg-type]
    page, faults = context.new_page(), list[str]()
    page.on("pageerror", lambda error: faults.append(str(error)))
    page.on("dialog", lambda dialog: faults.append(dialog.message))
    page.on("console", lambda said: faults.append(said.text) if "Content Security Policy" in said.text else None)
    yield page
    context.close()
    assert faults == []


class Server(ThreadingMixIn, WSGIServer):
    """A thread for each request, as in most servers."""

    daemon_threads = True


class Quiet(WSGIRequestHandler):
    """Writes no log."""

    def log_message(self, *_: object) -> None:
        """Nothing."""


@contextmanager
def served(store: Store | str, authorize: Callable[..., str | None] | None = None) -> Iterator[str]:
    """The address of a dashboard."""
    with make_server("127.0.0.1", free_port(), dashboard(store, authorize=authorize), Server, Quiet) as server:
        thread = threading.Thread(target=server.serve_forever, args=[0.05])
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()
            thread.join()


def user(environ: dict[str, Any], act: str, job: str) -> str | None:
    """Tells its name in a header, and Bob may only pause."""
    name = environ.get("HTTP_X_USER")
    return None if name == "bob" and act != "pause" else name


# ---- live ------------------------------------------------------------------------------------------------------------


def test_a_job_appears_its_lease_bar_moves_and_a_takeover_shows_within_two_seconds(
    cluster: Cluster, page: Page
) -> None:
    instances = cluster.boot(2)
    with served(cluster.url) as address:
        page.goto(address)
        cluster.add(instances, name="import", do="hold", every_ms=due_in(0.5))
        first = cluster.wait("start", job="import")
        row = page.get_by_role("row", name="import")
        expect(row).to_contain_text("running", timeout=2000)
        expect(row).to_contain_text(cluster.stored("import", first["slot"]).runner)
        left, widths = row.locator("rect.left"), set[str | None]()
        until(lambda: widths.add(left.get_attribute("width")) or len(widths) > 2, "a bar that moves")
        cluster.of(first).kill()
        cluster.wait("start", job="import", attempt=2)
        expect(row).to_contain_text(cluster.stored("import", first["slot"]).runner, timeout=2000)
        row.get_by_role("link").click()
        expect(page.get_by_role("table")).to_contain_text("2 attempts")
        cluster.go("import")
        expect(page.get_by_role("table")).to_contain_text("success", timeout=3000)


def test_what_somebody_is_doing_on_a_page_stays_while_it_changes(page: Page) -> None:
    filled = Filled()
    filled.run("sync", "failed", "no route to host\nat all")
    with served(filled.store, lambda *_: "ann") as address:
        page.goto(f"{address}job?name=sync")
        page.get_by_text("no route to host").first.click()
        page.get_by_text("Pause", exact=True).first.click()
        page.locator("details.pause input[name=why]").fill("the supplier")
        for count in (2, 3):
            filled.run("sync")
            expect(page.locator("tbody tr")).to_have_count(count, timeout=5000)
        expect(page.locator("details.pause input[name=why]")).to_have_value("the supplier")
        expect(page.locator("td details pre")).to_be_visible()


def test_it_tells_when_the_store_is_away_and_goes_on_when_it_is_back(page: Page) -> None:
    filled = Filled()
    filled.store = store = Away()
    filled.run("sync")
    with served(store) as address:
        page.goto(address)
        store.away = True
        expect(page.get_by_role("status")).to_contain_text("The store doesn't answer", timeout=5000)
        expect(page.get_by_role("table")).to_contain_text("sync")
        store.away = False
        expect(page.get_by_role("status")).to_be_empty(timeout=5000)
        filled.run("report")
        expect(page.get_by_role("table")).to_contain_text("report", timeout=5000)


def test_a_store_that_hangs_is_asked_seldom_and_the_page_tells_its_age(page: Page) -> None:
    filled = Filled()
    for number in range(30):
        filled.run(f"job {number}")
    page.clock.pause_at("2100-01-01")
    page.add_init_script("window.looks = []; window.fetch = () => new Promise((answer) => looks.push(answer))")
    with served(filled.store) as address:
        page.goto(address)
        page.clock.run_for(6000)
        page.evaluate("looks[0](new Response('', {status: 503}))")
        expect(page.get_by_role("status")).to_contain_text(f"{page.inner_text('#clock time')} UTC")
        page.evaluate("scrollTo(0, 9999)")
        expect(page.get_by_role("status")).to_be_in_viewport()
        for looks in (1, 2):
            page.clock.run_for(10_000)
            assert page.evaluate("looks.length") == looks


def test_jobs_are_found_while_one_types_though_updates_are_paused(page: Page) -> None:
    filled = Filled()
    for number in range(40):
        filled.run(f"job {number}")
    with served(filled.store) as address:
        page.goto(address)
        page.get_by_role("button", name="Pause updates").click()
        page.get_by_role("searchbox").press_sequentially("job 17")
        expect(page.locator("tbody tr")).to_have_count(1)
        expect(page.get_by_role("searchbox")).to_be_focused()
        page.reload()
        expect(page.locator("tbody tr")).to_have_count(1)


def test_what_somebody_types_stays_when_a_run_ends_and_a_message_goes(page: Page) -> None:
    page.clock.install()
    filled = Filled()
    slot = filled.run("sync", None)
    with served(filled.store, lambda *_: "ann") as address:
        page.goto(f"{address}job?name=sync&done=run")
        page.locator("details.reschedule summary").click()
        page.locator("details.reschedule input[name=schedule]").fill("every 7 m")
        filled.store.finish("sync", slot, "secret-0", "success")
        page.clock.fast_forward(6000)
        expect(page.locator(".done")).to_have_count(0)
        expect(page.get_by_label("At work")).to_have_count(0)
        expect(page.locator("details.reschedule input[name=schedule]")).to_have_value("every 7 m")
        expect(page.locator("details.reschedule input[name=schedule]")).to_be_focused()


# ---- text, and acts --------------------------------------------------------------------------------------------------


def test_hostile_text_does_nothing(page: Page) -> None:
    """The window's fixture fails if a script ran, or was stopped by the policy alone."""
    filled = Filled()
    filled.run(HOSTILE, "failed", HOSTILE * 40, runner=HOSTILE)
    filled.progress(HOSTILE, filled.run(HOSTILE, None, runner=HOSTILE), 1, 2, HOSTILE)
    filled.store.pause(HOSTILE, why=HOSTILE, by=HOSTILE)
    with served(filled.store, lambda *_: HOSTILE) as address:
        page.goto(address)
        page.get_by_role("link", name="<img").click()
        expect(page.get_by_role("heading", level=1)).to_have_text(HOSTILE)
        for part in ("log", "instances"):
            page.goto(f"{address}{part}")
            expect(page.get_by_role("heading", level=1)).to_be_visible()
            assert "hit" not in page.title().split()
        assert page.locator("main img, main script").count() == 0


def test_each_act_works_and_is_refused_without_right(page: Page, tmp_path: Path) -> None:
    filled = Filled()
    filled.run("sync")
    with served(filled.store, user) as address:
        own = f"{address}job?name=sync"
        page.goto(own)
        expect(page.locator("details.act")).to_have_count(0)
        page.set_extra_http_headers({"X-User": "bob"})
        page.goto(own)
        expect(page.locator("details.act")).to_have_count(1)
        _do(page, "pause", hours="8", why="the supplier is down")
        expect(page.get_by_text("Paused.")).to_be_visible()
        page.set_extra_http_headers({"X-User": "ann"})
        page.goto(own)
        _do(page, "reschedule", schedule="0 6 * * 1-5 Europe/Paris")
        expect(page.get_by_text("from Monday to Friday").first).to_be_visible()
        page.locator("details.purge summary").click()
        page.set_extra_http_headers({"X-User": "bob"})
        page.locator("details.purge button").click()
        expect(page.get_by_text("You may not do that")).to_be_visible()
        assert len(filled.store.runs("sync")) == 1
        page.set_extra_http_headers({"X-User": "ann"})
        page.goto(own)
        _do(page, "resume")
        expect(page.get_by_text("Resumed.")).to_be_visible()
        _do(page, "purge")
        expect(page.get_by_text("The history is gone.")).to_be_visible()
        assert [(act.verb, act.by) for act in reversed(filled.store.acts())] == [
            ("pause", "bob"), ("reschedule", "ann"), ("resume", "ann"), ("purge", "ann")
        ]  # fmt: skip


def test_a_run_is_started_and_cancelled(page: Page, tmp_path: Path) -> None:
    scheduler = Scheduler(f"sqlite:///{tmp_path}/jobs.db", runner="api-1", heartbeat=1)
    scheduler.every(days=9000, name="import")(lambda ctx: ctx.sleep(60))
    with scheduler, served(f"sqlite:///{tmp_path}/jobs.db", lambda *_: "ann") as address:
        until(lambda: any(one.jobs for one in scheduler.store.instances()), "an instance that tells of its jobs")
        page.goto(f"{address}job?name=import")
        _do(page, "run")
        _do(page, "cancel", why="wrong file")
        expect(page.locator("tbody")).to_contain_text("cancelled by ann: wrong file", timeout=20_000)


def test_why_an_act_was_not_done_stays_to_be_read(page: Page) -> None:
    filled = Filled()
    filled.run("sync")
    page.clock.install()
    page.add_init_script("window.looks = 0; window.fetch = () => new Promise(() => window.looks++)")
    with served(filled.store, lambda *_: "ann") as address:
        page.goto(f"{address}job?name=sync")
        _do(page, "reschedule", schedule="every so often")
        page.wait_for_url("**/act")
        page.clock.run_for(3000)
        assert page.evaluate("window.looks") == 0
        expect(page.get_by_role("main")).to_contain_text("is no interval")


def _do(page: Page, act: str, **fields: str) -> None:
    """Unfolds an act's form, fills it in and sends it."""
    form = page.locator(f"details.{act}")
    form.locator("summary").click()
    for name, value in fields.items():
        field = form.locator(f"[name={name}]")
        field.select_option(value) if name == "hours" else field.fill(value)
    form.get_by_role("button").click()


# ---- for everybody ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("scheme", "size"), [("light", WIDE), ("dark", PHONE)])
def test_no_page_has_a_serious_fault_of_accessibility(scheme: Any, size: Any, page: Page) -> None:
    filled = Filled()
    for end in ("success", "failed", None):
        filled.run("sync", end, "no route to host" if end == "failed" else None, checkpoint="[1, 2]")
    filled.progress("sync", filled.run("sync", None), 1, 2, "W" * 200)
    filled.appear("sync", "every 30 d")
    filled.store.pause("sync", why="the supplier is down")
    page.emulate_media(color_scheme=scheme)
    page.set_viewport_size(size)
    with served(filled.store, lambda *_: "ann") as address:
        for part in ("", "job?name=sync", "instances", "store", "log", "nothing"):
            page.goto(f"{address}{part}")
            page.evaluate("for (const part of document.querySelectorAll('details')) part.open = true")
            page.evaluate(AXE)
            found = page.evaluate("axe.run()")["violations"]
            faults = [(fault["id"], fault["nodes"][0]["html"]) for fault in found if fault["impact"] != "minor"]
            assert faults == [], part
            wide = page.evaluate("document.documentElement.scrollWidth")
            assert wide <= size["width"], f"{part!r} has to be scrolled sideways"


def test_all_of_it_can_be_done_by_keyboard(page: Page) -> None:
    filled = Filled()
    filled.run("sync")
    with served(filled.store, lambda *_: "ann") as address:
        page.goto(address)
        page.keyboard.press("Tab")
        expect(page.get_by_role("link", name="Skip to content")).to_be_focused()
        page.keyboard.press("Enter")
        for _ in range(3):  # past the search
            page.keyboard.press("Tab")
        expect(page.get_by_role("link", name="sync")).to_be_focused()
        page.keyboard.press("Enter")
        page.wait_for_url("**/job?name=sync")
        page.locator("details.pause summary").focus()
        page.keyboard.press("Enter")
        page.locator("details.pause button").focus()
        page.keyboard.press("Enter")
        expect(page.get_by_text("Paused.")).to_be_visible()
