"""Each published figure has its setup and version, and the README's headline agrees with the benchmarks."""

import importlib
import re

import pytest

from leaselib import __version__
from tests.docs import pages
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
    page.write_text(page_with(setup=SETUP, throughput=OLD_TABLE, **dict.fromkeys(publish.PARTS, OLD_TABLE)), "utf-8")
    return page


@pytest.fixture
def summary(publish):
    """Return the published ratios to the fastest other library, by work, store and that library."""
    heads, _, *rows = (
        line[2:-2].split(" | ") for line in publish.read_sections(publish.PAGE)["throughput"].splitlines()
    )
    ratios = {}
    for work, *cells in rows:
        for store, cell in zip(heads[1:], cells, strict=True):
            ratio, library = re.fullmatch(r"([\d.]+)× (.+) \(.+\)", cell).groups()
            ratios[work, store, library] = float(ratio)
    return ratios


@pytest.fixture
def headline():
    """Return the README's section on performance as one line."""
    section = pages.read(pages.README).partition("\n## Performance\n")[2].partition("\n## ")[0]
    return " ".join(section.split())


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
    assert publish.read_sections(page) == {"setup": OTHER_SETUP, "throughput": "", **dict.fromkeys(publish.PARTS, "")}


def test_script_finds_every_section(publish):
    names = [name for name, _ in re.findall(publish.SECTION, publish.PAGE.read_text("utf-8"))]
    assert sorted(names) == sorted(["setup", "slow-store", "slow-alerts", "throughput", *publish.PARTS])


def test_every_section_names_its_version(publish):
    """The summary of throughput has no measurement of its own, and points to the sections that it summarizes."""
    sections = publish.read_sections(publish.PAGE)
    assert [name for name, text in sections.items() if publish.MEASURED_WITH not in text] == ["setup", "throughput"]


def test_summary_has_a_ratio_in_every_cell(publish):
    heads, _, *rows = publish.read_sections(publish.PAGE)["throughput"].splitlines()
    assert heads == "| Work | SQLite | Redis | PostgreSQL |"
    assert rows
    for row in rows:
        assert re.fullmatch(r"\| [^|]+( \| [\d.]+× [^|]+){3} \|", row), row


@pytest.mark.parametrize(
    ("rows", "claim"),
    [("Run ", "runs jobs {} to {} times as fast"), ("Hosted: run ", "hosted store, it is {} to {} times as fast")],
)
def test_headline_has_the_lowest_and_the_highest_ratio(publish, summary, headline, rows, claim):
    ratios = [ratio for (work, _, _), ratio in summary.items() if work.startswith(rows)]
    assert claim.format(publish.number(min(ratios)), publish.number(max(ratios))) in headline


def test_headline_names_every_loss_in_the_summary(publish, summary, headline):
    claims = {
        ("Create one-offs singly", "SQLite", "Huey"): "Huey creates single one-offs {} times as fast on SQLite",
        ("Create one-offs singly", "Redis", "Huey"): "and {} times as fast on Redis",
        ("Create one-offs in bulk", "PostgreSQL", "procrastinate"): (
            "procrastinate creates them in bulk {} times as fast on PostgreSQL"
        ),
    }
    assert {case for case, ratio in summary.items() if ratio < 1} == set(claims)
    for case, claim in claims.items():
        assert claim.format(publish.number(1 / summary[case])) in headline


def test_headline_has_the_loss_in_memory(publish, headline):
    table = publish.read_sections(publish.PAGE)["scheduled"]
    ratios = re.findall(r"(?m)^\| Memory \| (?:APScheduler 3|Huey) \|.*?\(([\d.]+)×,", table)
    slower, faster = sorted(map(float, ratios))
    assert slower > 1
    assert round(faster) == 2
    assert "In memory, APScheduler and Huey run jobs up to twice as fast" in headline


def test_summary_has_the_fastest_library_and_the_range_of_ratios_within_rounds(publish):
    measured = {}
    for kind in ("sqlite", "redis", "postgres"):
        measured[kind, "leaselib"] = rounds("runs", 100, 200, 400)
        measured[kind, "leaselib-stored"] = rounds("runs", 50, 150, 300)
        measured[kind, "huey"] = rounds("runs", 50, 125, 100)
    measured["redis", "celery"] = [publish.bench_peers._by_threads(rates) for rates in [(200, 9), (240, 250), (9, 400)]]
    measured["postgres", "procrastinate"] = rounds("runs", 10, 20, 900)

    assert publish.scheduled_summary(measured) == [
        ["Run jobs in code", "2.0× Huey (1.6–4.0)", "0.8× Celery + RedBeat (0.5–1.0)", "2.0× Huey (1.6–4.0)"],
        [
            "Run recurring stored jobs",
            "1.5× Huey (1.0–3.0)",
            "0.6× Celery + RedBeat (0.25–0.75)",
            "1.5× Huey (1.0–3.0)",
        ],
    ]
    table = publish.bench_peers.scheduled_table(publish.bench_peers.summarize_rounds(measured))
    assert "| Redis | Celery + RedBeat | 200 | 250 | 250 (1.2×, 1.0–2.0) |" in table


def test_library_without_a_bulk_call_is_compared_by_its_single_calls(publish):
    measured = {}
    for kind in ("sqlite", "redis", "postgres"):
        measured[kind, "leaselib"] = [{"runs": 300, "put": 100, "bulk": 600}]
        measured[kind, "huey"] = [{"runs": 150, "put": 200}]
    measured["postgres", "procrastinate"] = [{"runs": 10, "put": 50, "bulk": 1200}]

    assert publish.one_off_summary(measured) == [
        ["Run one-offs", *["2.0× Huey (2.0–2.0)"] * 3],
        ["Create one-offs singly", *["0.5× Huey (0.5–0.5)"] * 3],
        ["Create one-offs in bulk", *["3.0× Huey (3.0–3.0)"] * 2, "0.5× procrastinate (0.5–0.5)"],
    ]


def test_hosted_store_is_compared_with_the_fastest_library_for_each_kind_of_job(publish):
    measured = {}
    for kind in ("sqlite", "redis", "postgres"):
        measured[kind, "leaselib"] = [{"scheduled": 400, "one_offs": 300}]
        measured[kind, "huey"] = [{"scheduled": 50, "one_offs": 150}]
    measured["postgres", "procrastinate"] = [{"scheduled": 100, "one_offs": 10}]

    assert publish.hosted_summary(measured) == [
        ["Hosted: run jobs in code", *["8.0× Huey (8.0–8.0)"] * 2, "4.0× procrastinate (4.0–4.0)"],
        ["Hosted: run one-offs", *["2.0× Huey (2.0–2.0)"] * 3],
    ]


def test_rows_of_the_summary_keep_their_place_and_figures_until_they_are_measured_again(publish, tmp_path):
    page = tmp_path / "README.md"
    old_rows = [["Run", "1×", "2×", "3×"], ["Create", "4×", "5×", "6×"]]
    page.write_text(page_with(throughput=publish.markdown_table(publish.SUMMARY_HEADS, old_rows)), "utf-8")

    publish.write_summary([["Hosted", "7×", "8×", "9×"], ["Run", "3×", "2×", "1×"]], page)

    assert publish.read_sections(page)["throughput"].splitlines()[2:] == [
        "| Run | 3× | 2× | 1× |",
        "| Create | 4× | 5× | 6× |",
        "| Hosted | 7× | 8× | 9× |",
    ]


@pytest.mark.parametrize(
    ("value", "text"), [(0.0093, "0.0093"), (0.994, "0.99"), (0.997, "1.0"), (9.97, "10"), (1234.4, "1,234")]
)
def test_figure_is_formatted_by_its_rounded_size(publish, value, text):
    assert publish.number(value) == text


@pytest.mark.parametrize(("other_ms", "own_ms", "text"), [(12, 3, "12 (4.0×)"), (0, 3, "0"), (12, 0, "12")])
def test_start_before_the_response_has_no_ratio(publish, other_ms, own_ms, text):
    assert publish.bench_starts.format_cell(other_ms, own_ms) == text
