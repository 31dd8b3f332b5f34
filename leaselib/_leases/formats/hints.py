"""The text of a hint, which tells the dedicated workers that the web request or job which has stored a job has ended.

A worker then does what that process does for itself: it ends the slot's default jitter, and polls. That is all that
a hint can do. The job comes from the store and passes every check, so no text starts a job that is not due.
"""

import json
from typing import NamedTuple

MAX_MESSAGE_BYTES = 7_900
"""A message has one hint in each line. PostgreSQL refuses a message of 8,000 bytes."""


class Hint(NamedTuple):
    """A one-off that can start now.

    Users without access to the store can read hints. So `job` is empty if the application has chosen the name, which
    may contain an address or a token. The worker then finds the job in the store, by its handler and time.
    """

    handler: str
    job: str
    slot_ms: int

    def encode(self) -> str:
        """Return one line of ASCII, which a database of any encoding accepts."""
        return json.dumps(self, separators=(",", ":"))


def decode_hints(message: bytes) -> list[Hint]:
    """Return the hints in a message. Ignore all other text, because any program can write to the channel."""
    if len(message) > MAX_MESSAGE_BYTES:
        return []
    hints = []
    for line in message.splitlines():
        try:
            fields = json.loads(line)
        except ValueError, RecursionError:
            continue
        match fields:
            case [str(handler), str(job), int(slot_ms)]:
                hints.append(Hint(handler, job, slot_ms))
    return hints
