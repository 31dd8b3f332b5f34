"""The failover benchmark derives the right figures from a trial's journal."""

import importlib
import math

import pytest

from tests.support.programs import PROJECT_ROOT


@pytest.fixture
def make_journal(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(PROJECT_ROOT / "benchmarks")

    def make(*events):
        (tmp_path / "journal").write_text("".join(f"{at} a {event} {value}\n" for at, event, value in events))
        return importlib.import_module("failover_results").Journal(tmp_path)

    return make


@pytest.mark.parametrize(
    ("calls", "pause_s", "repeated"),
    [
        pytest.param({0: range(20)}, 0, 0, id="undisturbed"),
        pytest.param({0: range(5), 35: range(20)}, 30, 5, id="restarted"),
        pytest.param({0: range(5), 35: range(5, 20)}, 30, 0, id="resumed"),
        pytest.param({0: range(20), 10: range(20)}, 0, 20, id="duplicated"),
        pytest.param({0: range(5)}, math.inf, 0, id="abandoned"),
    ],
)
def test_pause_and_repeated_steps(make_journal, calls, pause_s, repeated):
    job = "short_plain"
    journal = make_journal(*((at, job, step) for start, steps in calls.items() for at, step in enumerate(steps, start)))
    assert (journal.pause_s(job), journal.repeated(job)) == (pause_s, repeated)


@pytest.mark.parametrize(
    ("slots", "lost"),
    [([10, 15, 20, 25, 30], 0), ([0, 10, 15, 20, 25], 0), ([10, 25, 30], 2), ([10, 15, 15, 25, 30], 1), ([10], 3)],
)
def test_lost_ticks(make_journal, slots, lost):
    journal = make_journal((12, "fault", 0), (34, "end", 0), *((slot + 1, "tick", slot) for slot in slots))
    assert journal.lost_ticks() == lost
