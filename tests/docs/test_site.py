"""The manual's site shows the example projects' code, and its tables fit a phone."""

import subprocess
import sys

import pytest

from tests.docs import pages
from tests.support.browser import PHONE, launch_browser, open_page

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(300)]

CLIPPED_TABLES = "tables => tables.filter(table => table.scrollWidth > table.clientWidth).map(table => table.innerText)"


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


def test_tables_are_stacked_only_on_a_phone(site, page):
    page.goto((site / "configuration.html").as_uri())
    assert "Default: 30" not in page.inner_text("article")
    page.set_viewport_size(PHONE)
    assert "Default: 30" in page.inner_text("article")
    for source in pages.MANUAL.glob("*.md"):
        page.goto((site / f"{source.stem}.html").as_uri())
        assert page.locator(".table-wrapper").evaluate_all(CLIPPED_TABLES) == [], source.name
