"""When a claim marks dead runs as interrupted."""

from tests.contract.store_driver import JOB, StoreDriver


def test_max_attempts_of_the_claimant_applies(driver: StoreDriver) -> None:
    driver.expire(driver.win(max_attempts=1))
    driver.expire(driver.win(takeover_of=1, max_attempts=2))
    assert driver.claim(takeover_of=2, max_attempts=2).outcome == "interrupted"


def test_dead_run_is_interrupted_after_a_newer_run_started(driver: StoreDriver) -> None:
    old = driver.win(0, overlap="allow", lease=30)
    driver.clock.advance(5)
    driver.win(5, overlap="allow", lease=90)
    driver.expire(old)
    response = driver.claim(0, takeover_of=1, overlap="allow")
    run = driver.run(0)
    assert (response.outcome, response.run) == ("interrupted", run)
    assert (run.status, run.error, run.ended_at) == ("interrupted", "superseded", response.now)


def test_released_run_is_interrupted_after_a_newer_run_started(driver: StoreDriver) -> None:
    old = driver.win(0, overlap="allow")
    driver.clock.advance(5)
    driver.win(5, overlap="allow")
    assert driver.release(old)
    assert driver.claim(0, takeover_of=1, overlap="allow").outcome == "interrupted"


def test_purged_newer_run_prevents_a_takeover(driver: StoreDriver) -> None:
    old = driver.win(0, overlap="allow")
    driver.clock.advance(5)
    driver.complete(5, overlap="allow")
    assert driver.store.purge(JOB) == 1
    driver.expire(old)
    assert driver.claim(0, takeover_of=1).outcome == "interrupted"


def test_new_run_interrupts_all_older_dead_runs(driver: StoreDriver) -> None:
    driver.win(0, overlap="allow", lease=10)
    driver.win(1, overlap="allow", lease=10)
    handed_over = driver.win(0.5, overlap="allow", lease=90)
    assert driver.release(handed_over)
    driver.clock.advance(20)
    response = driver.win(20)
    assert sorted(response.interrupted) == [driver.slot_ms(at) for at in (0, 0.5, 1)]
    for at in (0, 0.5, 1):
        run = driver.run(at)
        assert (run.status, run.error, run.ended_at) == ("interrupted", "superseded", response.now)
    assert [a.outcome for a in driver.run(0).attempts] == ["interrupted"]


def test_new_run_leaves_live_older_runs_running(driver: StoreDriver) -> None:
    live = driver.win(0, overlap="allow", lease=90)
    dead = driver.win(1, overlap="allow", lease=5)
    driver.clock.advance(20)
    assert driver.win(20, overlap="allow").interrupted == (driver.slot_ms(1),)
    assert driver.run(0).status == "running"
    assert driver.heartbeat(live)
    assert not driver.heartbeat(dead)


def test_refused_claim_interrupts_nothing(driver: StoreDriver) -> None:
    driver.win(0, overlap="allow", lease=5)
    driver.win(1, overlap="allow", lease=90)
    driver.clock.advance(20)
    with driver.assert_unchanged():
        assert driver.claim(20).outcome == "overlap"


def test_takeover_with_overlap_allow_leaves_other_dead_runs_running(driver: StoreDriver) -> None:
    old = driver.win(0, overlap="allow", lease=5)
    new = driver.win(1, overlap="allow", lease=5)
    driver.expire(new)
    assert driver.win(1, takeover_of=1, overlap="allow").interrupted == ()
    assert driver.heartbeat(old)


def test_takeover_with_overlap_skip_interrupts_other_dead_runs(driver: StoreDriver) -> None:
    """A slow runner could otherwise renew its lease and overlap the new attempt."""
    old = driver.win(0, overlap="allow", lease=5)
    new = driver.win(1, overlap="allow", lease=5)
    driver.expire(new)
    assert driver.win(1, takeover_of=1).interrupted == (driver.slot_ms(0),)
    assert driver.run(0).status == "interrupted"
    assert not driver.heartbeat(old)
