"""Late claims: the store refuses a claim that arrives too late by its own clock."""

from datetime import timedelta

import pytest

from tests.contract.store_driver import JOB, TRIM_AGE_S, StoreDriver, ms
from tests.support.harness import Delivery, Work


@pytest.mark.parametrize("max_late", [0, 60, 300.5])
@pytest.mark.parametrize("offset_ms", [-3000, 0, 1, 3000])
def test_claim_is_late_after_max_late_plus_ten_seconds(driver: StoreDriver, max_late: float, offset_ms: int) -> None:
    edge = timedelta(seconds=max_late + 10)
    driver.set_now(driver.base + edge + ms(offset_ms))
    response = driver.claim(0, max_late=max_late)
    late = response.now - driver.base > edge
    assert response.outcome == ("late" if late else "won")
    assert (response.run is None) == late == (driver.store.get(JOB, driver.base) is None)


@pytest.mark.parametrize("overlap", ["skip", "allow"])
@pytest.mark.parametrize("reason", ["scheduled", "catch-up", "manual"])
def test_every_kind_of_new_claim_can_be_late(driver: StoreDriver, reason: str, overlap: str) -> None:
    with driver.assert_unchanged():
        assert driver.claim(-71, max_late=60, reason=reason, overlap=overlap).outcome == "late"
    assert driver.claim(0, max_late=60, reason=reason, overlap=overlap).outcome == "won"


def test_claim_that_the_network_holds_up_for_minutes_starts_no_run(job):
    job.define()
    job.world.inject(Delivery(out_ms=400_000), "claim", times=1)
    job.start_instance()
    job.advance_to(420)
    assert job.world.sent("claim")
    assert (job.run(), job.starts()) == (None, [])


@pytest.mark.parametrize(("delay_ms", "wins"), [(65_000, True), (150_000, False)])
def test_claim_is_late_after_max_late_although_runs_are_kept_for_the_longer_catch_up(job, delay_ms, wins):
    job.define(max_late=60, catch_up=300)
    job.world.inject(Delivery(out_ms=delay_ms), "claim", times=1)
    instance = job.start_instance()
    job.advance_to(1)
    assert job.world.sent("claim")
    instance.kill()  # Otherwise it would catch the slot up with a new claim.
    job.advance_to(200)
    assert (job.run() is not None) == wins


@pytest.mark.parametrize(("max_late", "keep"), [(60.0, None), (60.0, 300.0), (300.0, 60.0), (0.0, 0.0)])
@pytest.mark.parametrize("offset_ms", [-2000, 0, 1, 3000])
def test_run_is_kept_while_a_late_claim_can_arrive(
    driver: StoreDriver, max_late: float, keep: float | None, offset_ms: int
) -> None:
    options = {"history_size": 0, "max_late": max_late, "keep": keep}
    driver.complete(0, **options)
    window = ms(round(max(max_late, keep or 0) * 1000)) + ms(TRIM_AGE_S * 1000)
    driver.set_now(driver.base + window + ms(offset_ms))
    at = (driver.store.now() - driver.base).total_seconds()
    response = driver.win(at, **options)
    young = response.now - driver.base <= window
    assert driver.slots() == ([0, at] if young else [at])


@pytest.mark.parametrize("options", [{"catch_up": 200}, {"catch_up": 0, "max_late": 200}], ids=str)
def test_instances_keep_the_runs_that_could_still_be_claimed_whatever_the_history_size(job, options):
    job.work = Work()
    job.start_first_run(every=30, history_size=0, **options)
    job.advance_to(330)
    assert job.run(0) is None
    assert all(job.run(slot) for slot in range(120, 331, 30))
