"""Output escapes stored text, hides tokens and fits the terminal."""

import json
import sys
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaselib._util.formatting import escape
from leaselib.cli import _output
from leaselib.cli._output import display_width
from leaselib.cli._rendering.table import Row, format_table
from tests.support.operators.cli import AWKWARD_NAMES, HOSTILE_TEXT, assert_no_control_characters, lines_wider_than


def test_stored_control_characters_are_escaped(cli, db):
    for _ in range(2):  # The first job gets a hostile name; the second keeps the name "evil".
        db.add_run("evil", "failed", error=HOSTILE_TEXT, checkpoint=json.dumps({HOSTILE_TEXT: HOSTILE_TEXT}))
        db.sql("UPDATE leaselib_runs SET runner = ?", HOSTILE_TEXT)
        db.sql("UPDATE leaselib_jobs SET name = ? WHERE id = 1", HOSTILE_TEXT)
    assert r"\x1b[2J" in cli("status", db.url).out
    assert_no_control_characters(cli("runs", db.url, "unknown").err)
    for command_line in ("status --tokens", "runs evil", "runs evil --attempts", "watch --count 1"):
        as_text = cli(*command_line.split(), default_url=db.url)
        as_json = cli(*command_line.split(), "--json", default_url=db.url)
        assert_no_control_characters(as_text.out + as_text.err + as_json.out)
        assert json.dumps(HOSTILE_TEXT) in as_json.out


@pytest.mark.parametrize("output_format", [[], ["--json"]])
def test_tokens_are_hidden_by_default(cli, db, output_format):
    db.add_run("sync", ago=50)
    db.add_run("sync", "running", ago=40)
    for argv in (("status", db.url), ("runs", db.url, "sync"), ("runs", db.url, "sync", "--attempts")):
        assert "secret-token" not in cli(*argv, *output_format).out
        assert "secret-token" in cli(*argv, *output_format, "--tokens").out
    assert "secret-token" not in cli("watch", db.url, "--count", "1", *output_format).out


@pytest.mark.slow
@pytest.mark.parametrize("width", [20, 40, 80, 200])
def test_names_are_complete_in_pipes_and_aligned_on_terminals(cli, db, width, set_terminal_width):
    for name in AWKWARD_NAMES:
        db.add_run(name, runner=name)
    piped = cli("status", db.url).out
    assert all(escape(name) in piped for name in AWKWARD_NAMES)
    set_terminal_width(width)
    lines = cli("status", db.url).out.splitlines()
    assert lines_wider_than(width, lines) == []
    titles, *rows = lines[lines.index("") + 1 :]
    assert len(rows) == len(AWKWARD_NAMES)
    if width >= 80:
        assert {display_width(row.partition("success")[0]) for row in rows} == {titles.index("STATE")}


@pytest.mark.parametrize("width", [40, 80])
def test_narrow_terminal_keeps_job_name_and_state(cli, db, width, set_terminal_width):
    db.add_run("import-orders-europe", runner="a-long-host-name-20167-4c09e6")
    set_terminal_width(width)
    assert "success" in cli("status", db.url).row("import-orders-europe")


@pytest.mark.slow
@pytest.mark.parametrize("width", [20, 80])
def test_conditions_and_audit_log_fit_terminal(cli, db, width, set_terminal_width):
    db.add_instance(AWKWARD_NAMES[0], dict.fromkeys(AWKWARD_NAMES, "every 5 min"))
    db.add_instance(AWKWARD_NAMES[5], dict.fromkeys(AWKWARD_NAMES, "every 1 h"))
    for name in AWKWARD_NAMES:
        db.store.pause(name, actor=name, reason=HOSTILE_TEXT * 10)
    set_terminal_width(width)
    for command in ("status", "instances", "audit"):
        assert lines_wider_than(width, cli(command, db.url).out.splitlines()) == []


def test_only_a_command_on_its_own_line_may_exceed_the_terminal():
    wrappable = ["Use `leaselib check URL`.", "`leaselib check URL` tests that.", "An ordinary sentence."]
    assert lines_wider_than(10, ["  `leaselib check URL`.", *wrappable]) == wrappable


def test_details_wrap_below_their_row(set_terminal_width):
    set_terminal_width(60)
    rows = [Row({"STATE": "error"}, ["word " * 60 + "end"]), Row({"STATE": "ok", "RESULT": "x" * 200})]
    lines = format_table(["STATE", "CHECK", "RESULT"], rows)
    assert [line.split()[0] for line in lines if not line.startswith(" ")] == ["STATE", "error", "ok"]
    assert lines[-2].endswith("end")
    assert max(map(display_width, lines)) <= 60


def test_right_to_left_text_is_isolated_only_on_terminals(set_terminal_width):
    rows = [Row({"JOB": "שלום", "N": "1"})]
    set_terminal_width(None)
    assert format_table(["JOB", "N"], rows)[1] == "שלום  1"
    set_terminal_width(80)
    assert "\u2068שלום\u2069" in format_table(["JOB", "N"], rows)[1]


@given(st.text().map(escape), st.integers(1, 30))
@pytest.mark.slow
def test_truncate_shortens_only_text_that_is_too_wide(text, width):
    truncated = _output.truncate(text, width)
    assert display_width(truncated) <= width
    if display_width(text) <= width:
        assert truncated == text


@pytest.mark.slow
@given(st.lists(st.tuples(st.text(max_size=40), st.text(max_size=40)), max_size=5), st.integers(1, 60))
def test_table_never_exceeds_terminal_width(values, width):
    with mock.patch.object(_output, "terminal_width", return_value=width):
        lines = format_table(["JOB", "OTHER"], [Row({"JOB": job, "OTHER": other}) for job, other in values])
    assert max(map(display_width, lines)) <= width


@pytest.mark.slow
@given(st.text(), st.integers(1, 30), st.integers(0, 8))
def test_wrap_fits_and_drops_only_spaces(text, width, indent):
    with mock.patch.object(_output, "terminal_width", return_value=width):
        lines = _output.wrap(text, indent)
    assert max(map(display_width, lines)) <= max(width, indent + 2)
    assert "".join(lines).replace(" ", "") == escape(text).replace(" ", "")


@pytest.mark.parametrize(
    ("no_color", "term", "has_color"), [("", "xterm", True), ("1", "xterm", False), ("", "dumb", False)]
)
def test_environment_can_turn_colors_off(monkeypatch, capsys, no_color, term, has_color):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("NO_COLOR", no_color)
    monkeypatch.setenv("TERM", term)
    assert _output.colorize("failed", _output.Color.RED) == ("\x1b[31mfailed\x1b[0m" if has_color else "failed")
