"""The values that are fixed when a run starts, so that every attempt of it receives the same ones."""

from __future__ import annotations

import json
from typing import NamedTuple

RERUN_INPUT_PREFIX = '{"rerun_of":'
"""How the encoded input of a rerun begins. Stores compare the text, so that they need not parse a definition."""

_COMPACT_JSON = json.JSONEncoder(separators=(",", ":"))


class RunInput(NamedTuple):
    """The decoded form of `Record.run_input`. An ordinary run of a job defined in code has none.

    Attributes:
        rerun_of_ms: For a rerun, the slot of the original run.
        definition: For a stored job, the encoded definition under which the run started.
    """

    rerun_of_ms: int | None = None
    definition: str | None = None

    def encode(self) -> str | None:
        """Return the text to store, or None if there is nothing to store."""
        fields = {"rerun_of": self.rerun_of_ms, "definition": self.definition}
        present = {key: value for key, value in fields.items() if value is not None}
        return _COMPACT_JSON.encode(present) if present else None

    @classmethod
    def decode(cls, text: str | None) -> RunInput:
        """Parse a stored text, or raise one of `DECODE_ERRORS`."""
        if text is None:
            return _NO_INPUT
        fields = json.loads(text)
        return cls(rerun_of_ms=fields.get("rerun_of"), definition=fields.get("definition"))


_NO_INPUT = RunInput()
