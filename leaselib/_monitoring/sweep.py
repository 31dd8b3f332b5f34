"""Decide whether the index `lost` may lack failed slots, because an earlier release has run the jobs.

Suppose that a stored job fails and then succeeds. Only the index `lost` still finds its failed slot, and releases
before 2.1 do not add the job to that index. So if the store has a report of such an instance, housekeeping reads every
job and adds those that are missing. That pass is the *sweep*. An import can request one too. Other stores need none.
"""

import json
import re
from collections.abc import Sequence
from typing import NamedTuple

from leaselib._jobs.fleet.members import Fleet
from leaselib._jobs.missing.edits import SWEEP_REQUEST
from leaselib._leases.formats.decoding import required, skip_invalid
from leaselib._leases.formats.entries import Entry
from leaselib._leases.formats.presence import Instance
from leaselib._util.clock import to_ms

ENTRY_NAME = "sweep"
"""The name of the sweep's entry, whose kind is `EntryKind.OVERDUE_SCAN`."""
_FIRST_INDEXING_RELEASE = [2, 1]


class Sweep(NamedTuple):
    """The progress of a sweep.

    Attributes:
        seen_ms: The last request, or report of an earlier release, before this sweep. A later one needs a new sweep.
        after: The name of the job that was read last.
        finished: Whether every job has been read.
    """

    seen_ms: int
    after: str = ""
    finished: bool = False

    def encode(self) -> str:
        """Return the entry text."""
        return json.dumps({"seen": self.seen_ms, "after": self.after, "finished": self.finished})

    @classmethod
    def decode(cls, entry: Entry) -> Sweep:
        """Parse an entry, or raise one of `DECODE_ERRORS`."""
        fields = json.loads(entry.text)
        return cls(required(fields["seen"], int), required(fields["after"], str), required(fields["finished"], bool))


def _is_of_earlier_release(instance: Instance) -> bool:
    """Return whether an instance has left failed slots out of the index."""
    return [int(number) for number in re.findall("[0-9]{1,9}", instance.version)] < _FIRST_INDEXING_RELEASE


def pending_sweep(fleet: Fleet, entries: Sequence[Entry]) -> Sweep | None:
    """Return the sweep that has yet to begin or finish, given the entries of the kind `OVERDUE_SCAN`."""
    own_entries = (entry for entry in entries if entry.name == ENTRY_NAME)
    stored = next(skip_invalid(Sweep.decode, own_entries), Sweep(seen_ms=0, finished=True))
    reports = [to_ms(instance.seen) for instance in fleet.instances if _is_of_earlier_release(instance)]
    requests = [entry.at_ms for entry in entries if entry.name == SWEEP_REQUEST.name]
    seen_ms = max([0, *reports, *requests])
    if seen_ms > stored.seen_ms:
        return Sweep(seen_ms)
    return None if stored.finished else stored
