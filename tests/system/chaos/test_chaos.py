"""The invariants hold under process, network and server faults, and all jobs recover afterwards.

These tests use fixed seeds. `python -m tests.system.chaos` tries others.
"""

import json
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster import Cluster
from tests.support.plugins.deadlines import deadline
from tests.system.chaos import lost_responses, plan, runner

pytestmark = pytest.mark.system

SECONDS = 20.0
"""The duration of a run, which is multiplied by `--effort`."""


@pytest.mark.timeout(150)
@pytest.mark.parametrize("store", runner.DEFAULT_SEEDS)
@pytest.mark.slow
def test_invariants_hold_under_faults_and_all_jobs_recover(store: str, effort: int, tmp_path: Path) -> None:
    result = runner.run(store, runner.DEFAULT_SEEDS[store], SECONDS * effort, tmp_path)
    print(result.summary)
    assert all(problem.is_only_late for problem in result.problems), result.report()
    with deadline():
        result.raise_for_problems()
    # Verify that the faults had an effect. A slow machine gets less done in the time.
    with deadline():
        assert len(result.faults) >= 15 * effort, result.summary
    recoveries = ("starts by takeover", "starts by hand-over", "events interrupted")
    with deadline():
        assert sum(result.counts[what] for what in recoveries) >= 1, result.summary
        assert result.counts["stored one-offs"] >= 3, result.summary
        assert result.counts["events lost"] >= 1, result.summary
        assert result.counts["passed checks"] >= 500 * effort, result.summary
    assert result.counts["decisions"] >= 2 * result.counts["handler starts"] > 0, result.summary


@pytest.mark.parametrize(
    ("store", "kinds"), [("cluster", ["migration", *plan.SERVER_FAULTS]), ("cluster-with-replica", ["failover"])]
)
def test_default_seed_of_a_redis_cluster_has_each_fault_of_its_node(store: str, kinds: list[str]) -> None:
    assert {fault.kind for fault in plan.make_faults(runner.DEFAULT_SEEDS[store], store, SECONDS)} >= set(kinds)


@pytest.mark.parametrize("store", runner.TOPOLOGIES)
@pytest.mark.timeout(10)
def test_fault_plan_is_repeatable_and_covers_every_kind(store: str) -> None:
    faults = plan.make_faults(7, store, 600)
    assert faults == plan.make_faults(7, store, 600)
    assert faults != plan.make_faults(8, store, 600)
    assert {fault.kind for fault in faults} == set(plan.fault_kinds(store))
    assert max(fault.at_s + fault.seconds for fault in faults) <= 400.1


@pytest.fixture(scope="module", params=runner.STORES)
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, str, Any]]:
    """Yield the store's name, its URL and its server (None for SQLite)."""
    with runner.dedicated_store(request.param, tmp_path_factory.mktemp("place")) as (url, server):
        yield request.param, url, server


@pytest.mark.timeout(60)
@pytest.mark.parametrize("operation", lost_responses.OPERATIONS)
@pytest.mark.slow
def test_lost_response_neither_loses_nor_repeats_a_run(server: tuple[str, str, Any], operation: str) -> None:
    store, url, process = server
    url = f"{url.partition('?')[0]}?namespace={uuid.uuid4().hex}"  # A retry must not find this try's run.
    outcome = lost_responses.run_with_lost_response(store, url, None if process is None else process.port, operation)
    assert outcome.was_executed(operation), outcome.runs_before_retry
    assert outcome.store_errors == 1, "the dropped response must be the only store error"
    assert outcome.sent >= 2, "the request must be retried"
    assert outcome.run.status == "success"
    assert outcome.lost == 0
    attempts = [1, 2] if operation == "release" else [1]
    assert [attempt for attempt, _ in outcome.starts] == attempts
    assert outcome.starts[-1] == (outcome.run.attempt, outcome.run.token)
    assert outcome.run.handovers == len(attempts) - 1
    assert outcome.reasons[1:] == ["hand-over"] * (len(attempts) - 1)


def test_closing_a_cluster_reports_violations_unless_they_are_excused(tmp_path: Path) -> None:
    fact = {"t": 1.0, "fact": "start", "pid": 1, "job": "job", "slot": 0, "attempt": 1, "token": "a", "fence": 1}
    line = json.dumps({**fact, "resume": None}) + "\n"
    for name, lines, expected in (("journal", [line, line], "S16"), ("store", [line], "S15"), ("excused", [line], "")):
        folder = tmp_path / name
        folder.mkdir()
        cluster = Cluster(f"sqlite:///{folder / 'leases.db'}", folder)
        cluster.store.claim("job", cluster.store.now(), "b", "r", lease=1)
        cluster.journal.path.write_text("".join(lines))
        if not expected:
            cluster.excuse("S15", why="this test invents the fact")
            cluster.close()
        else:
            with pytest.raises(AssertionError, match=f"{expected}:"):
                cluster.close()
