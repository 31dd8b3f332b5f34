"""A search finds an argument as people type it, and never reads the typed text as a number or a pattern."""

import json
import random

import pytest

from leaselib._jobs.one_offs import generated_names
from leaselib._monitoring.search_terms import ArgumentTerm, name_matches


@pytest.mark.parametrize("value", [42, "42", [7, 42]])
@pytest.mark.parametrize(
    "search", ["user=42", " User = 42 ", 'user="42"', "'user'='42'", "user=“42”", "\ufeffuser=\xa042\u202c\r\n"]
)
def test_search_can_be_typed_in_many_ways(search, value):
    assert ArgumentTerm.parse(search).matches({"language": "en", "user": value})


@pytest.mark.parametrize(
    ("typed", "value"),
    [
        ("Ann+Shop@example.com", "ann+shop@example.com"),
        ("Zoe\u0308", "Zoë"),
        ("YQ==", "YQ=="),
        ("007", "007"),
        ("", ""),
        ("None", None),
        ("null", None),
        ("true", True),
        ("1.5", 1.5),
        ('{"id": 1}', {"id": 1}),
    ],
)
def test_any_json_value_can_be_found(typed, value):
    assert ArgumentTerm.parse(f"key={typed}").matches({"key": value})


@pytest.mark.parametrize(
    ("typed", "value"),
    [
        ("42", 420),
        ("42", "142"),
        ("007", 7),
        ("7", "007"),
        ("1e3", 1000),
        ("1.10", "1.1"),
        ("1", True),
        ("4*", 42),
        ("4.", 42),
        ("4%", 42),
        ("", None),
        (str(2**53), 2**53 + 1),
    ],
)
def test_text_stays_text(typed, value):
    assert not ArgumentTerm.parse(f"key={typed}").matches({"key": value, "other": typed})


@pytest.mark.parametrize("search", ["", "42", "mail:42", "=42", " = "])
def test_search_without_the_name_of_an_argument_is_for_names_only(search):
    assert ArgumentTerm.parse(search) is None


def test_random_text_is_found_as_typed_and_as_its_page_shows_it(effort):
    rng = random.Random(1)
    for _ in range(1000 * effort):
        value = "".join(rng.choices("aZ09 ='\"“\\%*<&\n\x00ßİé\u0308\u200b😀", k=rng.randrange(8)))
        for typed in (value, json.dumps(value, ensure_ascii=False)):
            term = ArgumentTerm.parse(f"key={typed}")
            assert term.matches({"key": value}), typed
            assert not term.matches({"key": f"{value}x"}), typed


def test_short_number_does_not_match_generated_digits():
    name = generated_names.build("mail2", 0x42, "42" * 16)
    assert not name_matches(name, "42")
    assert name_matches("mail:42", "42")
    short = generated_names.shorten(name)
    for search in ("", "MAIL2", name, short, short.removeprefix("mail2:"), short[:7]):
        assert name_matches(name, search), search
