"""Names: any text of 1 to 200 characters without control characters; words that people type, and what is meant."""

from __future__ import annotations

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaselib._util.validation import MAX_NAME_LENGTH, check_name, clean_text, closest_name, suggest_name
from leaselib.errors import ConfigurationError


@pytest.mark.parametrize(
    "name",
    ["a", "report", "Bericht für Zürich", "日次レポート", "a b", "a:b/c{d}*", "🚀", "é", "x" * 200, " ", "\u200b"],
)
def test_any_text_is_a_name_and_stays_as_it_is(name: str):
    assert check_name("job", name) == name


@pytest.mark.parametrize("name", [None, 3, b"job", ["job"], object(), "", "x" * (MAX_NAME_LENGTH + 1), "x" * 100_000])
def test_what_is_no_text_of_such_a_length_is_refused_in_a_short_message(name: object):
    with pytest.raises(ConfigurationError, match=r"job must be a str of 1 to 200 characters, .*this is ") as caught:
        check_name("job", name)
    assert f"{name!r:.100}" in str(caught.value)
    assert len(str(caught.value)) < 200


@pytest.mark.parametrize("bad", ["\0", "\n", "\r", "\t", "\x1b", "\x7f", "\x85", "\x9f", "\u2028", "\u2029", "\ud800"])
def test_control_characters_and_lone_surrogates_are_refused(bad: str):
    with pytest.raises(ConfigurationError, match="control character") as caught:
        check_name("job", f"a{bad}b")
    assert repr(f"a{bad}b") in str(caught.value)
    assert str(caught.value).isprintable(), "the message itself can't move a terminal's cursor"


AROUND = [" ", "\t", "\r\n", "\u00a0", "\u3000", "\u200b", "\ufeff", "\u2028", " \u200e\n "]


@pytest.mark.parametrize("around", AROUND)
@pytest.mark.parametrize("quotes", ["", "''", '""', "\u201c\u201d", "\u201e\u201c", "\u00ab\u00bb", "\u2018\u2019"])
def test_what_stands_around_a_namespace_makes_no_other_one(around: str, quotes: str):
    """It comes from files, shells and documents; instances that read it elsewhere would not see each other."""
    for name in ("crew", "my crew", "l'équipe", "日次"):
        opening, closing = quotes[:1], quotes[1:]
        assert check_name("namespace", f"{around}{opening}{around}{name}{around}{closing}{around}") == name
        assert check_name("namespace", f"'{opening}{name}{closing}'") == name


@pytest.mark.parametrize("name", ["", " ", "''", "\ufeff", "' '", "a\nb"])
def test_a_namespace_needs_something_inside(name: str):
    with pytest.raises(ConfigurationError, match="namespace must be a str of 1 to 200"):
        check_name("namespace", name)


@given(st.text())
def test_a_plain_text_is_within_the_text(text: str):
    assert clean_text(text) in text
    assert clean_text(text) == clean_text(text).strip()


@given(st.text(min_size=1, max_size=9), st.data())
def test_one_slip_is_found_and_two_are_not(name: str, data: st.DataObject):
    n = data.draw(st.integers(0, len(name) - 1))
    letter = data.draw(st.characters())
    slips = [name[:n] + name[n + 1 :], name[:n] + letter + name[n:], name[:n] + letter + name[n + 1 :]]
    slips.append(name[:n] + name[n : n + 2][::-1] + name[n + 2 :])
    for slip in slips:
        assert closest_name(slip, [name]) == name
    assert closest_name(f"\0{name}\0", [name]) is None


def test_a_message_to_an_unknown_word_is_a_line_however_many_names_there_are():
    """The name that is meant, if there is only one; else some."""
    names = {f"report-{n}": n for n in range(100_000)}
    started = time.thread_time()
    assert suggest_name("Repotr-73", names) == "do you mean 'report-73'?"
    assert suggest_name("typo", names).startswith("there are report-0, report-1, ")
    assert suggest_name("report-x", names).endswith(" and 99988 more")
    assert suggest_name("x" * 1_000_000, names).endswith(" and 99988 more")
    assert time.thread_time() - started < 5
    assert len(suggest_name("typo", ["x" * 199 + chr(n) for n in range(1_000)])) < 400
    assert suggest_name(5, {}) == "there are none"
