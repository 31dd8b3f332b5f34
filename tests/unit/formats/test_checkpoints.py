"""Encoding and limits of checkpoints and results."""

import itertools
import json
import sys
import tracemalloc
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaselib._leases.formats.checkpoints import (
    MAX_CHECKPOINT_BYTES,
    MAX_RESULT_BYTES,
    check_checkpoint,
    encode_checkpoint,
    encode_result,
)
from leaselib.errors import ConfigurationError

ANY_TEXT = st.text(st.characters(codec=None))  # Includes lone surrogates.
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | ANY_TEXT,
    lambda inner: st.lists(inner) | st.dictionaries(ANY_TEXT, inner),
)


@pytest.fixture
def no_limit_on_digits() -> Iterator[None]:
    limit = sys.get_int_max_str_digits()
    sys.set_int_max_str_digits(0)
    yield
    sys.set_int_max_str_digits(limit)


@pytest.mark.slow
@given(VALUES)
def test_json_values_round_trip(value: object) -> None:
    text = encode_checkpoint(value)
    assert json.loads(text) == json.loads(json.dumps(value))
    assert check_checkpoint(text) == text


@pytest.mark.parametrize("letter", ["a", "é", "日", "😀"])
def test_size_is_measured_in_utf8_bytes(letter: str) -> None:
    count = (MAX_CHECKPOINT_BYTES - 2) // len(letter.encode())
    assert len(encode_checkpoint(letter * count).encode()) <= MAX_CHECKPOINT_BYTES
    with pytest.raises(ConfigurationError, match=f"limited to {MAX_CHECKPOINT_BYTES} bytes of JSON, got at least 65"):
        encode_checkpoint(letter * (count + 1))


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ({1, 2}, "type set. Convert it to a string"),
        (b"x", "type bytes. Convert it to a string"),
        (float("nan"), "must be a JSON value"),
        ([float("-inf")], "must be a JSON value"),
        ({(1, 2): 3}, "must be a JSON value"),
    ],
)
def test_non_json_value_is_rejected(value: object, message: str) -> None:
    with pytest.raises(ConfigurationError, match=message):
        encode_checkpoint(value)


@pytest.mark.usefixtures("no_limit_on_digits")
def test_overlong_integer_is_rejected() -> None:
    """An instance with Python's default digit limit could not read it after a takeover."""
    assert encode_checkpoint([10**4299, "1" * 5000])
    for encode in (lambda: encode_checkpoint([-(10**4300)]), lambda: check_checkpoint("1" + "0" * 4300)):
        with pytest.raises(ConfigurationError, match="limited to 4300 digits"):
            encode()


@pytest.mark.parametrize("text", ["", "{", "'a'", "\ufeff1", "1\0", '"\ud800"', '"\n"', b"1", {"a": 1}, 5])
def test_invalid_json_text_is_rejected(text: object) -> None:
    with pytest.raises(ConfigurationError, match="A checkpoint must be JSON text"):
        check_checkpoint(text)


class EndlessList(list):
    def __iter__(self):
        return itertools.repeat(0)


def circular_list():
    value = []
    value.append(value)
    return value


OVERSIZED_VALUES = {
    "string": lambda: "x" * 5_000_000,
    "key": lambda: {"x" * 5_000_000: 1},
    "integer": lambda: 1 << 1_000_000,
    "list": lambda: [None] * 1_000_000,
    "shared strings": lambda: {"rows": ("x" * 1_000,) * 10_000},
    "shared lists": lambda: [[[[]] * 200] * 200] * 200,
    "endless": EndlessList,
    "circular": circular_list,
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", OVERSIZED_VALUES)
def test_oversized_value_is_rejected_without_being_serialized(kind):
    value = OVERSIZED_VALUES[kind]()
    tracemalloc.start()
    try:
        assert encode_result(value) is None
        with pytest.raises(ConfigurationError, match=r"bytes of JSON|levels deep"):
            encode_checkpoint(value)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 1_000_000


def test_oversized_text_is_rejected_before_parsing():
    with pytest.raises(ConfigurationError, match="bytes of JSON"):
        check_checkpoint("not JSON" * 10_000)


@pytest.mark.slow
@given(VALUES)
def test_result_size_limit_is_exact(value):
    padding = "x" * (MAX_RESULT_BYTES - len(encode_checkpoint([value, ""]).encode()))
    assert encode_result([value, padding]) is not None
    assert encode_result([value, padding + "x"]) is None


def test_result_is_measured_like_a_checkpoint():
    assert encode_result("я" * 32_000) is not None
    assert encode_result("я" * 32_800) is None
    assert encode_result(object()) is None
    assert encode_result(json.loads("[" * 500 + "]" * 500)) is not None
    assert encode_result(json.loads("[" * 501 + "]" * 501)) is None


@pytest.mark.parametrize("error", [RuntimeError, MemoryError, KeyError, RecursionError])
def test_result_that_raises_during_encoding_is_dropped(error):
    class Broken(dict):
        def items(self):
            raise error

    assert encode_result([Broken(key=1)]) is None
