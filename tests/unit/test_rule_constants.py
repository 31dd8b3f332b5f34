"""The numbers of the rules, which SQL and Lua texts repeat, are those of Python."""

from __future__ import annotations

import re
from importlib import resources

import pytest

from leaselib._model import rules

STORES = resources.files("leaselib.stores")
RULES = {
    "most_running": rules.MOST_RUNNING,
    "least_gap_ms": rules.LEAST_GAP_MS,
    "lowest_ms": rules.MIN_TIME_MS,
    "late_tolerance_ms": rules.LATE_TOLERANCE_MS,
    "early_ms": rules.EARLY_MS,
    "trim_margin_ms": rules.TRIM_MARGIN_MS,
    "trim_batch": rules.TRIM_BATCH,
    "log_entries": rules.LOG_ENTRIES,
    "young_ms": rules.YOUNG_MS,
}


def test_the_numbers_of_postgresqls_functions_are_those_of_the_rules() -> None:
    """Each is named as there."""
    found = {}
    for entry in STORES.joinpath("postgres").iterdir():
        if not entry.name.endswith(".sql"):
            continue
        numbers = re.findall(r"\bc_(\w+) CONSTANT \w+ := (-?\d+);", entry.read_text(encoding="utf-8"))
        for name, number in numbers:
            found[name] = int(number)
            assert found[name] == RULES[name], (entry.name, name)
    assert found == RULES


def test_the_numbers_of_redis_script_are_those_of_the_rules() -> None:
    """Named there without their unit."""
    text = STORES.joinpath("redis/trip.lua").read_text(encoding="utf-8")
    found: dict[str, int] = {}
    for names, values in re.findall(r"^local ([A-Z_, ]+) = ([-\d, ]+?)(?: *--.*)?$", text, re.MULTILINE):
        pairs = zip(names.split(", "), values.split(", "), strict=True)
        found.update({name: int(value) for name, value in pairs})
    assert found == {name.upper().removesuffix("_MS"): value for name, value in RULES.items()}


@pytest.mark.parametrize("place", ["postgres/2_claim.sql", "redis/trip.lua"])
def test_no_number_of_the_rules_stands_there_without_its_name(place: str) -> None:
    """Or it would be none that the other tests see."""
    text = re.sub(r"--.*", "", STORES.joinpath(place).read_text(encoding="utf-8"))
    named = re.sub(r"(?m)^(\s*c_\w+ CONSTANT|local [A-Z_, ]+ =).*$", "", text)
    for name, value in RULES.items():
        if value >= 1000 and name not in ("early_ms", "most_running"):  # seconds to milliseconds
            assert not re.search(rf"\b{value}\b", named), name
