"""Which claims a schedule override refuses, and how updates of overrides and pauses merge."""

from leaselib._util.clock import to_ms
from tests.contract.operator_requests import ACTOR, REASON, operator_metadata, update_metadata
from tests.contract.store_driver import StoreDriver

HOURLY = "every 1 h"
DAILY = "cron '0 6 * * *' Europe/Paris"


def test_override_refuses_claims_from_other_schedules(driver: StoreDriver) -> None:
    update_metadata(driver, schedule=[DAILY, to_ms(driver.slot(0.3)), ACTOR, REASON])
    responses = {
        (schedule, at): driver.claim(at, overlap="allow", schedule=schedule).outcome
        for schedule in (None, HOURLY, DAILY)
        for at in (0.2, 0.4)
    }
    assert responses.pop((DAILY, 0.4)) == "won"
    assert set(responses.values()) == {"rescheduled"}
    assert driver.claim(0.1, reason="manual", overlap="allow").outcome == "won"
    update_metadata(driver, schedule=[None, to_ms(driver.slot(0.5)), ACTOR, REASON])
    assert driver.claim(0.45, overlap="allow", schedule=HOURLY).outcome == "rescheduled"
    assert driver.claim(0.6, overlap="allow", schedule=HOURLY).outcome == "won"


def test_metadata_updates_merge_and_null_removes_a_key(driver: StoreDriver) -> None:
    update_metadata(driver, paused=[1, 2, ACTOR, REASON], unknown_key={"a": [1, "x"]})
    update_metadata(driver, schedule=[None, 5, ACTOR, REASON], paused=None)
    assert operator_metadata(driver) == {"schedule": [None, 5, ACTOR, REASON], "unknown_key": {"a": [1, "x"]}}
    driver.complete()
    assert operator_metadata(driver) == {"schedule": [None, 5, ACTOR, REASON], "unknown_key": {"a": [1, "x"]}}
    update_metadata(driver, schedule=None, unknown_key=None)
    assert operator_metadata(driver) == {}
