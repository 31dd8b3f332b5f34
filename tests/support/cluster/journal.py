"""Read the facts that the processes of a cluster append to their shared file."""

import json
from typing import Any

Fact = dict[str, Any]


def matches(fields, filters):
    """Return whether the fields pass every filter. A filter is a value, a set of values or a predicate."""
    return all(_matches_value(fields.get(name), expected) for name, expected in filters.items())


def _matches_value(value, expected):
    if callable(expected):
        return value is not None and expected(value)
    if isinstance(expected, (set, frozenset)):
        return value in expected
    return value == expected


class Journal:
    """A file with one JSON fact per line, read incrementally."""

    def __init__(self, path):
        self.path = path
        path.touch()
        self._file = path.open("rb")
        self._incomplete_line = b""
        self._facts = []

    def facts(self, fact=None, **filters):
        """Return the matching facts of one kind, or of all kinds, in the order in which they were written."""
        lines = (self._incomplete_line + self._file.read()).split(b"\n")
        self._incomplete_line = lines.pop()
        self._facts.extend(json.loads(line) for line in lines)
        return [entry for entry in self._facts if fact in (None, entry["fact"]) and matches(entry, filters)]

    def close(self):
        self._file.close()
