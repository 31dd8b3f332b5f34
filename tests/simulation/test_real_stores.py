"""The simulation's invariants and guarantees hold on every real store."""

import hashlib

import pytest

from leaselib.stores.redis import _script
from tests.simulation.generator import LONG_RUN_SEEDS, make_plan
from tests.simulation.managed.generator import MANAGED_SEEDS
from tests.simulation.real_store import simulate_on
from tests.simulation.timeline import relative_times
from tests.support.reverted_fixes import DEFECTS, replace_once
from tests.support.store_registry import STORES

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]

BACKENDS = ["sqlite", "redis", "postgres", pytest.param("redis-cluster", marks=pytest.mark.long)]


@pytest.fixture
def real_store(backend, tmp_path):
    with STORES[backend].factory(tmp_path) as under_test:
        yield under_test


def assert_no_violations(real_store, seeds):
    for seed in seeds:
        _, violations = simulate_on(real_store, make_plan(seed))
        assert [relative_times(str(violation)) for violation in violations] == [], f"seed {seed}"


@pytest.mark.parametrize("backend", BACKENDS)
def test_long_runs_survive_crashes_and_heartbeat_failures(real_store, effort):
    assert {"crash", "fail-heartbeats"} <= {fault.kind for fault in make_plan(LONG_RUN_SEEDS[0]).faults}
    assert_no_violations(real_store, LONG_RUN_SEEDS[:effort])


@pytest.mark.long
@pytest.mark.parametrize("backend", BACKENDS)
def test_invariants_hold_under_random_faults(real_store, effort):
    assert_no_violations(real_store, range(6, 6 + 5 * effort))


@pytest.mark.long
@pytest.mark.parametrize("backend", BACKENDS)
def test_invariants_hold_with_stored_jobs_and_clients(real_store, effort):
    assert_no_violations(real_store, MANAGED_SEEDS[6 : 6 + effort])


@pytest.mark.long
@pytest.mark.parametrize("backend", ["redis"])
def test_incomplete_lease_index_is_detected(real_store, effort, monkeypatch):
    source = _script.text_and_digest()[0].decode()
    for edit in DEFECTS["incomplete lease index"]:
        source = replace_once(source, edit.original, edit.replacement)
    text = source.encode()
    monkeypatch.setattr(_script, "text_and_digest", lambda: (text, hashlib.sha1(text).hexdigest().encode()))
    seeds = LONG_RUN_SEEDS[: 3 * effort]
    detected = []
    for seed in seeds:
        _, violations = simulate_on(real_store, make_plan(seed))
        if any(violation.id == "L2" for violation in violations):
            detected.append(seed)
    print(f"Detected with {len(detected)} of {len(seeds)} seeds: {detected}")
    assert detected
