"""The page of benchmarks names the setup of each figure, and the README compares with the fastest library."""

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
        publish.write_part(name, "new", setup, page)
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
    assert list(publish.read_sections(PROJECT_ROOT / "README.md")) == ["failover", "scheduled"]


def test_part_that_is_measured_alone_names_its_own_setup(publish, tmp_path):
    page = tmp_path / "README.md"
    page.write_text(page_with(setup=FIRST, idle="old", storage="old"), "utf-8")
    publish.write_part("idle", "new", SECOND, page)
    assert page.read_text("utf-8") == page_with(setup=FIRST, idle=f"new\n\n{SECOND}", storage="old")


def test_headline_has_the_fastest_library_and_the_range_of_ratios_within_rounds(publish):
    def rounds(*rates, twice=0):
        return [{"runs": rate, "twice": twice, "slots": 20} for rate in rates]

    measured = {}
    for kind in ("sqlite", "redis", "postgres"):
        measured[kind, "leaselib"] = rounds(100, 200, 400)
        measured[kind, "leaselib-stored"] = rounds(50, 150, 300)
        measured[kind, "huey"] = rounds(50, 125, 100, twice=20)
    measured["redis", "celery"] = rounds(200, 250, 400)
    measured["postgres", "procrastinate"] = rounds(10, 20, 900)
    results = publish.bench_peers.summarize_rounds(measured)

    assert publish.headline(results).splitlines()[-3:] == [
        "| SQLite | Huey | 2.0× (1.6–4.0) | 1.5× (1.0–3.0) |",
        "| Redis | Celery + RedBeat | 0.8× (0.5–1.0) | 0.6× (0.25–0.75) |",
        "| PostgreSQL | Huey | 2.0× (1.6–4.0) | 1.5× (1.0–3.0) |",
    ]
    assert "| Redis | Celery + RedBeat | 250 (1.2×, 1.0–2.0) |" in publish.bench_peers.scheduled_table(results)
