"""Freeze a `clock_shim.SteppedClock`. Child programs import this module, so it uses only the standard library."""

import struct
from pathlib import Path


def freeze_clock(path: Path, at_ms: int) -> None:
    """Hold the clock with this file at a fixed time. An `at_ms` of 0 lets it run again."""
    with path.open("r+b") as file:
        file.seek(struct.calcsize("=q"))
        file.write(struct.pack("=q", at_ms))
