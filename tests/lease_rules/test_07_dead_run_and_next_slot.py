"""A dead run and the next slot: once the lease has ended, the first claim to reach the store decides."""

import pytest

from tests.contract.store_driver import StoreDriver
from tests.support.harness import START_MS, Work, World, spec
from tests.support.harness.core_scenarios import takeover_times


@pytest.mark.parametrize("fault", ["kill", "stop"])
def test_slot_during_the_lease_is_skipped_and_the_old_run_continues(job, fault):
    job.start_first_run(every=60, backups=1)
    job.end_lease_at(70, fault)
    job.expect_takeover()
    assert (job.overlaps(), job.run(60)) == ([60], None)


@pytest.mark.parametrize("fault", ["kill", "stop"])
def test_backup_that_checks_before_the_slot_takes_over_and_the_slot_is_skipped(job, fault):
    job.start_first_run(every=60, backups=1)
    job.end_lease_at(45, fault)
    job.expect_takeover()
    job.advance_to(70)
    assert (job.overlaps(), job.run(60)) == ([60], None)


def test_slot_that_is_claimed_before_a_backup_checks_replaces_the_dead_run():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(heartbeat=14), name="a")
    world.advance(0)
    b = world.instance(spec(heartbeat=14), name="b", share=1.0)  # It scans at 28 s, 56 s and 84 s.
    world.advance(29_000)
    a.kill()  # its lease ends at 58 s
    world.advance(31_000)
    assert b.summary("interrupted", "start") == [("interrupted", "superseded"), ("start", "scheduled")]
    world.advance(60_000)
    assert len(b.events("interrupted")) == 1
    assert max(takeover_times(world)) < START_MS + 60_000


def test_old_run_is_never_retried_after_a_newer_one(driver: StoreDriver) -> None:
    old = driver.win(0, overlap="allow")
    driver.clock.advance(5)
    driver.complete(5, overlap="allow")
    driver.expire(old)
    assert driver.claim(0, takeover_of=1).outcome == "interrupted"


@pytest.mark.parametrize("ending", ["expire", "release"])
def test_new_run_replaces_only_the_dead_runs_of_older_slots(driver: StoreDriver, ending: str) -> None:
    """Only `overlap="allow"` lets a run start beside a live run, or after the run of a newer slot."""
    driver.clock.advance(10)
    driver.win(0, overlap="allow", lease=600)
    for response in [driver.win(at, overlap="allow") for at in (1, 2, 4)]:
        getattr(driver, ending)(response)
    new = driver.win(3, overlap="allow")
    assert new.interrupted == (driver.slot_ms(1), driver.slot_ms(2))
    assert [driver.run(at).status for at in range(5)] == ["running", "interrupted", "interrupted", "running", "running"]
    assert driver.claim(4, takeover_of=1, overlap="allow").outcome == "won"
