"""Validation of names, and suggestions for misspelled ones."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaselib import At, Cron, Every, Scheduler
from leaselib._util.validation import MAX_NAME_LENGTH, check_choice, check_name, clean_text, closest_name, suggest_name
from leaselib.errors import ConfigurationError
from leaselib.testing import FakeContext


@pytest.mark.parametrize(
    "name",
    ["a", "report", "Bericht für Zürich", "日次レポート", "a b", "a:b/c{d}*", "🚀", "é", "x" * 200, " ", "\u200b"],
)
def test_unicode_name_is_kept_unchanged(name: str):
    assert check_name("job", name) == name


@pytest.mark.parametrize("name", [None, 3, b"job", ["job"], object(), "", "x" * (MAX_NAME_LENGTH + 1), "x" * 100_000])
def test_wrong_type_or_length_is_rejected_with_a_short_message(name: object):
    with pytest.raises(ConfigurationError, match=r"job must be a str of 1 to 200 characters .*got ") as caught:
        check_name("job", name)
    assert f"{name!r:.100}" in str(caught.value)
    assert len(str(caught.value)) < 200


@pytest.mark.parametrize("bad", ["\0", "\n", "\r", "\t", "\x1b", "\x7f", "\x85", "\x9f", "\u2028", "\u2029", "\ud800"])
def test_control_characters_and_lone_surrogates_are_rejected(bad: str):
    with pytest.raises(ConfigurationError, match="control character") as caught:
        check_name("job", f"a{bad}b")
    assert repr(f"a{bad}b") in str(caught.value)
    assert str(caught.value).isprintable(), "the message itself can't move a terminal's cursor"


AROUND = [" ", "\t", "\r\n", "\u00a0", "\u3000", "\u200b", "\ufeff", "\u2028", " \u200e\n "]


@pytest.mark.parametrize("around", AROUND)
@pytest.mark.parametrize("quotes", ["", "''", '""', "\u201c\u201d", "\u201e\u201c", "\u00ab\u00bb", "\u2018\u2019"])
def test_whitespace_and_quotes_around_namespace_are_ignored(around: str, quotes: str):
    for name in ("crew", "my crew", "l'équipe", "日次"):
        opening, closing = quotes[:1], quotes[1:]
        assert check_name("namespace", f"{around}{opening}{around}{name}{around}{closing}{around}") == name
        assert check_name("namespace", f"'{opening}{name}{closing}'") == name


@pytest.mark.parametrize("name", ["", " ", "''", "\ufeff", "' '", "a\nb"])
def test_blank_namespace_is_rejected(name: str):
    with pytest.raises(ConfigurationError, match="namespace must be a str of 1 to 200"):
        check_name("namespace", name)


@given(st.text())
def test_clean_text_returns_a_stripped_substring(text: str):
    assert clean_text(text) in text
    assert clean_text(text) == clean_text(text).strip()


@pytest.mark.slow
@given(st.text(min_size=1, max_size=9), st.data())
def test_closest_name_allows_one_typo_but_not_two(name: str, data: st.DataObject):
    n = data.draw(st.integers(0, len(name) - 1))
    letter = data.draw(st.characters())
    typos = [name[:n] + name[n + 1 :], name[:n] + letter + name[n:], name[:n] + letter + name[n + 1 :]]
    typos.append(name[:n] + name[n : n + 2][::-1] + name[n + 2 :])
    for typo in typos:
        assert closest_name(typo, [name]) == name
    assert closest_name(f"\0{name}\0", [name]) is None


def test_suggestion_is_short_for_any_number_of_names():
    names = {f"report-{n}": n for n in range(100_000)}
    assert suggest_name("Repotr-73", names) == "Did you mean 'report-73'?"
    assert suggest_name("typo", names).startswith("Choose from: report-0, report-1, ")
    assert suggest_name("report-x", names).endswith(" and 99988 more.")
    assert suggest_name("x" * 1_000_000, names).endswith(" and 99988 more.")
    assert len(suggest_name("typo", ["x" * 199 + chr(n) for n in range(1_000)])) < 400
    assert suggest_name(5, {}) == "There are none."


def test_namespace_of_another_type_is_rejected():
    with pytest.raises(ConfigurationError, match=r"namespace must be a str .* got 3"):
        check_name("namespace", 3)


def test_choice_ignores_case_and_quotes():
    assert check_choice("overlap", ' "Allow" ', ("skip", "allow")) == "allow"


ENTRY_POINTS_OF_NUMBERS = {
    "interval": Every,
    "minutes": lambda number: Every(minutes=number),
    "spread_by": lambda number: Every(60, spread_by=number),
    "expression": Cron,
    "field": lambda number: Cron(hour=[number]),
    "zone": lambda number: Cron(hour=1, tz=number),
    "time": At,
    "duration": lambda number: Scheduler("memory://", lease=number),
    "count": lambda number: Scheduler("memory://", max_workers=number),
    "choice": lambda number: Scheduler("memory://", overlap=number),
    "name": lambda number: Scheduler("memory://", runner=number),
    "progress": lambda number: FakeContext().progress(number),
}


@pytest.mark.parametrize("entry_point", ENTRY_POINTS_OF_NUMBERS)
def test_integer_that_python_cannot_format_is_refused_clearly(entry_point):
    with pytest.raises(ConfigurationError, match=r"a very large number|thousands of digits"):
        ENTRY_POINTS_OF_NUMBERS[entry_point](10**5000)
