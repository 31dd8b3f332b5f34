"""Validation of a stored job's arguments."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from typing import Any

from leaselib._formats.argument_types import DICT_TYPES, as_text, restore_types, split_types
from leaselib.errors import ConfigurationError

MAX_ARGUMENT_BYTES = 64 * 1024
MAX_ARGUMENT_DEPTH = 50
_MAX_INTEGER_BITS = 4096  # About 1,200 digits, well below the 4,300 that Python parses by default.
_COMPACT_JSON = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, check_circular=False)


def check_arguments(kwargs: object) -> dict[str, Any]:
    """Return keyword arguments as the handler will receive them. Messages omit the values, which may be secret.

    Raises:
        ConfigurationError: An argument cannot be stored, or the arguments exceed a limit.
    """
    if not isinstance(kwargs, Mapping):
        raise ConfigurationError(f"kwargs must be a dict, got {type(kwargs).__name__}. Example: kwargs={{'user': 42}}")
    _check_size(len(kwargs))  # Each key takes at least one byte, so a huge mapping is refused before it is copied.
    arguments = dict(kwargs)
    _measure(arguments, "kwargs", depth=0, size=0)
    plain, types = split_types(arguments)
    text = _COMPACT_JSON.encode(plain)
    types_text = _COMPACT_JSON.encode(types) if types else ""
    _check_size(len((text + types_text).encode(errors="surrogatepass")))
    return dict(restore_types(json.loads(text), types))


def _measure(value: object, path: str, depth: int, size: int) -> int:
    """Validate a value, and return `size` plus a lower bound for its bytes. Stop as soon as a limit is exceeded."""
    size += 1 + (len(value) if isinstance(value, str) else 0)
    _check_size(size)
    if depth > MAX_ARGUMENT_DEPTH:
        raise ConfigurationError(
            f"kwargs must be nested at most {MAX_ARGUMENT_DEPTH} levels deep. Remove any circular references."
        )
    if isinstance(value, DICT_TYPES):
        for key, item in value.items():
            if not isinstance(key, str):
                raise ConfigurationError(f"{path:.200} has a key of type {type(key).__name__}. JSON keys must be str.")
            size = _measure(item, f"{path}[{key[:50]!r}]", depth + 1, size + len(key))
    elif isinstance(value, (list, tuple)):
        for index, item in enumerate(value):
            size = _measure(item, f"{path}[{index}]", depth + 1, size)
    else:
        size += _measure_scalar(value, path)
        _check_size(size)
    return size


def _measure_scalar(value: object, path: str) -> int:
    """Validate a value, and return a lower bound for the further bytes of an integer or of a type that JSON lacks."""
    fits_json, size = True, 0
    if isinstance(value, int):
        fits_json = value.bit_length() <= _MAX_INTEGER_BITS
        size = max(0, value.bit_length() // 4 - 1)
    elif isinstance(value, float):
        fits_json = math.isfinite(value)
    elif value is not None and not isinstance(value, str):
        try:
            size = len(as_text(value)[0])
        except TypeError:
            raise ConfigurationError(
                f"{path:.200} must be a JSON value, UUID, datetime, date, time, timedelta or Decimal, got "
                f"{value.__class__.__name__}. For a model instance, pass its ID. For an enum, pass its value. For a "
                "set or a QuerySet of IDs, pass a list."
            ) from None
        except ValueError as error:
            raise ConfigurationError(f"{path:.200} {error}. Pass it as a string.") from None
    if not fits_json:
        raise ConfigurationError(f"{path:.200} is a number that JSON cannot hold. Pass it as a string.")
    return size


def _check_size(size: int) -> None:
    if size > MAX_ARGUMENT_BYTES:
        raise ConfigurationError(
            f"kwargs are limited to {MAX_ARGUMENT_BYTES} bytes of JSON, got at least {size}. Store the data elsewhere "
            "and pass a reference to it."
        )
