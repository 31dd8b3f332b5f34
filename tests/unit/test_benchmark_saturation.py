"""The benchmark of scheduled jobs raises its load until a library is saturated, so it measures the library."""

import importlib

import pytest

from tests.support.programs import PROJECT_ROOT

OLD, CURRENT = PROJECT_ROOT / "old", PROJECT_ROOT
SECONDS = 6


class Machine:
    """Replaces the measurement. Each version runs all jobs that are due, up to its capacity."""

    def __init__(self):
        self.capacities = {}
        self.probed_share = 1
        self.full_measurements = []

    def measure(self, name, kind, server, due, seconds, *, warm_up, source, threads):
        if seconds != SECONDS:
            return {"runs": min(due, self.capacities[source] * self.probed_share)}
        self.full_measurements.append((source, due))
        return {"runs": min(due, self.capacities[source])}


@pytest.fixture
def processes(monkeypatch):
    monkeypatch.syspath_prepend(PROJECT_ROOT / "benchmarks")
    return importlib.import_module("harness.processes")


@pytest.fixture
def machine(processes, monkeypatch):
    machine = Machine()
    monkeypatch.setattr(processes, "measure", machine.measure)
    return machine


@pytest.fixture
def throughput(processes):
    return processes.Throughput("leaselib", "memory", "memory://")


@pytest.mark.parametrize(("capacity", "jobs"), [(200, 500), (750, 1000), (751, 2000), (40_000, 64_000)])
def test_each_round_takes_one_full_measurement_at_the_saturating_load(machine, throughput, capacity, jobs):
    machine.capacities[CURRENT] = capacity
    assert [throughput.measure(SECONDS) for _ in range(3)] == [[capacity]] * 3
    assert machine.full_measurements == [(CURRENT, jobs)] * 3


def test_load_rises_further_if_the_library_is_faster_after_its_warm_up(machine, throughput):
    machine.capacities[CURRENT] = 5000
    machine.probed_share = 0.25
    assert throughput.measure(SECONDS) == [5000]
    assert machine.full_measurements == [(CURRENT, 2000), (CURRENT, 4000), (CURRENT, 8000)]


def test_round_is_repeated_for_both_versions_if_one_keeps_up(machine, throughput):
    machine.capacities = {OLD: 1000, CURRENT: 1200}
    throughput.measure(SECONDS, [OLD, CURRENT])
    machine.full_measurements.clear()
    machine.capacities[CURRENT] = 2500

    assert throughput.measure(SECONDS, [OLD, CURRENT]) == [1000, 2500]
    assert machine.full_measurements == [(OLD, 2000), (CURRENT, 2000), (OLD, 4000), (CURRENT, 4000)]


def test_releases_are_compared_at_the_load_that_saturates_the_faster_one(machine):
    pytest.importorskip("psycopg")
    pytest.importorskip("redis")
    release = importlib.import_module("bench_release")
    machine.capacities = {OLD: 1000, CURRENT: 5000}

    rates = release.measure_rounds(release.scheduled, "memory", "memory://", {"old": OLD}, rounds=2)

    assert rates == {"old": [{"Scheduled runs": 1000}] * 2, "current": [{"Scheduled runs": 5000}] * 2}
    assert machine.full_measurements == [(OLD, 8000), (CURRENT, 8000), (CURRENT, 8000), (OLD, 8000)]
