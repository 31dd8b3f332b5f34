"""Each published figure has its setup and version, and the README compares with the fastest library."""

import importlib
import re

import pytest

from leaselib import __version__
from tests.support.programs import PROJECT_ROOT

SETUP, OTHER_SETUP = "2 processors, huey 3.6.", "2 processors, huey 3.7."
OLD_TABLE = "old\n\nMeasured with leaselib 1.0."


def page_with(**sections):
    return "\n\n".join(f"<!-- begin {name} -->\n\n{text}\n\n<!-- end {name} -->" for name, text in sections.items())


@pytest.fixture
def publish(monkeypatch):
    pytest.importorskip("psycopg")
    pytest.importorskip("redis")
    monkeypatch.syspath_prepend(PROJECT_ROOT / "benchmarks")
    return importlib.import_module("publish")


@pytest.fixture
def page(publish, tmp_path):
    page = tmp_path / "README.md"
    page.write_text(page_with(setup=SETUP, **dict.fromkeys(publish.PARTS, OLD_TABLE)), "utf-8")
    return page


def rounds(figure, *rates):
    return [{figure: rate} for rate in rates]


def test_part_names_its_version_and_leaves_the_others_alone(publish, page):
    before = publish.read_sections(page)
    publish.adopt_setup(SETUP, ["idle"], page)
    publish.write_part("idle", "new", page)
    assert publish.read_sections(page) == before | {"idle": f"new\n\nMeasured with leaselib {__version__}."}


def test_single_part_is_refused_with_another_setup(publish, page):
    before = page.read_text("utf-8")
    with pytest.raises(SystemExit, match="Measure all parts"):
        publish.adopt_setup(OTHER_SETUP, ["idle"], page)
    assert page.read_text("utf-8") == before


def test_new_setup_does_not_stand_above_old_figures(publish, page):
    publish.adopt_setup(OTHER_SETUP, list(publish.PARTS), page)
    assert publish.read_sections(page) == {"setup": OTHER_SETUP, **dict.fromkeys(publish.PARTS, "")}


def test_script_finds_every_section_and_the_headline(publish):
    names = [name for name, _ in re.findall(publish.SECTION, publish.PAGE.read_text("utf-8"))]
    assert sorted(names) == sorted(["setup", "slow-store", "slow-alerts", *publish.PARTS])
    assert list(publish.read_sections(publish.PROJECT_README)) == ["failover", "throughput"]


def test_every_section_names_its_version(publish):
    sections = publish.read_sections(publish.PAGE)
    assert [name for name, text in sections.items() if publish.MEASURED_WITH not in text] == ["setup"]


def test_readme_names_the_version_of_each_row(publish):
    sections = publish.read_sections(publish.PAGE)
    for row in publish.read_sections(publish.PROJECT_README)["throughput"].splitlines()[2:]:
        store, *_, version = (cell.strip() for cell in row.strip("|").split("|"))
        part = "hosted" if store in publish.bench_hosted.KINDS.values() else "scheduled"
        assert re.search(rf"{publish.MEASURED_WITH} (\S*\d)", sections[part])[1] == version, store


def test_headline_has_the_fastest_library_and_the_range_of_ratios_within_rounds(publish):
    measured = {}
    for kind in ("sqlite", "redis", "postgres"):
        measured[kind, "leaselib"] = rounds("runs", 100, 200, 400)
        measured[kind, "leaselib-stored"] = rounds("runs", 50, 150, 300)
        measured[kind, "huey"] = rounds("runs", 50, 125, 100)
    measured["redis", "celery"] = [publish.bench_peers._by_threads(rates) for rates in [(200, 9), (240, 250), (9, 400)]]
    measured["postgres", "procrastinate"] = rounds("runs", 10, 20, 900)

    assert publish.local_headline(measured) == [
        ["SQLite", "2.0× Huey (1.6–4.0)", "1.5× Huey (1.0–3.0)", ""],
        ["Redis", "0.8× Celery + RedBeat (0.5–1.0)", "0.6× Celery + RedBeat (0.25–0.75)", ""],
        ["PostgreSQL", "2.0× Huey (1.6–4.0)", "1.5× Huey (1.0–3.0)", ""],
    ]
    table = publish.bench_peers.scheduled_table(publish.bench_peers.summarize_rounds(measured))
    assert "| Redis | Celery + RedBeat | 200 | 250 | 250 (1.2×, 1.0–2.0) |" in table


def test_distant_store_is_compared_with_the_fastest_library_for_each_kind_of_job(publish):
    measured = {}
    for kind in ("redis", "postgres"):
        measured[kind, "leaselib"] = [{"scheduled": 400, "one_offs": 300}]
        measured[kind, "huey"] = [{"scheduled": 50, "one_offs": 150}]
    measured["postgres", "procrastinate"] = [{"scheduled": 100, "one_offs": 10}]

    assert publish.distant_headline(measured) == [
        ["Redis, 20 ms away", "8.0× Huey (8.0–8.0)", "", "2.0× Huey (2.0–2.0)"],
        ["PostgreSQL, 20 ms away", "4.0× procrastinate (4.0–4.0)", "", "2.0× Huey (2.0–2.0)"],
    ]


def test_rows_of_the_headline_keep_their_version_until_they_are_measured_again(publish, tmp_path):
    page = tmp_path / "README.md"
    old_rows = [["SQLite", "1×", "2×", "", "1.0"], ["Redis", "3×", "4×", "", "1.0"]]
    page.write_text(page_with(throughput=publish.markdown_table(publish.HEADLINE_HEADS, old_rows)), "utf-8")

    publish.write_headline([["Distant", "7×", "", "8×"], ["SQLite", "5×", "6×", ""]], page)

    assert publish.read_sections(page)["throughput"].splitlines()[2:] == [
        f"| SQLite | 5× | 6× |  | {__version__} |",
        "| Redis | 3× | 4× |  | 1.0 |",
        f"| Distant | 7× |  | 8× | {__version__} |",
    ]


@pytest.mark.parametrize(
    ("value", "text"), [(0.0093, "0.0093"), (0.994, "0.99"), (0.997, "1.0"), (9.97, "10"), (1234.4, "1,234")]
)
def test_figure_is_formatted_by_its_rounded_size(publish, value, text):
    assert publish.number(value) == text


@pytest.mark.parametrize(("other_ms", "own_ms", "text"), [(12, 3, "12 (4.0×)"), (0, 3, "0"), (12, 0, "12")])
def test_start_before_the_response_has_no_ratio(publish, other_ms, own_ms, text):
    assert publish.bench_starts.format_cell(other_ms, own_ms) == text
