"""Every due slot runs or is accounted for on a busy day, and repairs do the missing work once, on every store."""

import re

import pytest

from tests.search.workdays.runner import assert_days_pass, plan_of, run_day
from tests.support.releases import RELEASE_0_7, RELEASE_0_8, RELEASE_0_9, extract_release

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("backend", "seed"),
    [
        ("memory", 0),
        ("sqlite", 2_022),
        ("sqlite", 3_015),
        ("redis", 10),
        ("postgres", 7),
    ],
)
def test_due_work_runs_or_is_accounted_for(backend, seed, new_store):
    assert_days_pass(backend, [seed], new_store)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [4_000, 4_001, 4_002, 4_003, 4_008])
def test_work_survives_crashes_changes_and_hung_reruns(seed):
    assert_days_pass("memory", [seed], new_store=list)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [5_002, 5_004, 5_005])
def test_queued_slots_are_listed_and_stalled_calls_are_not_repeated(seed):
    assert_days_pass("memory", [seed], new_store=list)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [501, 504, 1_502, 2_500, 2_501, 5_503])
def test_due_work_runs_or_is_accounted_for_despite_rejections(seed):
    assert any(action.kind == "rejection" for action in plan_of(seed).actions)
    assert_days_pass("memory", [seed], new_store=list)


@pytest.mark.slow
def test_cancelled_one_off_keeps_the_lost_slots_of_its_job_out_of_repairs():
    assert_days_pass("memory", [1_012], new_store=list)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [4_057, 4_083])
def test_takeover_serves_the_rerun_of_a_dead_run(seed):
    assert_days_pass("memory", [seed], new_store=list)


@pytest.mark.slow
def test_digest_depends_on_the_actions_but_not_on_the_process():
    first, second = (run_day(2_022)[0].digest for _ in range(2))
    assert first == second != run_day(2_022, action_indexes=range(3))[0].digest


@pytest.mark.slow
@pytest.mark.parametrize(
    ("backend", "first", "count"),
    [
        ("memory", 11, 5),
        ("memory", 16, 5),
        ("memory", 603, 5),  # Other runs do the work of failed one-offs and extra runs.
        ("memory", 634, 1),  # A source spends its picks on claims that the store refuses.
        ("memory", 1_000, 5),
        ("memory", 1_005, 5),
        ("memory", 1_610, 1),  # A dismissal overtakes a rerun, and a job with a failed slot becomes a one-off.
        ("memory", 1_615, 1),  # A one-off's time lies between two lost slots, and a late takeover passes a waiting one.
        ("memory", 1_644, 1),  # A denser schedule replaces a slot that is just due.
        ("memory", 2_000, 20),
        ("memory", 3_000, 10),
        ("memory", 3_010, 10),  # The last of these fills a list.
        ("memory", 4_004, 20),
        ("memory", 5_006, 14),
        ("sqlite", 5_020, 2),
        ("redis", 5_022, 2),
        ("postgres", 5_024, 2),
        ("sqlite", 4_024, 4),
        ("redis", 4_032, 4),
        ("postgres", 4_040, 4),
        ("sqlite", 3_020, 2),
        ("redis", 3_022, 2),
        ("postgres", 3_024, 2),
        ("sqlite", 2_007, 3),
        ("redis", 2_023, 3),
        ("postgres", 2_026, 3),
        ("sqlite", 1, 3),
        ("redis", 4, 2),
        ("redis-cluster", 6, 1),
        ("postgres", 8, 2),
    ],
)
def test_due_work_runs_or_is_accounted_for_on_more_days(backend, first, count, new_store, effort):
    assert_days_pass(backend, range(first, first + count * effort), new_store)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "pattern"),
    [
        pytest.param(2_028, r"S42: the UpdateJobMetadata .* as overlap", id="freeze during a run hides lost slots"),
        pytest.param(2_164, r"S42: the ClaimRequest .* as overlap", id="outage during a run hides lost slots"),
        pytest.param(2_024, r"S44: .* ran again .* for rerun_latest", id="repaired failure is rerun after trimming"),
        pytest.param(2_021, r"S44: .* ran again .* for rerun --lost", id="repaired slot is lost again after an import"),
        pytest.param(2_031, r"S44: .* ran twice at once", id="two callers rerun one slot"),
        pytest.param(2_013, r"S42: .* of new as superseded", id="rerun supersedes the first catch-up"),
    ],
)
def test_defect_of_release_0_4_is_detected(seed, pattern, tmp_path):
    _, violations = run_day(seed, package_root=extract_release("695c7c0", tmp_path))
    assert any(re.match(pattern, str(violation)) for violation in violations), violations


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "pattern"),
    [
        pytest.param(3_003, r"S45: the displaced slots .* vanished", id="displaced slot is listed nowhere"),
        pytest.param(3_009, r"S45: the failed slots .* of digest:broken vanished", id="old failure is forgotten"),
        pytest.param(3_001, r"S45: the failed slots .* of digest:once.* vanished", id="retention deletes a failure"),
        pytest.param(3_001, r"S45: the lost slots .* vanished in a purge", id="purge in a downtime hides lost slots"),
        pytest.param(3_004, r"S45: the cancelled slots .* vanished", id="cancelled run is not listed"),
        pytest.param(3_014, r"S46: .* its last try was cancelled", id="repair restarts a cancelled rerun"),
        pytest.param(3_002, r"S46: .* still hung", id="repair repeats a hung call"),
    ],
)
def test_defect_of_release_0_7_is_detected(seed, pattern, tmp_path):
    _, violations = run_day(seed, package_root=extract_release(RELEASE_0_7, tmp_path))
    assert any(re.match(pattern, str(violation)) for violation in violations), violations


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "pattern"),
    [
        pytest.param(4_008, r"L24: .* of export$", id="crash loop uses up the attempts of a job in code"),
        pytest.param(4_000, r"L24: .* of sync:export$", id="crash loop uses up the attempts of a stored job"),
        pytest.param(4_004, r"L24: .* of sync:export-\d+$", id="crash loop uses up the attempts of one-offs"),
        pytest.param(4_001, r"L25: .* for report .* refused behind the dead run", id="rerun is refused after a crash"),
        pytest.param(4_001, r"L25: .* for mail:steady .* refused behind the dead", id="run is refused after a crash"),
        pytest.param(4_049, r"L25: the repair .* exited with 1, and left", id="repair leaves a run without attempts"),
        pytest.param(4_005, r"S45: the displaced slots .* vanished", id="slot during a continued run is not listed"),
        pytest.param(4_002, r"S42: .* of report as paused without", id="slot just before a pause vanishes"),
        pytest.param(4_034, r"S42: .* of client.* of sync:steady without", id="slot just before an edit vanishes"),
        pytest.param(4_034, r"S42: .* of web.* of report without", id="slot just before a deploy vanishes"),
        pytest.param(4_003, r"S46: `rerun mail:steady` .* still hung", id="rerun without a slot repeats a hung call"),
    ],
)
def test_defect_of_release_0_8_is_detected(seed, pattern, tmp_path):
    _, violations = run_day(seed, package_root=extract_release(RELEASE_0_8, tmp_path))
    assert any(re.match(pattern, str(violation)) for violation in violations), violations


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "pattern"),
    [
        pytest.param(5_004, r"S45: the queued slots .* of JOB vanished", id="queued slots vanish on one instance"),
        pytest.param(5_002, r"S45: the queued slots .* of JOB vanished", id="queued slots vanish on three instances"),
        pytest.param(5_005, r"S46: .* of JOB .* still hung", id="repair repeats the call of a stalled lone instance"),
    ],
)
def test_defect_of_release_0_9_is_detected_for_both_kinds_of_job(seed, pattern, tmp_path):
    _, violations = run_day(seed, package_root=extract_release(RELEASE_0_9, tmp_path))
    for job in ("(report|export)", "(sync|mail):steady"):
        assert any(re.match(pattern.replace("JOB", job), str(violation)) for violation in violations), violations
