"""Checkpoints: what a handler may remember, how it is counted, and that every instance can read what was stored."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from datetime import date
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaselib._model.checkpoints import MAX_CHECKPOINT_BYTES, check_checkpoint, encode_checkpoint
from leaselib.errors import ConfigurationError

ANY_TEXT = st.text(st.characters(codec=None))  # lone surrogates too
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | ANY_TEXT,
    lambda inner: st.lists(inner) | st.dictionaries(ANY_TEXT, inner),
)


@pytest.fixture
def no_limit_on_digits() -> Iterator[None]:
    """As some programs set it."""
    limit = sys.get_int_max_str_digits()
    sys.set_int_max_str_digits(0)
    yield
    sys.set_int_max_str_digits(limit)


@given(VALUES)
def test_any_json_value_is_taken_and_comes_back(value: object) -> None:
    """As `json` alone would bring it back, whose text is plain ASCII; and every store takes it."""
    text = encode_checkpoint(value)
    assert json.loads(text) == json.loads(json.dumps(value))
    assert check_checkpoint(text) == text


@pytest.mark.parametrize("letter", ["a", "é", "日", "😀"])
def test_a_text_is_counted_in_utf_8(letter: str) -> None:
    """Not as escapes, which take six bytes for each letter that isn't ASCII, or twelve."""
    count = (MAX_CHECKPOINT_BYTES - 2) // len(letter.encode())
    assert len(encode_checkpoint(letter * count).encode()) <= MAX_CHECKPOINT_BYTES
    with pytest.raises(ConfigurationError, match=f"may have {MAX_CHECKPOINT_BYTES} bytes of JSON; this one has 65"):
        encode_checkpoint(letter * (count + 1))


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ({1, 2}, "set is not JSON serializable. Write others as text"),
        (date(2026, 1, 1), "date is not JSON serializable. Write others as text"),
        (Decimal(1), "Decimal is not JSON serializable. Write others as text"),
        (b"x", "bytes is not JSON serializable. Write others as text"),
        (float("nan"), "must be a JSON value"),
        ([float("-inf")], "must be a JSON value"),
        ({(1, 2): 3}, "must be a JSON value"),
    ],
)
def test_what_is_no_json_value_is_refused(value: object, words: str) -> None:
    with pytest.raises(ConfigurationError, match=words):
        encode_checkpoint(value)


@pytest.mark.usefixtures("no_limit_on_digits")
def test_a_number_that_others_could_not_read_is_refused() -> None:
    """An instance with Python's usual limit would take the run over, and fail at it each time."""
    assert encode_checkpoint([10**4299, "1" * 5000])
    for refuse in (lambda: encode_checkpoint([-(10**4300)]), lambda: check_checkpoint("1" + "0" * 4300)):
        with pytest.raises(ConfigurationError, match="may have 4300 digits; write it as text"):
            refuse()


@pytest.mark.parametrize("text", ["", "{", "'a'", "\ufeff1", "1\0", '"\ud800"', '"\n"', b"1", {"a": 1}, 5])
def test_what_is_no_json_text_is_refused(text: object) -> None:
    """Also what only a reader of bytes takes for JSON in UTF-16, or with a byte-order mark."""
    with pytest.raises(ConfigurationError, match="a checkpoint must be JSON text"):
        check_checkpoint(text)  # type: ignore[arg-type]
