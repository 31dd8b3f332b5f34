"""The private names of frameworks, drivers and other libraries."""

from tests.system.private_names.harness import Entry

ENTRIES: list[Entry] = []

UNTESTED: dict[tuple[str, str], str] = {}
"""The reason, by package and name, why no entry can change a name."""
