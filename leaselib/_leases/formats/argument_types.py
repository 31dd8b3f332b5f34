"""Store what JSON lacks in arguments, results and checkpoints as text, with the types in a separate table.

    {"user": UUID(...), "days": [1, date(2027, 1, 31)]}
    ->  {"user": "6f1c...", "days": [1, "2027-01-31"]}  and  {"user": "uuid", "days": {"1": "date"}}

The values carry no tags, so no plain value can be mistaken for a typed one. The texts and type names are a stored
format. A datetime's text is plain ISO 8601, so the name of its zone is in the table, as in "datetime Europe/Paris".
"""

import json
import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from leaselib._system.hosts.stack import loaded_module

DICT_TYPES = (dict, frozendict)
CONTAINER_TYPES = (*DICT_TYPES, list, tuple)
_JSON_SCALARS = (str, int, float, type(None))
_EXACT_SCALARS = frozenset({*_JSON_SCALARS, bool})
_DURATION = re.compile(r"(-?)P(\d+)DT(\d+)(?:\.(\d{6}))?S")


def split_types(value: Any) -> tuple[Any, Any]:
    """Return a value as JSON, and the types of its parts, which are None if it was JSON already."""
    if not isinstance(value, CONTAINER_TYPES):
        return (value, None) if isinstance(value, _JSON_SCALARS) else as_text(value)
    # Read a dict through `items()`, as `json` does. `dict()` would copy the inner lists of Django's `QueryDict`.
    plain: Any = dict(value.items()) if isinstance(value, DICT_TYPES) else list(value)
    is_dict = type(plain) is dict
    if _EXACT_SCALARS.issuperset(map(type, plain.values() if is_dict else plain)):
        return plain, None
    types = {}
    for key, item in plain.items() if is_dict else enumerate(plain):
        if type(item) not in _EXACT_SCALARS:
            plain[key], item_types = as_text(item) if type(item) in _TYPE_NAMES else split_types(item)
            if item_types:
                types[key if isinstance(key, str) else str(key)] = item_types
    return plain, types or None


def restore_types(plain: Any, types: Any) -> Any:
    """Reverse `split_types`, changing `plain` in place. Raise one of `DECODE_ERRORS` if the two do not fit."""
    if types is None:
        return plain
    if isinstance(types, str):
        return _from_text(plain, types)
    keys = map(int, types) if isinstance(plain, list) else types
    for key, item_types in zip(keys, types.values(), strict=True):
        restore = _from_text if isinstance(item_types, str) else restore_types
        plain[key] = restore(plain[key], item_types)
    return plain


def as_json(value: Any) -> Any:
    """Return a value as screens and `--json` show it: with text in place of the types that JSON lacks."""
    return split_types(value)[0]


def format_json(value: Any) -> str:
    """Return the JSON text of `as_json` for people to read."""
    return json.dumps(value, ensure_ascii=False, default=as_json)


def as_text(value: Any) -> tuple[str, str | None]:
    """Return the text and type name of a value that JSON lacks. Django's lazy text is a plain string, without a name.

    Raises:
        TypeError: No value of this type can be stored.
        ValueError: This value would not come back as it is. The message continues a sentence about it.
    """
    name = _TYPE_NAMES.get(type(value))
    if name is None:
        if _is_lazy_text(value):
            return str(value), None  # It is translated now, while the caller's language is active.
        name = _name_of_base_type(value)
    codec = _CODECS[name]
    text = codec.to_text(value)
    if name == "datetime" and isinstance(value.tzinfo, ZoneInfo) and value.tzinfo.key:
        name = f"{name} {value.tzinfo.key}"
    if type(value) is not codec.kind and _differs(codec.parse(text), value):  # pandas adds nanoseconds.
        raise ValueError(f"holds more than a {codec.kind.__name__} can")
    return text, name


def _name_of_base_type(value: object) -> str:
    for name, codec in _CODECS.items():
        if isinstance(value, codec.kind):
            return name
    raise TypeError(type(value).__name__)


def _differs(parsed: Any, value: Any) -> bool:
    """Return whether a value has lost anything in its text."""
    if isinstance(value, datetime):
        # In an hour that daylight saving time skips or repeats, datetimes with different zone objects are never equal.
        parsed = parsed.replace(tzinfo=value.tzinfo, fold=value.fold)
    return bool(parsed != value)


def _from_text(text: object, type_name: str) -> Any:
    if not isinstance(text, str):
        raise TypeError("a typed argument must be stored as text")
    if codec := _CODECS.get(type_name):
        return codec.parse(text)
    name, _, zone_name = type_name.partition(" ")
    value = _CODECS[name].parse(text)
    return _in_zone(value, zone_name) if zone_name else value


def _is_lazy_text(value: object) -> bool:
    django = loaded_module("django.utils.functional")
    # A lazy value has the methods of its result's class.
    return django is not None and isinstance(value, django.Promise) and hasattr(value, "casefold")


def _in_zone(value: datetime, zone_name: str) -> datetime:
    """Replace a datetime's offset with a zone, unless this machine lacks the zone, or has other rules for it."""
    try:
        zone = ZoneInfo(zone_name)
    except LookupError, OSError, ValueError:
        return value
    for fold in (0, 1):  # The offset tells the two passes of a repeated hour apart.
        local = value.replace(tzinfo=zone, fold=fold)
        if local.utcoffset() == value.utcoffset():
            return local
    return value


def _time_text(value: time) -> str:
    if value.tzinfo is not None and value.utcoffset() is None:
        raise ValueError("is a time whose zone needs a date")
    return time.isoformat(value)


def _timedelta_text(value: timedelta) -> str:
    """Return an ISO 8601 duration, such as P1DT600S."""
    sign = "-" if value.days < 0 else ""
    length = abs(value)
    fraction = f".{length.microseconds:06}" if length.microseconds else ""
    return f"{sign}P{length.days}DT{length.seconds}{fraction}S"


def _parse_timedelta(text: str) -> timedelta:
    match = _DURATION.fullmatch(text)
    if match is None:
        raise ValueError("an argument is not a valid timedelta")
    sign, days, seconds, microseconds = match.groups()
    length = timedelta(int(days), int(seconds), int(microseconds or 0))
    return -length if sign else length


def _decimal_text(value: Decimal) -> str:
    if not value.is_finite():
        raise ValueError("is not a finite number")
    return Decimal.__str__(value)


def _parse_decimal(text: str) -> Decimal:
    try:
        value = Decimal(text)
    except ArithmeticError:
        raise ValueError("an argument is not a valid decimal") from None
    if not value.is_finite():
        raise ValueError("an argument is not a finite decimal")
    return value


class _Codec(NamedTuple):
    kind: type
    to_text: Callable[[Any], str]
    parse: Callable[[str], Any]


_CODECS = {
    "uuid": _Codec(UUID, UUID.__str__, UUID),
    "datetime": _Codec(datetime, datetime.isoformat, datetime.fromisoformat),  # A subclass of date, so it comes first.
    "date": _Codec(date, date.isoformat, date.fromisoformat),
    "time": _Codec(time, _time_text, time.fromisoformat),
    "timedelta": _Codec(timedelta, _timedelta_text, _parse_timedelta),
    "decimal": _Codec(Decimal, _decimal_text, _parse_decimal),
}
_TYPE_NAMES = {codec.kind: name for name, codec in _CODECS.items()}
