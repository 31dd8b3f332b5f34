"""A history in words: its events and faults in the order of time. Pure.

All times are shown in milliseconds since the history's start, also those within the texts of others.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import fields
from datetime import datetime

from leaselib._util.clock import to_ms
from tests.simulation.cluster import Cluster
from tests.simulation.plan import Fault
from tests.support.harness import START_MS, Told

_INSTANT = re.compile(r"\b1[67]\d{11}\b|\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?\+00:00")
"""Milliseconds since 1970 not far from START_MS, or the same as ISO 8601 writes it."""


def since_start(text: str) -> str:
    """The text, with each instant in it as milliseconds since the history's start."""

    def shown(found: re.Match[str]) -> str:
        instant = found.group()
        return str((int(instant) if instant.isdecimal() else to_ms(datetime.fromisoformat(instant))) - START_MS)

    return _INSTANT.sub(shown, text)


def lines(cluster: Cluster, faults: Mapping[int, Fault]) -> list[str]:
    """What happened, a line each. `faults`: by the numbers that `--faults` takes."""
    happened = [(fault.at_ms, f"fault {number}: {_without_time(fault)}") for number, fault in faults.items()]
    for member in cluster.everyone:
        happened += [(at_ms - START_MS, f"{member.name}: {_event(emit)}") for at_ms, emit in member.told]
    return [f"{at_ms:>8}  {text}" for at_ms, text in sorted(happened, key=lambda one: one[0])]


def _without_time(fault: Fault) -> str:
    return str(fault).partition(": ")[2]


def _event(emit: Told) -> str:
    """Its name, and the fields that say something."""
    values = {field.name: getattr(emit, field.name) for field in fields(emit) if field.name not in ("name", "trace")}
    said = [f"{name}={value}" for name, value in values.items() if value is not None and value is not False]
    return since_start(" ".join([emit.name, *said]))
