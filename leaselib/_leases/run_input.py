"""The values that are fixed when a run starts, so that every attempt of it receives the same ones."""

import json
from typing import NamedTuple

RERUN_INPUT_PREFIX = '{"rerun_of":'
"""How the encoded input of a rerun begins. Stores compare the text, so that they need not parse a definition."""

EXTRA_INPUT_PREFIX = '{"extra":'
"""How the encoded input of an extra run begins."""

_COMPACT_JSON = json.JSONEncoder(separators=(",", ":"))


class RunInput(NamedTuple):
    """The decoded form of `RunRecord.run_input`. An ordinary run of a job defined in code has none.

    Attributes:
        rerun_of_ms: For a rerun, the slot of the original run.
        definition: For a stored job, the encoded definition under which the run started.
        is_extra: Whether the run does the work of no slot, as with `run_now` and `run_on_start`. Stored since 0.8.
    """

    rerun_of_ms: int | None = None
    definition: str | None = None
    is_extra: bool = False

    def encode(self) -> str | None:
        """Return the text to store, or None if there is nothing to store."""
        fields = {"rerun_of": self.rerun_of_ms, "extra": self.is_extra or None, "definition": self.definition}
        present = {key: value for key, value in fields.items() if value is not None}
        return _COMPACT_JSON.encode(present) if present else None

    @classmethod
    def decode(cls, text: str | None) -> RunInput:
        """Parse a stored text, or raise one of `DECODE_ERRORS`."""
        if text is None:
            return _NO_INPUT
        fields = json.loads(text)
        return cls(fields.get("rerun_of"), fields.get("definition"), "extra" in fields)


_NO_INPUT = RunInput()
