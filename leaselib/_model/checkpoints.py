"""Checkpoints: which JSON text every store takes, and every instance reads. Owns nothing; any thread may call it."""

from __future__ import annotations

import json
import re
from itertools import accumulate
from typing import Any

from leaselib.errors import ConfigurationError

MAX_CHECKPOINT_BYTES = 64 * 1024
MAX_RESULT_BYTES = 16 * 1024
MAX_CHECKPOINT_DEPTH = 500
"""Not every reader of JSON takes lists and objects that are nested deeper."""
MAX_CHECKPOINT_DIGITS = 4300
"""Python reads no longer whole number, unless that instance was told to."""
_STRINGS = re.compile(r'"(?:[^"\\]|\\.)*"')
_STEPS = {"[": 1, "{": 1, "]": -1, "}": -1}


def encode_checkpoint(value: Any) -> str:
    """The JSON text of a handler's checkpoint; only lone surrogates, which UTF-8 doesn't have, are escaped.

    Raises:
        ConfigurationError: it is no JSON value, too large, or nested too deep.
    """
    try:
        text = json.dumps(value, separators=(",", ":"), allow_nan=False, ensure_ascii=False)
    except (TypeError, ValueError, RecursionError) as error:
        raise ConfigurationError(f"a checkpoint must be a JSON value: {error}. Write others as text") from error
    text = text.encode(errors="backslashreplace").decode()
    _check_size(text)
    return text


def encode_result(value: Any) -> str | None:
    """The JSON text of what a handler returned, if it is small and of JSON. Others return something by the way."""
    try:
        text = None if value is None else encode_checkpoint(value)
    except ConfigurationError:
        return None
    return text if text is not None and len(text.encode()) <= MAX_RESULT_BYTES else None


def check_checkpoint(text: str | None) -> str | None:
    """The text itself, if it is JSON that every store takes, or None.

    Raises:
        ConfigurationError: it is no JSON, too large, or nested too deep.
    """
    if text is not None:
        try:
            json.loads(text)
            str.encode(text)
        except (TypeError, ValueError, RecursionError) as error:  # UnicodeEncodeError is a ValueError
            raise ConfigurationError(f"a checkpoint must be JSON text: {error}") from error
        _check_size(text)
    return text


def _check_size(text: str) -> None:
    """Raises ConfigurationError if this JSON text is too large, nested too deep, or has too long a number."""
    if (size := len(text.encode())) > MAX_CHECKPOINT_BYTES:
        raise ConfigurationError(
            f"a checkpoint may have {MAX_CHECKPOINT_BYTES} bytes of JSON; this one has {size}. Keep the data elsewhere and "
            f"checkpoint where it is"
        )
    bare = _STRINGS.sub("", text)
    levels = max(accumulate(map(_STEPS.__getitem__, re.findall(r"[\[{\]}]", bare))), default=0)
    if levels > MAX_CHECKPOINT_DEPTH:
        raise ConfigurationError(
            f"a checkpoint's lists and objects may be nested {MAX_CHECKPOINT_DEPTH} levels deep; these are {levels}. "
            f"Write them flatter, or as a text"
        )
    if re.search(f"[0-9]{{{MAX_CHECKPOINT_DIGITS + 1}}}", bare):
        raise ConfigurationError(f"a number in a checkpoint may have {MAX_CHECKPOINT_DIGITS} digits; write it as text")
