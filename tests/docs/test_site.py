"""The manual's site shows the example projects' code, fits a phone, and finds other schedulers' words."""

import re
import subprocess
import sys
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.docs import pages
from tests.support.operators.browser import PHONE, launch_browser, open_page

pytestmark = [pytest.mark.system, pytest.mark.slow]

CLIPPED_TABLES = "tables => tables.filter(table => table.scrollWidth > table.clientWidth).map(table => table.innerText)"


SEARCHES = {
    "task-queues": ["celery beat", "countdown", "eta", "task_always_eager", "revoke", "rate_limit"],
    "migrating": [
        *["acks_late", "autoretry", "flower", "chord"],
        *["sidekiq", "perform_in", "dead set", "unique jobs", "throttle", "quiet"],
        *["cronjob", "concurrencyPolicy", "backoffLimit"],
    ],
    "deployment": ["serverless", "rollout"],
    "servers": ["liveness probe", "helm", "sidecar"],
    "troubleshooting": ["OOMKilled", "CrashLoopBackOff", "poison pill"],
    "configuration": ["middleware", "worker concurrency"],
    "stores": ["autoscaling", "throughput", "connection pool"],
    "retries": ["retry policy", "exponential backoff"],
    "monitoring": ["alerting"],
    "stored-jobs": ["enqueue", "progress bar", "background job"],
}
"""What users of Celery, Sidekiq and Kubernetes type, by the page that answers it."""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("site")
    subprocess.run([sys.executable, "-m", "sphinx", "--quiet", pages.MANUAL, folder], check=True)
    return folder


@pytest.fixture
def page():
    with launch_browser() as browser, open_page(browser) as page:
        yield page


def test_example_pages_show_the_projects_files(site, page):
    for name, jobs_file in {"flask": "app.py", "django": "reminders/jobs.py"}.items():
        page.goto((site / "examples" / name / "README.html").as_uri())
        for file in (jobs_file, "Procfile", "requirements.txt"):
            assert pages.read(f"examples/{name}/{file}") in page.locator("pre").all_text_contents()


def test_limits_link_to_what_is_tested(site, page):
    page.goto((site / "limits.html").as_uri())
    page.get_by_role("link", name="tested", exact=True).click()
    assert page.locator(":target > h2").inner_text().startswith("What is tested")


def test_tables_are_stacked_only_on_a_phone(site, page):
    page.goto((site / "configuration.html").as_uri())
    assert "Default: 30" not in page.inner_text("article")
    page.set_viewport_size(PHONE)
    assert "Default: 30" in page.inner_text("article")
    for source in pages.MANUAL.glob("*.md"):
        page.goto((site / f"{source.stem}.html").as_uri())
        assert page.locator(".table-wrapper").evaluate_all(CLIPPED_TABLES) == [], source.name


@pytest.fixture
def site_url(site):
    """Serve the site, because its search cannot fetch the summaries of its results from files."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=site)) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


def test_search_finds_the_words_of_other_schedulers(site_url, page):
    missed = {}
    for expected, queries in SEARCHES.items():
        for query in queries:
            page.goto(f"{site_url}/search.html?q={query}")
            page.get_by_text(re.compile("Search finished|did not match")).wait_for()
            page.wait_for_load_state("networkidle")
            first_links = [link.get_attribute("href") for link in page.locator("ul.search li > a").all()[:3]]
            if not any(link.startswith(f"{expected}.html") for link in first_links):
                missed[query] = first_links
    assert missed == {}
