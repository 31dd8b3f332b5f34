"""What the store has about its last restore, and about its last loss of data.

Both entries are kept among the pauses of handlers, because a restore can stop all stored jobs, and every screen reads
those entries anyway. See `_jobs.pauses.entries`.
"""

import json
from typing import Literal, NamedTuple, get_args

from leaselib._leases.formats.decoding import optional, required
from leaselib._util.clock import from_ms

RestoreStage = Literal["rewinding", "importing", "unreviewed", "reviewed"]


class LastRestore(NamedTuple):
    """How far the last restore has got. No index lists the jobs in doubt, so monitoring relies on this entry.

    Attributes:
        stage: An unfinished restore is `rewinding` if it treats the store itself as a backup, and else `importing`.
        since_ms: When it began.
        unknown_until_ms: The time until which the store may have forgotten runs.
        is_automatic: Whether nobody has restored, but an instance has held work after a loss of data. The key is
            optional, because release 2.2.0 does not write it.
    """

    stage: RestoreStage
    since_ms: int
    unknown_until_ms: int
    is_automatic: bool = False

    @property
    def has_finished(self) -> bool:
        return self.stage in ("unreviewed", "reviewed")

    def encode(self) -> str:
        """Return the entry text."""
        return json.dumps(self._asdict())

    @classmethod
    def decode(cls, text: str) -> LastRestore:
        """Parse an entry text, or raise one of `DECODE_ERRORS`."""
        fields = required(json.loads(text), dict)
        if fields["stage"] not in get_args(RestoreStage):
            raise ValueError("unknown stage")
        since_ms, unknown_until_ms = required(fields["since_ms"], int), required(fields["unknown_until_ms"], int)
        return cls(fields["stage"], since_ms, unknown_until_ms, bool(fields.get("is_automatic")))


class DataLoss(NamedTuple):
    """The time whose writes a store has lost. The entry is optional: release 2.2.0 neither writes nor reads it.

    Attributes:
        kept_ms: The time of the last write that is known to have survived, or 0 if none is.
        at_ms: The last time at which an instance has seen the lost data.
        reviewed_ms: When an operator has acknowledged the loss.
    """

    kept_ms: int
    at_ms: int
    reviewed_ms: int | None = None

    def encode(self) -> str:
        """Return the entry text."""
        return json.dumps(self._asdict())

    @classmethod
    def decode(cls, text: str) -> DataLoss:
        """Parse an entry text, or raise one of `DECODE_ERRORS`."""
        fields = required(json.loads(text), dict)
        loss = cls(
            required(fields["kept_ms"], int), required(fields["at_ms"], int), optional(fields["reviewed_ms"], int)
        )
        if from_ms(loss.kept_ms) > from_ms(loss.at_ms):  # The conversion also refuses a time that is out of range.
            raise ValueError("the loss ends before it begins")
        return loss
