"""Slots that cannot start because they were deleted, are too late or are not due yet."""

from datetime import timedelta

import pytest

from tests.contract.store_driver import JOB, StoreDriver, ms, reported_run


@pytest.mark.parametrize(("overlap", "outcome"), [("skip", "superseded"), ("allow", "late")])
def test_slots_up_to_a_purged_slot_never_start(driver: StoreDriver, overlap: str, outcome: str) -> None:
    driver.complete(0, overlap=overlap)
    assert driver.store.purge(JOB) == 1
    responses = [driver.claim(at, overlap=overlap) for at in (0, -0.001, -5)]
    assert [(a.outcome, a.run) for a in responses] == [(outcome, None)] * 3
    assert driver.claim(0.001, overlap=overlap).outcome == "won"


def test_purge_remembers_the_highest_deleted_slot(driver: StoreDriver) -> None:
    for at in (0.2, 0, 0.4):
        driver.complete(at, overlap="allow")
    assert driver.store.purge(JOB) == 3
    assert [driver.claim(at).outcome for at in (0, 0.2, 0.4)] == ["superseded"] * 3
    assert driver.claim(0.401).outcome == "won"


@pytest.mark.parametrize("overlap", ["skip", "allow"])
def test_trim_watermark_in_the_future_does_not_prevent_a_takeover(driver: StoreDriver, overlap: str) -> None:
    older = driver.win(lease=7200, overlap=overlap)
    driver.clock.step(3600)
    driver.complete(3600, overlap="allow")
    assert driver.store.purge(JOB) == 1
    driver.clock.step(-3600)
    assert driver.release(older)
    taken = driver.claim(takeover_of=1, overlap=overlap)
    assert (taken.outcome, reported_run(taken).attempt) == ("won", 2)


@pytest.mark.parametrize(("overlap", "outcome"), [("skip", "superseded"), ("allow", "late")])
def test_trimmed_slot_never_starts_again(driver: StoreDriver, overlap: str, outcome: str) -> None:
    options = {"overlap": overlap, "history_size": 0, "max_late": 0}
    driver.complete(0, **options)
    driver.clock.advance(1000)
    driver.complete(1000, **options)
    assert driver.slots() == [1000]
    responses = [driver.claim(at, overlap=overlap, max_late=1e6) for at in (0, -5)]
    assert [(a.outcome, a.run) for a in responses] == [(outcome, None)] * 2


@pytest.mark.parametrize("spacing", [1, 100])
def test_slots_trimmed_together_never_start_again(driver: StoreDriver, spacing: int) -> None:
    driver.clock.advance(10_000)
    for first in (0, 4):
        slots = [n * spacing for n in range(first, first + 4)]
        for at in slots:
            driver.complete(at, overlap="allow", max_late=1e6)
        driver.complete(9_990 + first, overlap="allow", history_size=0)
        assert [driver.claim(at, overlap="allow", max_late=1e6).outcome for at in slots] == ["late"] * 4


def test_trim_watermark_survives_setting_the_clock_back(driver: StoreDriver) -> None:
    driver.clock.step(3600)
    driver.complete(3600)
    assert driver.store.purge(JOB) == 1
    driver.set_now(driver.base + timedelta(seconds=3600))
    driver.clock.step(-5)
    assert driver.claim(3600 - 4.5).outcome == "superseded"


def test_lateness_depends_on_max_late_and_not_on_keep(driver: StoreDriver) -> None:
    driver.clock.advance(200)
    assert driver.claim(0, max_late=60, keep=300).outcome == "late"
    assert driver.claim(0, max_late=300, reason="catch-up").outcome == "won"


def test_takeover_is_never_late(driver: StoreDriver) -> None:
    driver.win(0, max_late=0)
    driver.clock.advance(10_000)
    assert driver.claim(0, takeover_of=1, max_late=0).outcome == "won"


@pytest.mark.parametrize("ahead_ms", [-2000, 0, 999, 1000, 1001, 5000])
def test_claim_more_than_one_second_ahead_is_early(driver: StoreDriver, ahead_ms: int) -> None:
    slot = driver.slot(100)
    driver.set_now(slot - ms(ahead_ms))
    response = driver.claim(100)
    early = slot - response.now > ms(1000)
    assert response.outcome == ("early" if early else "won")
    if early:
        assert timedelta(seconds=response.wait) == slot - response.now
        assert response.run is None
        assert driver.store.runs(JOB) == []
        assert JOB not in driver.store.jobs()


def test_early_claim_wins_after_the_reported_wait(driver: StoreDriver) -> None:
    response = driver.claim(77)
    driver.clock.advance(response.wait)
    assert driver.claim(77).outcome == "won"
