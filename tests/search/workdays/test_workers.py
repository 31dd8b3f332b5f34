"""A waiting slot is passed over if its source is not picked, or keeps giving its picks to younger slots."""

from types import SimpleNamespace

import pytest

from tests.search.workdays.day import Instance
from tests.search.workdays.plan import Definition
from tests.search.workdays.workers import PICKUP_MS, fair_chance

RUN_MS = 1_000


def call(source, at_ms):
    times = {"at_ms": at_ms, "slot_ms": at_ms, "ended_ms": at_ms + RUN_MS}
    return SimpleNamespace(source=source, attempt=1, reason="scheduled", definition=Definition(0), **times)


@pytest.mark.parametrize(
    ("sources", "is_passed_over"),
    [
        pytest.param("a b c a b c", True, id="no pick"),
        pytest.param("own own own own own own", True, id="only younger slots"),
        pytest.param("own a b c own a b c own a b c", True, id="younger slots in each round"),
        pytest.param("own a b c a b", True, id="no further pick"),
        pytest.param("a b own c a b", False, id="one younger slot"),
    ],
)
def test_picks_on_one_thread(sources, is_passed_over):
    first_ms = PICKUP_MS + 1
    calls = [call(source, first_ms + index * RUN_MS) for index, source in enumerate(sources.split())]
    until_ms = calls[-1].ended_ms
    instance = Instance("web", 1, {}, 0, until_ms, calls=[call("a", PICKUP_MS - RUN_MS), *calls])
    chance = fair_chance(instance, "own", 0, 0, until_ms)
    assert ("passed it over" in chance) if is_passed_over else chance is None
