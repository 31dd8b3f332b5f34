"""Check values that were read from a store, which any program may have written."""

import math
from collections.abc import Callable, Iterable, Iterator

DECODE_ERRORS = (ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError)
"""The exceptions that decoding a malformed stored value can raise."""


def skip_invalid[Row, T](decode: Callable[[Row], T], rows: Iterable[Row]) -> Iterator[T]:
    """Decode each row and omit the malformed ones, so that one bad row does not hide the others."""
    for row in rows:
        try:
            value = decode(row)
        except DECODE_ERRORS:
            continue
        yield value


def required[T](value: object, expected: type[T]) -> T:
    if not isinstance(value, expected):
        raise TypeError(f"expected {expected.__name__}, got {type(value).__name__}")
    return value


def optional[T](value: object, expected: type[T]) -> T | None:
    return None if value is None else required(value, expected)


def finite(value: float) -> float:
    if not math.isfinite(value):
        raise ValueError(f"expected a finite number, got {value}")
    return value
