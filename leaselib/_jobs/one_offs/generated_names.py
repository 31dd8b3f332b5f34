"""Build and recognize the names that `enqueue` generates: the handler's name, a colon and 32 hexadecimal digits.

| digits | content | purpose |
| --- | --- | --- |
| 8 | a serial number | A handler's jobs with the same due time sort in the order in which a process enqueued them. |
| 18 | random | The name is unique, and cannot be guessed. |
| 6 | a checksum | A user's own name, such as `receipt:` with an order's UUID, does not pass for a generated one. |

In release 1.1, all 32 digits were random, so those names have no checksum. Users must still be able to delete such jobs
as enqueued ones, for example to free a full store. There are therefore two tests:

- `split` is the loose test, for display. It requires the checksum only if the digits look like a UUID, because such a
  name is probably a user's own.
- `was_enqueued` is the strict test, for deletions. The name must pass `split`, and must also have the checksum unless
  release 1.1 or older stored the job.
"""

import re
import zlib

from leaselib._jobs.definitions.registry import VERSION_LENGTH
from leaselib._leases.records import JobState
from leaselib._util.validation import MAX_NAME_LENGTH

_SERIAL_DIGITS, _RANDOM_DIGITS, _CHECKSUM_DIGITS = 8, 18, 6
_MAX_PREFIX_LENGTH = MAX_NAME_LENGTH - len(":") - _SERIAL_DIGITS - _RANDOM_DIGITS - _CHECKSUM_DIGITS
_TOKEN = re.compile("[0-9a-f]{32}")
_UUID = re.compile(".{12}[1457].{3}[89ab].{15}")  # The versions in common use.


def build(handler: str, serial: int, random_token: str) -> str:
    """Return the name for a new job of a handler."""
    return _with_checksum(join(handler, _last_digits(serial, _SERIAL_DIGITS) + random_token[:_RANDOM_DIGITS]))


def join(handler: str, digits: str) -> str:
    """Return the name of the handler's job that ends with these digits."""
    return f"{handler[:_MAX_PREFIX_LENGTH]}:{digits}"


def split(name: str) -> tuple[str, str] | None:
    """Return the parts before and after the colon if any release may have generated this name, and otherwise None."""
    prefix, _, token = name.rpartition(":")
    if not prefix or not _TOKEN.fullmatch(token):
        return None
    is_users_uuid = _UUID.fullmatch(token) and not has_checksum(name)
    return None if is_users_uuid else (prefix, token)


def shorten(name: str) -> str:
    """Shorten a generated name for display, as Git shortens a hash. Return any other name unchanged."""
    if (parts := split(name)) is None:
        return name
    prefix, token = parts
    return f"{prefix}:{token[:_SERIAL_DIGITS]}"


def was_enqueued(state: JobState) -> bool:
    """Return whether `enqueue` has named a stored job. A job that release 1.1 stored normally needs no checksum."""
    parts, facts = split(state.job), state.facts
    if parts is None or facts.handler is None or facts.version is None:
        return False
    prefix, _ = parts
    predates_checksums = len(facts.version) > VERSION_LENGTH  # Releases up to 1.1 gave jobs a longer random version.
    return prefix == facts.handler[:_MAX_PREFIX_LENGTH] and (predates_checksums or has_checksum(state.job))


def has_checksum(name: str) -> bool:
    """Return whether a name is certainly from `enqueue`. A user's own names and those from 1.1 have no checksum."""
    return name == _with_checksum(name[:-_CHECKSUM_DIGITS])


def _with_checksum(text: str) -> str:
    return text + _last_digits(zlib.crc32(text.encode(errors="replace")), _CHECKSUM_DIGITS)


def _last_digits(number: int, count: int) -> str:
    return f"{number:0{count}x}"[-count:]
