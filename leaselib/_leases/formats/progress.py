"""The report of `ctx.progress()`. It is an entry while the run lasts, and then a part of its payload."""

import json
from collections.abc import Iterable
from typing import Any, NamedTuple

from leaselib._leases.formats.decoding import finite, required, skip_invalid
from leaselib._leases.formats.entries import Entry


class RunKey(NamedTuple):
    """The identity of a run, used as an entry name."""

    job: str
    slot_ms: int

    def encode(self) -> str:
        """Return the entry name."""
        return f"{self.slot_ms} {self.job}"

    @classmethod
    def decode(cls, name: str) -> RunKey:
        """Parse an entry name, or raise one of `DECODE_ERRORS`."""
        slot, job = name.split(" ", 1)
        return cls(job=job, slot_ms=int(slot))


class Progress(NamedTuple):
    """A handler's progress report. The runner sets `at_ms`, and `progress_by_run` replaces it with the store's time."""

    done: float
    total: float | None
    text: str
    at_ms: int

    def encode(self) -> str:
        """Return the entry text."""
        return json.dumps([self.done, self.total, self.text, self.at_ms])

    @classmethod
    def decode(cls, text: str) -> Progress:
        """Parse an entry text, or raise one of `DECODE_ERRORS`."""
        return cls.from_json(json.loads(text))

    @classmethod
    def from_json(cls, value: Any) -> Progress:
        """Convert a parsed JSON value, or raise one of `DECODE_ERRORS`."""
        done, total, text, at_ms = value
        return cls(
            done=finite(done),
            total=None if total is None else finite(total),
            text=required(text, str),
            at_ms=required(at_ms, int),
        )


def progress_by_run(entries: Iterable[Entry]) -> dict[RunKey, Progress]:
    """Decode the `PROGRESS` entries. Each report gets the time at which the store received it."""

    def decode(entry: Entry) -> tuple[RunKey, Progress]:
        return RunKey.decode(entry.name), Progress.decode(entry.text)._replace(at_ms=entry.at_ms)

    return dict(skip_invalid(decode, entries))
