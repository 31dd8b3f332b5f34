"""L2 lets a starting instance leave a run that a newer slot replaces, but not one that it must continue or close."""

from dataclasses import replace

import pytest

from leaselib._engine.core.claims.takeover import Takeovers
from tests.search.seeded_core import pairs
from tests.search.seeded_core.checks import check_plan
from tests.search.seeded_core.cluster import Cluster
from tests.search.seeded_core.plan import Fault
from tests.support.harness import START_MS

INTERVAL_MS = 20_000
CRASH_MS = INTERVAL_MS + 1_000
NEXT_SLOT_MS = 2 * INTERVAL_MS


def restart(*, crash_ms=CRASH_MS, start_ms, backups=0, store_offset_ms=0):
    """Return a plan that kills the runner of the first slot, and restarts it. The times are on the store's clock."""
    plan = pairs.base_plan()
    options = {**plan.jobs[0].options, "catch_up": 0, "max_late": 1}
    job = replace(
        plan.jobs[0], interval_ms=INTERVAL_MS, options=options, min_duration_ms=19_500, max_duration_ms=19_500
    )
    plan = replace(plan, jobs=(job,), hosts=plan.hosts[: 1 + backups], settled_ms=45_000, end_ms=70_000)
    if store_offset_ms:
        plan = plan.adding([Fault("store-step", 1, amount_ms=store_offset_ms)])
    runner = Cluster(plan).execute_plan().run(START_MS + INTERVAL_MS, pairs.JOB).runner
    return plan.adding([Fault("crash", crash_ms - store_offset_ms, target=runner, duration_ms=start_ms - crash_ms)])


@pytest.mark.parametrize("store_offset_ms", [0, 5_000])
def test_run_may_be_left_after_a_restart_across_a_slot(store_offset_ms):
    cluster, violations = check_plan(restart(start_ms=NEXT_SLOT_MS + 2_000, store_offset_ms=store_offset_ms))
    run = cluster.run(START_MS + INTERVAL_MS, pairs.JOB)
    assert (run.status, run.attempt) == ("interrupted", 1)
    assert violations == []


@pytest.mark.parametrize(
    "situation",
    [
        pytest.param({"start_ms": NEXT_SLOT_MS - 5_000}, id="restart before the slot"),
        pytest.param({"start_ms": NEXT_SLOT_MS + 2_000, "backups": 1}, id="backup stays up"),
        pytest.param({"crash_ms": NEXT_SLOT_MS - 1_000, "start_ms": NEXT_SLOT_MS + 4_000}, id="slot during the lease"),
        pytest.param(
            {"crash_ms": NEXT_SLOT_MS - 1_000, "start_ms": NEXT_SLOT_MS + 4_000, "store_offset_ms": 5_000},
            id="slot during the lease, on a clock that is ahead",
        ),
    ],
)
def test_other_runs_may_not_be_left(monkeypatch, situation):
    assert_takeover_is_required(monkeypatch, restart(**situation))


@pytest.mark.parametrize(
    "action",
    [
        Fault("pause", 30_000, job=pairs.JOB, duration_ms=250_000),
        Fault("timed-pause", 30_000, job=pairs.JOB, duration_ms=11_000),
        Fault("reschedule", 30_000, job=pairs.JOB, amount_ms=60_000),
        Fault("request-run", 41_000, job=pairs.JOB),
        Fault("run-now", 42_500, job=pairs.JOB, target="i0"),
    ],
    ids=lambda action: action.kind,
)
def test_run_may_not_be_left_after_an_action(monkeypatch, action):
    assert_takeover_is_required(monkeypatch, restart(start_ms=NEXT_SLOT_MS + 2_000).adding([action]))


def test_left_run_must_continue_after_a_later_change_of_schedule(monkeypatch):
    change = Fault("reschedule", 43_000, job=pairs.JOB, amount_ms=60_000)
    assert_takeover_is_required(monkeypatch, restart(start_ms=NEXT_SLOT_MS + 2_000).adding([change]))


@pytest.mark.parametrize("pause_ms", [41_500, 43_000], ids=["before the start", "after the start"])
@pytest.mark.parametrize("kind", ["pause", "timed-pause"])
def test_left_run_stays_left_in_a_later_pause(kind, pause_ms):
    pause = Fault(kind, pause_ms, job=pairs.JOB, duration_ms=20_000)
    cluster, violations = check_plan(restart(start_ms=NEXT_SLOT_MS + 2_000).adding([pause]))
    assert (cluster.run(START_MS + INTERVAL_MS, pairs.JOB).attempt, violations) == (1, [])


def test_older_of_two_concurrent_runs_may_not_be_left(monkeypatch):
    plan = restart(crash_ms=NEXT_SLOT_MS + 1_000, start_ms=NEXT_SLOT_MS + INTERVAL_MS + 2_000)
    options = {**plan.jobs[0].options, "overlap": "allow"}
    job = replace(plan.jobs[0], options=options, min_duration_ms=30_000, max_duration_ms=30_000)
    assert_takeover_is_required(monkeypatch, replace(plan, jobs=(job,), settled_ms=65_000))


def assert_takeover_is_required(monkeypatch, plan):
    assert check_plan(plan)[1] == []

    monkeypatch.setattr(Takeovers, "watch", lambda *args, **kwargs: None)
    assert "L2" in {violation.id for violation in check_plan(plan)[1]}
