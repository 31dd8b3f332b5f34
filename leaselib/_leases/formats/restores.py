"""What the store has about its last restore.

The entry is kept among the pauses of handlers, because it can stop all stored jobs. See `_jobs.pauses.entries`.
"""

import json
from typing import Literal, NamedTuple, get_args

from leaselib._leases.formats.decoding import required

RestoreStage = Literal["rewinding", "importing", "unreviewed", "reviewed"]


class LastRestore(NamedTuple):
    """How far the last restore has got. No index lists the jobs in doubt, so monitoring relies on this entry.

    Attributes:
        stage: An unfinished restore is `rewinding` if it treats the store itself as a backup, and else `importing`.
        since_ms: When it began.
        unknown_until_ms: The time until which the store may have forgotten runs.
    """

    stage: RestoreStage
    since_ms: int
    unknown_until_ms: int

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
        return cls(fields["stage"], required(fields["since_ms"], int), required(fields["unknown_until_ms"], int))
