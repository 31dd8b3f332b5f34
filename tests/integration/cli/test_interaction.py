"""Questions and progress reports."""

import io
import sys

from leaselib.cli import _interaction


def test_closed_input_declines_a_question(monkeypatch, capsys):
    monkeypatch.setattr(sys, "stdin", None)
    assert not _interaction.is_interactive()
    assert not _interaction.confirm("Delete?")
    assert capsys.readouterr().err == "Delete? [y/N] \n"


def test_progress_on_a_terminal_is_shown_in_place_and_removed(monkeypatch):
    terminal = io.StringIO()
    terminal.isatty = lambda: True
    monkeypatch.setattr(sys, "stderr", terminal)
    monkeypatch.setattr(_interaction, "TERMINAL_INTERVAL_MS", 0)
    with _interaction.ProgressDisplay() as progress:
        progress.show("one")
        progress.show("two")
    assert terminal.getvalue().split("\r\x1b[K") == ["", "one", "two", ""]


def test_progress_in_a_log_has_a_line_only_when_it_changes(monkeypatch, capsys):
    monkeypatch.setattr(_interaction, "LOG_INTERVAL_MS", 0)
    with _interaction.ProgressDisplay() as progress:
        for text in ("one", "one", "two", "two", "one"):
            progress.show(text)
    assert capsys.readouterr().err.split() == ["one", "two", "one"]
