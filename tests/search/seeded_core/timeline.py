"""Format a history as text, with all times in milliseconds since its start."""

import re
from dataclasses import asdict
from datetime import datetime

from leaselib._util.clock import to_ms
from tests.support.harness import START_MS

_EPOCH_MS = re.compile(r"\b1[67]\d{11}\b")
_ISO_TIME = re.compile(r"\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?\+00:00")


def relative_times(text):
    text = _EPOCH_MS.sub(lambda match: str(int(match[0]) - START_MS), text)
    return _ISO_TIME.sub(lambda match: str(to_ms(datetime.fromisoformat(match[0])) - START_MS), text)


def format_timeline(cluster, fault_indexes):
    """Return one line per fault and event. `fault_indexes` are the faults' positions in the unshrunk plan."""
    faults = zip(fault_indexes, cluster.plan.faults, strict=True)
    rows = [(fault.at_ms, f"fault {index}: {fault}") for index, fault in faults]
    rows += [(at_ms - START_MS, f"{member.name}: {_format_event(event)}") for member, at_ms, event in cluster.events()]
    return [f"{at_ms:>8}  {text}" for at_ms, text in sorted(rows, key=lambda row: row[0])]


def _format_event(event):
    details = [f"{name}={value}" for name, value in asdict(event).items() if value and name not in ("name", "trace")]
    return relative_times(" ".join([event.name, *details]))
