"""The example projects' export pages show a progress bar and then the result, in a real browser."""

import csv
import itertools
import re
from contextlib import ExitStack, contextmanager

import pytest

from tests.support.hosts.example_projects import DjangoExample, FlaskExample
from tests.support.hosts.web import responds
from tests.support.operators.browser import expect, launch_browser, open_page
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

DAY_S = 86400
PATIENCE_MS = 60_000
MARKUP = '<img src=x onerror="alert(1)">'

# This is appended to the workers' jobs. An export stays at a row for as long as a file tells it to.
GATE = """
import os
from leaselib import RunContext

report_progress = RunContext.progress

def report_progress_and_wait(ctx, done, total):
    report_progress(ctx, done, total)
    while os.path.exists(f"hold-at-{done}"):
        ctx.sleep(0.05)
    if os.path.exists("fail"):
        raise RuntimeError("internal detail")

RunContext.progress = report_progress_and_wait
"""


@pytest.fixture(params=[FlaskExample, DjangoExample], ids=lambda example: example.name)
def web(request, tmp_path):
    example = request.param(tmp_path / "web")
    example.environment.update(DATABASE_URL=f"sqlite:///{example.folder}/db.sqlite3")
    return example


@pytest.fixture(scope="module")
def browser():
    with launch_browser() as browser:
        yield browser


@contextmanager
def serving(web, browser):
    """Start the project's web server, which runs no jobs, and yield a page."""
    with web.process("release") as release:
        assert release.wait(60) == 0
    with web.process("web"), open_page(browser, base_url=f"http://127.0.0.1:{web.port}") as page:
        until(lambda: responds(web.port), "the web server", 60)
        yield page


def worker_machine(web, folder):
    """Return a copy of the project that shares only the database and the store with the web server."""
    machine = type(web)(folder)
    machine.environment["DATABASE_URL"] = web.environment["DATABASE_URL"]
    code = (folder / machine.jobs_file).read_text()
    machine.write(machine.jobs_file, code.replace("heartbeat=1", "heartbeat=1, lease=6") + GATE)
    return machine


def add_reminders(page, *texts):
    page.goto("/")
    token = {field.get_attribute("name"): field.input_value() for field in page.locator("[type=hidden]").all()}
    for text in texts:
        assert page.request.post("/reminders", form={**token, "text": text, "seconds": DAY_S}).status == 201


def submit_export(page, search=""):
    page.goto("/exports")
    page.get_by_label("Containing").fill(search)
    page.get_by_role("button", name="Export").click()


def wait_for(page, text):
    expect(page.locator("body")).to_contain_text(text, timeout=PATIENCE_MS)


def wait_for_bar(page, fraction):
    expect(page.get_by_role("progressbar")).to_have_js_property("position", fraction, timeout=PATIENCE_MS)


def download_texts(page):
    with page.expect_download() as download:
        page.get_by_role("link", name="Download").click()
    assert download.value.suggested_filename == "reminders.csv"
    with open(download.value.path(), encoding="utf-8-sig", newline="") as file:
        return sorted(row["text"] for row in csv.DictReader(file))


def assert_has_stopped_polling(page):
    expect(page.locator("progress, meta[http-equiv=refresh]")).to_have_count(0)


def test_page_shows_progress_and_then_the_result_or_a_failure(web, browser, tmp_path):
    machine = worker_machine(web, tmp_path / "worker")
    larger_than_a_result = MARKUP + "x" * 70_000
    texts = [f"{MARKUP}, Tee für zwei\nat five", f"{MARKUP} 100%", larger_than_a_result]
    formula = f"=1+1 {MARKUP}"
    with serving(web, browser) as page:
        add_reminders(page, *texts, formula, "Lunch")
        submit_export(page, MARKUP)
        wait_for(page, "Waiting for a worker")
        assert page.request.get(f"{page.url}/reminders.csv").status == 404
        machine.write("hold-at-1", "")
        machine.write("hold-at-3", "")
        with machine.process("worker"):
            wait_for_bar(page, 1 / 4)
            wait_for(page, "Exporting")
            (machine.folder / "hold-at-1").unlink()
            wait_for_bar(page, 3 / 4)
            (machine.folder / "hold-at-3").unlink()
            wait_for(page, "Reminders exported: 4")
            wait_for(page, f"Containing “{MARKUP}”")
            assert_has_stopped_polling(page)
            assert download_texts(page) == sorted([*texts, f"'{formula}"])

            machine.write("fail", "")
            submit_export(page)
            wait_for(page, "The export failed")
            assert "internal detail" not in page.content()
            assert_has_stopped_polling(page)
            assert page.request.get(f"{page.url}/reminders.csv").status == 404

            submit_export(page, "%%")
            wait_for(page, "Reminders exported: 0")
            assert download_texts(page) == []


@pytest.mark.parametrize("web", [FlaskExample, DjangoExample], indirect=True)
def test_another_worker_finishes_the_export_of_a_killed_one(web, browser, tmp_path):
    first, second = (worker_machine(web, tmp_path / name) for name in ("first", "second"))
    texts = ["Breakfast", "Dinner", "Lunch", "Tea"]
    first.write("hold-at-2", "")
    second.write("hold-at-3", "")
    with serving(web, browser) as page, first.process("worker") as doomed:
        add_reminders(page, *texts)
        submit_export(page)
        wait_for_bar(page, 2 / 4)
        doomed.kill()
        wait_for(page, "Waiting for a worker")
        with second.process("worker"):
            wait_for_bar(page, 3 / 4)
            (second.folder / "hold-at-3").unlink()
            wait_for(page, "Reminders exported: 4")
        assert download_texts(page) == texts
        assert web.wait_for_success(page.url.rpartition("/")[2]).attempt > 1


def test_page_shows_only_exports_and_keeps_polling_in_an_outage(web, browser):
    with ExitStack() as redis:
        store = redis.enter_context(web.using_store("redis"))
        with serving(web, browser) as page:
            for name in ("export_reminders:unknown", web.remind(DAY_S), "%00", "x" * 1000):
                for path in (f"/exports/{name}", f"/exports/{name}/reminders.csv"):
                    assert page.request.get(path).status == 404, path

            for search in ("x" * 101, "\0"):
                page.goto("/exports?search=Tea")
                page.get_by_label("Containing").evaluate("(input, text) => input.value = text", search)
                page.get_by_role("button", name="Export").click()
                wait_for(page, re.compile("100 characters|Null characters"))
            assert list(store.find_jobs(handler="export_reminders")) == []

            submit_export(page)
            wait_for(page, "Waiting for a worker")
            redis.close()
            wait_for(page, "This page will try again")
            page.wait_for_event("load", timeout=PATIENCE_MS)
            wait_for(page, "This page will try again")


def test_visitors_reach_only_their_own_work_and_other_sites_create_none(web, browser):
    with serving(web, browser) as ann, open_page(browser, base_url=f"http://127.0.0.1:{web.port}") as bob:
        ann.goto("/")
        ann.get_by_label("Text").fill("Tea")
        ann.get_by_label("Seconds").fill(str(DAY_S))
        ann.get_by_role("button", name="Remind me").click()
        wait_for(ann, "remind:")
        for path, origin in itertools.product(("/reminders", "/exports"), ("https://other.example", "null")):
            response = ann.request.post(path, form={"text": "Forged", "seconds": 0}, headers={"Origin": origin})
            assert response.status == 403, (path, origin)

        with web.process("worker"):
            submit_export(ann)
            wait_for(ann, "Reminders exported: 1")
            submit_export(bob)
            wait_for(bob, "Reminders exported: 0")
        for url in (ann.url, f"{ann.url}/reminders.csv"):
            assert [page.request.get(url).status for page in (ann, bob)] == [200, 404]
