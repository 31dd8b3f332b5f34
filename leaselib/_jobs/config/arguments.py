"""Validation of a stored job's arguments."""

import json
import math
from collections.abc import Mapping
from typing import Any

from leaselib._leases.formats.argument_types import CONTAINER_TYPES, DICT_TYPES, as_text, restore_types, split_types
from leaselib.errors import ConfigurationError

MAX_ARGUMENT_BYTES = 64 * 1024
MAX_ARGUMENT_DEPTH = 50
_MAX_INTEGER_BITS = 4096  # About 1,200 digits, well below the 4,300 that Python parses by default.
_COMPACT_JSON = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, check_circular=False)

type _Path = tuple[str | int, ...]
"""The keys and indexes that lead from `kwargs` to a value."""


def check_arguments(kwargs: object) -> dict[str, Any]:
    """Return keyword arguments as the handler will receive them. Messages omit the values, which may be secret.

    Raises:
        ConfigurationError: An argument cannot be stored, or the arguments exceed a limit.
    """
    if not isinstance(kwargs, Mapping):
        raise ConfigurationError(f"kwargs must be a dict, got {type(kwargs).__name__}. Example: kwargs={{'user': 42}}")
    _check_size(len(kwargs))  # Each key takes at least one byte, so a huge mapping is refused before it is copied.
    arguments = dict(kwargs)
    _measure(arguments, path=(), size=1)
    plain, types = split_types(arguments)
    text = _COMPACT_JSON.encode(plain)
    types_text = _COMPACT_JSON.encode(types) if types else ""
    _check_size(len((text + types_text).encode(errors="surrogatepass")))
    return dict(restore_types(json.loads(text), types))


def _measure(container: Any, path: _Path, size: int) -> int:
    """Validate the items of a dict or list, and return `size` plus a lower bound for their bytes.

    Stop as soon as a limit is exceeded. There can be 30,000 items, so the most common types cost no call.
    """
    if len(path) >= MAX_ARGUMENT_DEPTH and container:
        raise ConfigurationError(
            f"kwargs must be nested at most {MAX_ARGUMENT_DEPTH} levels deep. Remove any circular references."
        )
    is_dict = isinstance(container, DICT_TYPES)
    for key, item in container.items() if is_dict else enumerate(container):
        if is_dict:
            if not isinstance(key, str):
                raise ConfigurationError(
                    f"{_describe(path)} has a key of type {type(key).__name__}. JSON keys must be str."
                )
            size += len(key)
        if isinstance(item, int) and (bits := item.bit_length()) <= _MAX_INTEGER_BITS:
            size += bits // 4 or 1
        elif isinstance(item, str):
            size += 1 + len(item)
        elif isinstance(item, CONTAINER_TYPES):
            size = _measure(item, (*path, key), size + 1)
        else:
            size += 1 + _measure_scalar(item, (*path, key))
        if size > MAX_ARGUMENT_BYTES:
            raise _too_large(size)
    return size


def _measure_scalar(value: object, path: _Path) -> int:
    """Validate a value that `_measure` has not accepted. Return the length of its text, if JSON lacks its type."""
    if value is None or (isinstance(value, float) and math.isfinite(value)):
        return 0
    if isinstance(value, (int, float)):
        raise ConfigurationError(f"{_describe(path)} is a number that JSON cannot hold. Pass it as a string.")
    try:
        return len(as_text(value)[0])
    except TypeError:
        raise ConfigurationError(
            f"{_describe(path)} must be a JSON value, UUID, datetime, date, time, timedelta or Decimal, got "
            f"{value.__class__.__name__}. For a model instance, pass its ID. For an enum, pass its value. For a "
            "set or a QuerySet of IDs, pass a list."
        ) from None
    except ValueError as error:
        raise ConfigurationError(f"{_describe(path)} {error}. Pass it as a string.") from None


def _describe(path: _Path) -> str:
    """Return an expression such as `kwargs['users'][3]`."""
    keys = (key[:50] if isinstance(key, str) else key for key in path)
    return ("kwargs" + "".join(f"[{key!r}]" for key in keys))[:200]


def _check_size(size: int) -> None:
    if size > MAX_ARGUMENT_BYTES:
        raise _too_large(size)


def _too_large(size: int) -> ConfigurationError:
    return ConfigurationError(
        f"kwargs are limited to {MAX_ARGUMENT_BYTES} bytes of JSON, got at least {size}. Store the data elsewhere "
        "and pass a reference to it."
    )
