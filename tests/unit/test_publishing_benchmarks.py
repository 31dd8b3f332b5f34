"""The page of benchmarks names the setup with which each figure was measured."""

import importlib
import re

import pytest

from tests.support.programs import PROJECT_ROOT

FIRST, SECOND, THIRD = (f"The setup was: leaselib {version}, 2 processors." for version in ("1.0", "1.1", "1.2"))


def page_with(**sections):
    return "\n\n".join(f"<!-- begin {name} -->\n\n{text}\n\n<!-- end {name} -->" for name, text in sections.items())


@pytest.fixture
def publish(monkeypatch):
    pytest.importorskip("psycopg")
    pytest.importorskip("redis")
    monkeypatch.syspath_prepend(PROJECT_ROOT / "benchmarks")
    return importlib.import_module("publish")


@pytest.fixture
def measure_again(publish, tmp_path):
    page = tmp_path / "README.md"
    page.write_text(page_with(setup=FIRST, idle="old", storage="old"), "utf-8")

    def measure(name, setup):
        publish.write_setup(setup, page)
        publish.write_section(name, "new", page)
        return page.read_text("utf-8")

    return measure


def test_unchanged_setup_is_named_once(measure_again):
    assert measure_again("idle", FIRST) == page_with(setup=FIRST, idle="new", storage="old")


def test_section_names_its_old_setup_until_it_is_measured_again(measure_again):
    assert measure_again("idle", SECOND) == page_with(setup=SECOND, idle="new", storage=f"old\n\n{FIRST}")
    assert measure_again("idle", THIRD) == page_with(setup=THIRD, idle="new", storage=f"old\n\n{FIRST}")
    assert measure_again("storage", THIRD) == page_with(setup=THIRD, idle="new", storage="new")


def test_script_finds_every_section_and_the_headline(publish):
    names = [name for name, _ in re.findall(publish.SECTION, publish.PAGE.read_text("utf-8"))]
    assert sorted(names) == sorted(["setup", "slow-store", "slow-alerts", "backlog", *publish.PARTS])
    assert len(re.findall(publish.HEADLINE, (PROJECT_ROOT / "README.md").read_text("utf-8"))) == 1
