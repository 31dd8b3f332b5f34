"""Links, anchors and file paths in the documentation exist."""

import re

import pytest

from tests.docs import pages
from tests.support.programs import PROJECT_ROOT

each_page = pytest.mark.parametrize("page", pages.PAGES, ids=lambda page: str(page.relative_to(PROJECT_ROOT)))


@each_page
def test_relative_links_resolve(page):
    for link in pages.links(page):
        if "://" in link:
            continue
        path, _, anchor = link.partition("#")
        target = (page.parent / path).resolve() if path else page
        assert target.exists(), link
        if anchor:
            assert anchor in pages.anchors(target), link


@each_page
def test_mentioned_files_and_test_commands_exist(page):
    text = pages.read(page)
    for path in re.findall(r"[` ]((?:benchmarks|leaselib|tests)/[\w/.]*\w)", text):
        assert (PROJECT_ROOT / path).exists(), path
    for module in re.findall(r"python -m (tests[\w.]+)", text):
        path = PROJECT_ROOT / module.replace(".", "/")
        assert path.with_suffix(".py").exists() or (path / "__main__.py").exists(), module


def test_index_lists_every_page_of_the_manual():
    indexed = {link for link in pages.links("index.md") if "/" not in link}
    assert {page.name for page in pages.MANUAL.glob("*.md")} == {"index.md", *indexed}
    assert set(pages.API_PAGES) <= {pages.MANUAL / link for link in pages.links("api.md")}


def test_start_pages_need_no_advanced_terms():
    start_pages = pages.links("index.md")[:5]
    assert start_pages[0] == "quickstart.md"
    for page in start_pages:
        text = pages.read(page).partition("## Glossary")[0]
        assert not re.findall(r"\bsources?\b(?! \.venv)|\bclaim", text, re.IGNORECASE), page


def test_every_test_suite_is_described():
    folders = {path.parent.name for path in (PROJECT_ROOT / "tests").glob("*/*.py")}
    assert set(pages.table(pages.TESTS_README, "Folder")) == folders
