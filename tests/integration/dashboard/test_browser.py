"""The dashboard in Chromium: automatic refresh, forms and accessibility."""

from importlib import resources

import pytest

from tests.support.browser import DESKTOP, PHONE, expect, launch_browser, open_page, serve_dashboard
from tests.support.dashboard import allow_all
from tests.support.instance_info import report_progress

pytestmark = [pytest.mark.system, pytest.mark.long]
HOSTILE_MARKUP = "<img src=x onerror=\"document.title='hit'\"><script>document.title='hit'</script>'\" &amp;"
HOLD_REQUESTS = "window.pending = []; window.fetch = () => new Promise((resolve) => pending.push(resolve))"


@pytest.fixture(scope="module")
def browser():
    with launch_browser() as browser:
        yield browser


@pytest.fixture
def page(browser):
    with open_page(browser) as page:
        yield page


@pytest.fixture
def url(store):
    with serve_dashboard(store, allow_all) as url:
        yield url


def submit(page, action, *, hours=None, **fields):
    form = page.locator(f"details.{action}")
    form.locator("summary").click()
    if hours is not None:
        form.locator("[name=hours]").select_option(hours)
    for name, value in fields.items():
        form.locator(f"[name={name}]").fill(value)
    form.get_by_role("button").click()


def test_refresh_preserves_input_and_expanded_details(page, store, url):
    store.add_run("sync", "failed", "no route to host\nsecond line")
    page.goto(f"{url}job?name=sync")
    page.get_by_text("no route to host").first.click()
    page.get_by_text("Pause", exact=True).click()
    reason = page.locator("details.pause input[name=why]")
    reason.fill("the supplier")
    for count in (2, 3):
        store.add_run()
        expect(page.locator("tbody tr")).to_have_count(count)
    expect(reason).to_have_value("the supplier")
    expect(page.locator("td details pre")).to_be_visible()


def test_refresh_preserves_focus_when_earlier_elements_disappear(page, store, url):
    page.clock.install()
    run = store.add_run("sync", "running")
    page.goto(f"{url}job?name=sync&done=run")
    expect(page.get_by_label("Active runs")).to_have_count(1)
    page.locator("details.reschedule summary").click()
    schedule = page.locator("input[name=schedule]")
    schedule.fill("every 7 m")
    store.finish("sync", run.slot, run.token, "success")
    page.clock.fast_forward(6000)
    expect(page.get_by_text("Run started.")).to_have_count(0)
    expect(page.get_by_label("Active runs")).to_have_count(0)
    expect(schedule).to_have_value("every 7 m")
    expect(schedule).to_be_focused()


def test_outage_shows_banner_keeps_data_and_recovers(page, store, url):
    store.add_run()
    page.goto(url)
    store.available = False
    expect(page.get_by_role("status")).to_contain_text("The store is unavailable")
    expect(page.get_by_role("table")).to_contain_text("sync")
    store.available = True
    expect(page.get_by_role("status")).to_be_empty()
    store.add_run("report")
    expect(page.get_by_role("table")).to_contain_text("report")


@pytest.mark.parametrize(("status", "message"), [(503, "unavailable"), (502, "error 502"), (403, "Access denied")])
def test_slow_failure_backs_off_and_shows_last_update(page, store, url, status, message):
    for number in range(30):
        store.add_run(f"job {number}")
    page.clock.pause_at("2100-01-01")
    page.add_init_script(HOLD_REQUESTS)
    page.goto(url)
    page.clock.run_for(6000)
    page.evaluate("status => pending[0](new Response('', {status}))", status)
    banner = page.get_by_role("status")
    expect(banner).to_contain_text(message)
    expect(banner).to_contain_text(f"{page.inner_text('#clock time')} UTC")
    page.evaluate("scrollTo(0, 9999)")
    expect(banner).to_be_in_viewport()
    for request_count in (1, 2):
        page.clock.run_for(10_000)
        assert page.evaluate("pending.length") == request_count


def test_search_as_you_type_works_while_updates_are_paused(page, store, url):
    for number in range(40):
        store.add_run(f"job {number}")
    page.goto(url)
    page.get_by_role("button", name="Pause updates").click()
    page.get_by_role("searchbox").press_sequentially("job 17")
    expect(page.locator("tbody tr")).to_have_count(1)
    expect(page.get_by_role("searchbox")).to_be_focused()
    page.reload()
    expect(page.locator("tbody tr")).to_have_count(1)


def test_stored_markup_is_not_executed(page, store):
    text = HOSTILE_MARKUP
    store.add_run(text, "failed", text * 40, runner=text)
    run = store.add_run(text, "running", runner=text)
    report_progress(store, text, run.slot, 1, 2, text)
    store.pause(text, reason=text, actor=text)
    with serve_dashboard(store, lambda *_: text) as url:
        page.goto(url)
        page.get_by_role("link", name="<img").click()
        expect(page.get_by_role("heading", level=1)).to_have_text(text)
        for route in ("audit", "instances"):
            page.goto(url + route)
            expect(page.get_by_role("heading", level=1)).to_be_visible()
            assert "hit" not in page.title().split()
            assert page.locator("main img, main script").count() == 0


def bob_may_only_pause(environ, action, job):
    user = environ.get("HTTP_X_USER")
    return None if user == "bob" and action != "pause" else user


def test_actions_require_permission(page, store):
    store.add_run()
    with serve_dashboard(store, bob_may_only_pause) as url:
        job_url = f"{url}job?name=sync"
        page.goto(job_url)
        expect(page.locator("details.act")).to_have_count(0)

        page.set_extra_http_headers({"X-User": "bob"})
        page.goto(job_url)
        expect(page.locator("details.act")).to_have_count(1)
        submit(page, "pause", hours="8", why="the supplier is down")
        expect(page.get_by_text("Job paused.")).to_be_visible()

        page.set_extra_http_headers({"X-User": "ann"})
        page.goto(job_url)
        submit(page, "reschedule", schedule="0 6 * * 1-5 Europe/Paris")
        expect(page.get_by_text("from Monday to Friday").first).to_be_visible()

        page.get_by_role("button", name="Pause updates").click()  # A refresh as bob would remove ann's forms.
        page.set_extra_http_headers({"X-User": "bob"})
        submit(page, "purge")
        expect(page.get_by_text("You do not have permission")).to_be_visible()
        assert len(store.runs("sync")) == 1

        page.set_extra_http_headers({"X-User": "ann"})
        page.goto(job_url)
        submit(page, "resume")
        expect(page.get_by_text("Job resumed.")).to_be_visible()
        submit(page, "purge")
        expect(page.get_by_text("History deleted.")).to_be_visible()
    actions = [(entry.action, entry.actor) for entry in reversed(store.audit_log())]
    assert actions == [("pause", "bob"), ("reschedule", "ann"), ("resume", "ann"), ("purge", "ann")]


def test_run_and_cancel(page, live_store):
    with serve_dashboard(live_store, allow_all) as url:
        page.goto(f"{url}job?name=import")
        submit(page, "run")
        submit(page, "cancel", why="wrong file")
        expect(page.locator("tbody")).to_contain_text("cancelled by ann: wrong file", timeout=20_000)


def test_action_error_page_does_not_refresh(page, store, url):
    store.add_run()
    page.clock.install()
    page.add_init_script(HOLD_REQUESTS)
    page.goto(f"{url}job?name=sync")
    submit(page, "reschedule", schedule="every so often")
    page.wait_for_url("**/act")
    page.clock.run_for(3000)
    assert page.evaluate("pending.length") == 0
    expect(page.get_by_role("main")).to_contain_text("as an interval")


@pytest.mark.parametrize(("color_scheme", "viewport"), [("light", DESKTOP), ("dark", PHONE)])
def test_pages_pass_accessibility_audit_and_fit_viewport(page, store, url, color_scheme, viewport):
    axe = (resources.files("axe_playwright_python") / "axe.min.js").read_text("utf-8")
    for status, error in (("success", None), ("failed", "no route to host"), ("running", None)):
        store.add_run("sync", status, error, checkpoint="[1, 2]")
    report_progress(store, "sync", store.add_run("sync", "running").slot, 1, 2, "W" * 200)
    store.add_instance({"sync": "every 30 d"})
    store.pause("sync", reason="the supplier is down")
    page.emulate_media(color_scheme=color_scheme)
    page.set_viewport_size(viewport)
    for route in ("", "job?name=sync", "instances", "store", "audit", "nothing"):
        page.goto(url + route)
        page.evaluate("for (const details of document.querySelectorAll('details')) details.open = true")
        page.evaluate(axe)
        violations = page.evaluate("axe.run()")["violations"]
        assert [violation for violation in violations if violation["impact"] != "minor"] == [], route
        assert page.evaluate("document.documentElement.scrollWidth") <= viewport["width"], route


def test_job_can_be_paused_by_keyboard(page, store, url):
    store.add_run()
    page.goto(url)
    page.keyboard.press("Tab")
    expect(page.get_by_role("link", name="Skip to content")).to_be_focused()
    page.keyboard.press("Enter")
    for _ in range(3):  # The search field and its button come before the first job.
        page.keyboard.press("Tab")
    expect(page.get_by_role("link", name="sync")).to_be_focused()
    page.keyboard.press("Enter")
    page.wait_for_url("**/job?name=sync")
    page.locator("details.pause summary").press("Enter")
    page.locator("details.pause button").press("Enter")
    expect(page.get_by_text("Job paused.")).to_be_visible()
