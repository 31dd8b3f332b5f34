"""Derive an interval's first slot from a key, so that jobs with different keys are not all due together.

The result is an ordinary interval with a `start`. Neither the store nor another instance sees the key.
Never change the formula: that would move every spread job, and two releases would disagree about its slots.
"""

import hashlib
from uuid import UUID

from leaselib.errors import ConfigurationError

_MINUTE_MS = 60_000


def first_slot_ms(key: object, interval_ms: int, not_before_ms: int) -> int:
    """Return an interval's first slot. Only the key decides its offset, so another `start` does not shift the slots."""
    digest = hashlib.sha256(b"interval:" + _encode_key(key)).digest()
    offset_ms = int.from_bytes(digest[:8], "big") % interval_ms
    if interval_ms >= _MINUTE_MS:
        offset_ms -= offset_ms % 1_000  # Operators type slots, so keep them to whole seconds.
    return not_before_ms + (offset_ms - not_before_ms) % interval_ms


def _encode_key(key: object) -> bytes:
    """Encode a key as its text, so that an ID gives the same slots whether it comes from a URL or from a database.

    Do not call `str()` on a str or an int. For an enum that inherits from one, the result can depend on the version of
    Python, whereas this function encodes the enum's value.
    """
    if isinstance(key, str) and key:
        return key.encode(errors="backslashreplace")
    if isinstance(key, int) and not isinstance(key, bool):
        try:
            return b"%d" % key
        except ValueError:
            raise ConfigurationError("spread_by is a number of thousands of digits. Pass a shorter ID.") from None
    if isinstance(key, UUID):
        return str(key).encode()
    found = "an empty string" if isinstance(key, str) else f"a value of type {type(key).__name__}"
    raise ConfigurationError(
        f"spread_by must be a str, int or UUID that is the same in every process, got {found}. Pass the job's name, or "
        "an ID such as shop.id."
    )
