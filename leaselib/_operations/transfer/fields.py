"""Read the fields of a JSON object, with errors that name the field. Messages omit values that may be secret."""

import re
from collections.abc import Callable, Collection
from datetime import datetime
from typing import Any

from leaselib._util.validation import check_name, duration_ms, suggest_name
from leaselib.errors import ConfigurationError
from leaselib.schedules._instants import INSTANT_PATTERN, read_instant

MAX_COUNT = 2**53 - 1
_EXPORTED_TIME = re.compile(INSTANT_PATTERN)
_TYPE_NAMES: dict[type, str] = {
    dict: "an object",
    list: "an array",
    str: "a string",
    bool: "true or false",
    int: "an integer",
    float: "a number",
    type(None): "null",
}


class Fields:
    """A JSON object with known keys. A null value counts as absent. All methods raise ConfigurationError."""

    def __init__(self, value: object, keys: Collection[str], path: str = "") -> None:
        if not isinstance(value, dict):
            raise ConfigurationError(f"{path or 'A line'} must be a JSON object, got {_TYPE_NAMES[type(value)]}.")
        self._values: dict[str, Any] = {key: item for key, item in value.items() if item is not None}
        self._prefix = f"{path}." if path else ""
        for key in value:
            if key not in keys:
                raise ConfigurationError(f"Unknown field {self._prefix + key!r:.100}. {suggest_name(key, keys)}")

    def __contains__(self, key: str) -> bool:
        return key in self._values

    def required[T](self, key: str, expected: type[T]) -> T:
        """Return a value of exactly this type."""
        value = self._get(key)
        if type(value) is not expected:
            raise ConfigurationError(
                f"{self._prefix}{key} must be {_TYPE_NAMES[expected]}, got {_TYPE_NAMES[type(value)]}."
            )
        return value

    def optional[T](self, key: str, expected: type[T], default: T) -> T:
        """Return a value of exactly this type, or the default."""
        return self.required(key, expected) if key in self else default

    def any_value(self, key: str) -> Any:
        """Return a value of any type, or None."""
        return self._values.get(key)

    def name(self, key: str) -> str:
        """Return the name of a job, handler or actor."""
        return check_name(self._prefix + key, self.required(key, str))

    def text(self, key: str) -> str:
        """Return free text that every store accepts, or an empty string."""
        return self.optional(key, str, "").replace("\0", "").encode(errors="replace").decode()

    def choice(self, key: str, allowed: Collection[str]) -> Any:
        """Return one of several strings."""
        value = self.required(key, str)
        if value not in allowed:
            raise ConfigurationError(f"{self._prefix}{key} must be one of {', '.join(allowed)}, got {value!r:.100}.")
        return value

    def count(self, key: str, maximum: int = MAX_COUNT) -> int:
        """Return a positive integer."""
        value = self.required(key, int)
        if not 1 <= value <= maximum:
            raise ConfigurationError(f"{self._prefix}{key} must be from 1 to {maximum}.")
        return value

    def duration_ms(self, key: str) -> int:
        """Return a duration, given in seconds."""
        return duration_ms(self._prefix + key, self._get(key), min_ms=0)

    def time_ms(self, key: str) -> int:
        """Return a time, given as text with a UTC offset."""
        text = self.required(key, str)
        try:
            # The general parser is much slower for the form that exports use.
            instant = datetime.fromisoformat(text) if _EXPORTED_TIME.fullmatch(text) else text
            return read_instant(key, instant, None).ms
        except ValueError:
            raise ConfigurationError(
                f"{self._prefix}{key} must be a time with an offset, such as 2026-01-31T09:00:00Z, got {text!r:.100}."
            ) from None

    def optional_time_ms(self, key: str) -> int | None:
        """Return a time, or None."""
        return self.time_ms(key) if key in self else None

    def nested(self, key: str, keys: Collection[str]) -> Fields:
        """Return an object."""
        return Fields(self._get(key), keys, self._prefix + key)

    def each[T](
        self, key: str, keys: Collection[str], decode: Callable[[Fields], T], limit: int = MAX_COUNT
    ) -> tuple[T, ...]:
        """Decode the objects of an optional array."""
        values: list[object] = self.optional(key, list, [])
        if len(values) > limit:
            raise ConfigurationError(f"{key} has {len(values):,} entries, but a job can have {limit}. Remove some.")
        return tuple(decode(Fields(value, keys, f"{self._prefix}{key}[{index}]")) for index, value in enumerate(values))

    def _get(self, key: str) -> Any:
        if key not in self:
            raise ConfigurationError(f"The field {self._prefix + key!r} is missing.")
        return self._values[key]
