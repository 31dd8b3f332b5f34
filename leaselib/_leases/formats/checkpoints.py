"""JSON encoding and size limits for checkpoints and results.

A value that has only JSON's types is stored as it is. Any other is stored as `[_TYPED_MARKER, types, plain]`, with the
two parts from `argument_types.split_types`. So is a plain value that looks like such a list.

A payload has a result of that form under the key `value`, and any other under `result`. What `result` holds is never
unpacked, because old data can have a plain list there that looks typed.
"""

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain
from typing import Any, NamedTuple

from leaselib._leases.formats.argument_types import CONTAINER_TYPES, DICT_TYPES, as_text, restore_types, split_types
from leaselib._leases.formats.decoding import DECODE_ERRORS
from leaselib._leases.formats.diagnostics import MAX_TRACEBACK_LENGTH, LogEntry, decode_log, newest_lines, shorten
from leaselib._leases.formats.progress import Progress
from leaselib._util.formatting import escape_surrogates
from leaselib._util.logs import LogLine
from leaselib.errors import ConfigurationError

MAX_CHECKPOINT_BYTES = 64 * 1024
MAX_RESULT_BYTES = 64 * 1024
MAX_CHECKPOINT_DEPTH = 500
"""Deeper nesting exceeds the recursion limit of some JSON parsers."""
MAX_CHECKPOINT_DIGITS = 4300
"""Python refuses to parse longer integers by default."""

_MAX_RESULT_ERROR_LENGTH = 300
_MAX_ERROR_CLASS_LENGTH = 300
_PAYLOAD_MARKER = "leaselib:payload"
"""The key that distinguishes a result payload from a checkpoint. Both are stored in `RunRecord.checkpoint`."""
_TYPED_MARKER = "leaselib:typed"
_TYPED_PREFIX = f'["{_TYPED_MARKER}",'
_UNREADABLE_RESULT = "Its types are malformed, or are from a later release."

_JSON_STRING = re.compile(r'"[^"\\]*+(?:\\.[^"\\]*+)*+"')
_BRACKET = re.compile(r"[\[\]{}]")
_DIGITS_TO_ZEROS = bytes.maketrans(b"123456789", b"000000000")


class _Kind(NamedTuple):
    """A kind of value that a handler stores, with the words for its error messages."""

    noun: str
    verb: str
    max_bytes: int


_CHECKPOINT = _Kind("checkpoint", "checkpoint", MAX_CHECKPOINT_BYTES)
_RESULT = _Kind("result", "return", MAX_RESULT_BYTES)

DISCARDED_PAYLOAD = f'{{"{_PAYLOAD_MARKER}":1,"discarded":true}}'
"""The smallest payload of a run whose exception matches its handler's `discard_on`."""


class RunPayload(NamedTuple):
    """The handler's data stored with a run. `progress` is a JSON value."""

    checkpoint: Any = None
    progress: Any = None
    result: Any = None
    traceback: str | None = None
    logs: tuple[LogEntry, ...] = ()
    result_error: str | None = None
    error_class: str | None = None
    discarded: bool = False


def encode_checkpoint(value: Any) -> str:
    """Return a checkpoint as JSON text.

    Raises:
        ConfigurationError: The value is not JSON-serializable or exceeds a limit.
    """
    return _encode(value, _CHECKPOINT)


def encode_stored_checkpoint(stored: Any) -> str:
    """Return the text of a checkpoint that was parsed without `decode_value`, or raise ConfigurationError."""
    return _dump(stored, _CHECKPOINT)


def decode_value(text: str) -> Any:
    """Decode a checkpoint or the output of `encode_result`, or raise one of `DECODE_ERRORS`."""
    return _with_types(json.loads(text))


def is_resumable(checkpoint: str | None) -> bool:
    """Return whether there is a checkpoint to continue from. A handler clears its checkpoint by saving None."""
    return checkpoint not in (None, "null")


def checkpoint_to_show(text: str) -> Any:
    """Decode a checkpoint. If its types are malformed, return it as it is stored, so that its job is still listed."""
    try:
        return decode_value(text)
    except DECODE_ERRORS:
        return json.loads(text)


def _with_types(stored: Any) -> Any:
    return restore_types(stored[2], stored[1]) if _looks_typed(stored) else stored


def _looks_typed(value: Any) -> bool:
    return isinstance(value, list | tuple) and len(value) == 3 and value[0] == _TYPED_MARKER


def has_non_string_key(value: object) -> bool:
    """Return whether a checkpoint has a dict key that JSON would turn into a string, such as 1 into "1".

    The value must have passed `encode_checkpoint`, because this search would not end on a circular reference.
    """
    pending = [value]
    while pending:
        item = pending.pop()
        if isinstance(item, DICT_TYPES) and not all(isinstance(key, str) for key in item):
            return True
        pending.extend(_children(item))
    return False


def encode_result_or_raise(value: Any) -> str:
    """Return a handler's return value as JSON text.

    Raises:
        ConfigurationError: The value is not JSON-serializable or exceeds a limit.
    """
    return _encode(value, _RESULT)


def encode_result_or_explain(value: Any) -> tuple[str | None, str | None]:
    """Return a handler's return value as JSON text and None, or else None and why it cannot be stored."""
    try:
        return encode_result_or_raise(value), None
    except ConfigurationError as error:
        return None, str(error)
    except BaseException as error:  # noqa: BLE001  A result never changes the outcome.
        return None, f"Reading the {type(value).__name__} raised {type(error).__name__}."


def encode_result(value: Any) -> str | None:
    """Return a handler's return value as JSON text, or None if it is None or cannot be stored."""
    if value is None:
        return None
    try:
        return encode_result_or_raise(value)
    except Exception:  # noqa: BLE001  Iterating over a dict or list subclass runs application code.
        return None


def check_checkpoint(text: str | None) -> str | None:
    """Validate and return a checkpoint that is already encoded.

    Raises:
        ConfigurationError: The text is not valid JSON or exceeds a limit.
    """
    if text is None:
        return None
    if not isinstance(text, str):
        raise ConfigurationError(f"A checkpoint must be JSON text, got {type(text).__name__}. Use json.dumps().")
    _check_size(len(text), _CHECKPOINT)
    try:
        json.loads(text)
        text.encode()  # Rejects lone surrogates.
    except (ValueError, RecursionError) as error:
        raise ConfigurationError(f"A checkpoint must be JSON text: {error}") from error
    _check_text_limits(text, _CHECKPOINT)
    return text


def encode_payload(
    *,
    progress: Sequence[object] | None,
    result: str | None,
    traceback: str | None = None,
    logs: Sequence[LogLine] = (),
    result_error: str | None = None,
    error_class: str | None = None,
    discarded: bool = False,
) -> str | None:
    """Return the payload to store with a finished run, or None if there is nothing to store.

    Args:
        progress: The handler's last `Progress`.
        result: The output of `encode_result`.
        traceback: The traceback of the handler's exception.
        logs: The handler's last log records.
        result_error: Why the handler's return value cannot be stored.
        error_class: The dotted path of the class of the exception that `traceback` or `result_error` describes.
        discarded: Whether the run has failed with an exception that matches its handler's `discard_on`. Such a run
            always has a traceback.
    """
    if (
        progress is None
        and result is None
        and traceback is None
        and not logs
        and result_error is None
        and not discarded
    ):
        return None
    members = [f'"{_PAYLOAD_MARKER}":1']
    if discarded:
        members.append('"discarded":true')
    if progress is not None:
        members.append(f'"progress":{json.dumps(progress)}')
    if result is not None:
        key = "value" if result.startswith(_TYPED_PREFIX) else "result"
        members.append(f'"{key}":{result}')
    if result_error is not None:
        members.append(f'"result_error":{json.dumps(shorten(result_error, _MAX_RESULT_ERROR_LENGTH))}')
    if traceback is not None:
        members.append(f'"traceback":{json.dumps(shorten(traceback, MAX_TRACEBACK_LENGTH))}')
    if error_class is not None and len(error_class) <= _MAX_ERROR_CLASS_LENGTH:
        members.append(f'"error_class":{json.dumps(error_class)}')
    if logs:
        members.append(f'"logs":{json.dumps(newest_lines(logs))}')
    return "{" + ",".join(members) + "}"


TRANSACTION_PAYLOAD = encode_payload(progress=None, result=None, result_error="ctx.finish() stores no result.")
"""The payload of a run that ends in the handler's transaction, which commits before the handler returns."""


def decode_payload(text: str) -> RunPayload:
    """Decode the text stored with a run that succeeded or failed.

    Depending on the release that ended the run, the text is a payload with the key `_PAYLOAD_MARKER`, a payload without
    that key, or the last checkpoint.
    """
    value = json.loads(text)
    if isinstance(value, dict) and (_PAYLOAD_MARKER in value or _is_unmarked_payload(value)):
        traceback, result_error, error_class = map(value.get, ("traceback", "result_error", "error_class"))
        result = value.get("result")
        if "value" in value:  # Release 2.2.0 wrote a `result_error` beside it, which does not apply.
            try:
                result, result_error = _with_types(value["value"]), None
            except DECODE_ERRORS:
                result_error = _UNREADABLE_RESULT
        return RunPayload(
            progress=value.get("progress"),
            result=result,
            traceback=traceback if isinstance(traceback, str) else None,
            logs=decode_log(value.get("logs")),
            result_error=result_error if isinstance(result_error, str) else None,
            error_class=error_class if isinstance(error_class, str) else None,
            discarded=value.get("discarded") is True,
        )
    return RunPayload(checkpoint=value)


def replace_result(text: str, result: str) -> str:
    """Return a payload with a string in place of its result. Leave any other text as it is."""
    fields = json.loads(text)
    if not isinstance(fields, dict) or _PAYLOAD_MARKER not in fields or fields.keys().isdisjoint(("result", "value")):
        return text
    return json.dumps(fields | {"result": None, "value": result})


def _is_unmarked_payload(value: dict[str, Any]) -> bool:
    """Recognize a payload by its shape. A checkpoint of the same shape, such as `{"result": 1}`, also matches."""
    if not value or not value.keys() <= {"progress", "result"} or None in value.values():
        return False
    if "progress" in value:
        try:
            Progress.from_json(value["progress"])
        except DECODE_ERRORS:
            return False
    return True


def _encode(value: Any, kind: _Kind) -> str:
    is_plain = _check_value_limits(value, kind)
    if is_plain and not _looks_typed(value):
        return _dump(value, kind)
    try:
        plain, types = split_types(_with_string_keys(value))
    except (TypeError, ValueError, RecursionError) as error:
        raise _not_json(error, kind) from error
    return _dump([_TYPED_MARKER, types, plain] if types or _looks_typed(plain) else plain, kind)


def _with_string_keys(value: Any) -> Any:
    """Copy a value with the keys that JSON would give it, so that the table of types has the same keys."""
    if isinstance(value, (list, tuple)):
        return [_with_string_keys(item) if isinstance(item, CONTAINER_TYPES) else item for item in value]
    if not isinstance(value, DICT_TYPES):
        return value
    return {
        key if isinstance(key, str) else next(iter(json.loads(json.dumps({key: 0})))): _with_string_keys(item)
        for key, item in value.items()
    }


def _not_json(error: Exception, kind: _Kind) -> ConfigurationError:
    return ConfigurationError(
        f"A {kind.noun} must be a JSON value, UUID, datetime, date, time, timedelta or Decimal: {error}. Convert it to "
        "a string."
    )


def _dump(value: Any, kind: _Kind) -> str:
    try:
        text = json.dumps(value, separators=(",", ":"), allow_nan=False, ensure_ascii=False)
    except (TypeError, ValueError, RecursionError) as error:
        raise _not_json(error, kind) from error
    text = escape_surrogates(text)
    _check_text_limits(text, kind)
    return text


def _check_value_limits(value: object, kind: _Kind) -> bool:
    """Reject a value that is certain to exceed a limit, without serializing it and in at most `max_bytes` steps.

    Return whether it has only JSON's types.
    """
    min_bytes, is_plain, max_bytes = 0, True, kind.max_bytes
    stack: list[Iterator[object]] = [iter([value])]
    while stack:
        for item in stack[-1]:
            if isinstance(item, str):
                min_bytes += len(item) + 2
            elif isinstance(item, int):
                min_bytes += item.bit_length() * 3 // 10 or 1  # Ten bits take at least three digits.
            elif isinstance(item, CONTAINER_TYPES):
                min_bytes += 1
                _check_depth(len(stack), kind)
                stack.append(iter(_children(item)))
                break  # Descend. The current iterator resumes afterwards.
            elif item is None or isinstance(item, float):
                min_bytes += 1
            else:
                is_plain = False
                min_bytes += 1 + len(_text_of(item, kind))
            if min_bytes > max_bytes:
                break
        else:
            stack.pop()
        _check_size(min_bytes, kind)
    return is_plain


def _text_of(item: object, kind: _Kind) -> str:
    try:
        return as_text(item)[0]
    except TypeError:
        raise _not_json(TypeError(f"it has a value of type {type(item).__name__}"), kind) from None
    except ValueError as error:
        raise _not_json(ValueError(f"it has a value that {error}"), kind) from None


def _children(item: object) -> Iterable[object]:
    if isinstance(item, DICT_TYPES):
        return chain.from_iterable(item.items())
    return item if isinstance(item, (list, tuple)) else ()


def _check_text_limits(text: str, kind: _Kind) -> None:
    _check_size(len(text.encode()), kind)
    if text.count("[") + text.count("{") <= MAX_CHECKPOINT_DEPTH and not _has_too_many_digits(text):
        return  # It is within the limits even if the contents of its strings count.
    structure = _JSON_STRING.sub("", text)
    depth_changes = (1 if bracket in "[{" else -1 for bracket in _BRACKET.findall(structure))
    _check_depth(max(accumulate(depth_changes), default=0), kind)
    if _has_too_many_digits(structure):
        raise ConfigurationError(
            f"A number in a {kind.noun} is limited to {MAX_CHECKPOINT_DIGITS} digits. Convert it to a string."
        )


def _has_too_many_digits(text: str) -> bool:
    return b"0" * (MAX_CHECKPOINT_DIGITS + 1) in text.encode().translate(_DIGITS_TO_ZEROS)


def _check_size(size: int, kind: _Kind) -> None:
    if size > kind.max_bytes:
        raise ConfigurationError(
            f"A {kind.noun} is limited to {kind.max_bytes} bytes of JSON, got at least {size}. "
            f"Store the data elsewhere and {kind.verb} a reference to it."
        )


def _check_depth(depth: int, kind: _Kind) -> None:
    if depth > MAX_CHECKPOINT_DEPTH:
        raise ConfigurationError(
            f"A {kind.noun} must be a JSON value nested at most {MAX_CHECKPOINT_DEPTH} levels deep. "
            "Flatten it and remove any circular references."
        )
