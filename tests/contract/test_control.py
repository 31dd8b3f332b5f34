"""Pauses, schedule overrides, cancellation, result payloads and the entry table."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import Any

import pytest

from leaselib._model.checkpoints import encode_payload, encode_result
from leaselib._model.records import ClaimResponse
from leaselib._model.requests import (
    Cancel,
    Finish,
    GetJobStates,
    GetRun,
    Heartbeat,
    ListEntries,
    PutEntry,
    UpdateJobMetadata,
)
from leaselib._util.clock import to_ms
from tests.contract.store_driver import JOB, StoreDriver, reported_run

ACTOR = "ann"
REASON = 'a "quoted" ünicode\nreason'
HOURLY = "every 1 h"
DAILY = "cron '0 6 * * *' Europe/Paris"


def send(driver: StoreDriver, request: Any) -> Any:
    return driver.store.send_request(request, 10)


def update_metadata(driver: StoreDriver, **changes: Any) -> None:
    assert send(driver, UpdateJobMetadata(JOB, json.dumps(changes))) is True


def operator_metadata(driver: StoreDriver) -> dict[str, Any]:
    """Return the job's metadata without the keys that claims maintain."""
    (state,) = send(driver, GetJobStates((JOB,)))
    return {name: value for name, value in state.metadata.items() if name in ("paused", "schedule", "unknown_key")}


def cancel(driver: StoreDriver, response: ClaimResponse) -> Any:
    return send(driver, Cancel(JOB, to_ms(reported_run(response).slot), f"cancelled by {ACTOR}: {REASON}"))


@pytest.mark.parametrize("is_new_job", [True, False])
def test_pause_refuses_new_slots_but_not_takeovers_or_manual_runs(driver: StoreDriver, is_new_job: bool) -> None:
    running = None if is_new_job else driver.win(lease=5)
    update_metadata(driver, paused=[None, to_ms(driver.base), ACTOR, REASON])
    assert operator_metadata(driver) == {"paused": [None, to_ms(driver.base), ACTOR, REASON]}
    if running is not None:
        assert driver.heartbeat(running, lease=5) is True
        driver.expire(running)
        running = driver.win(takeover_of=1, lease=5)
        assert driver.finish(running)
    assert driver.claim(0.5).outcome == driver.claim(0.6, overlap="allow").outcome == "paused"
    assert driver.claim(0.5, reason="catch-up").outcome == "paused"
    assert driver.win(0.7, reason="manual")


def test_timed_pause_refuses_exactly_the_slots_before_its_end(driver: StoreDriver) -> None:
    update_metadata(driver, paused=[to_ms(driver.slot(0.5)), to_ms(driver.base), ACTOR, ""])
    assert driver.claim(0.499).outcome == "paused"
    assert driver.win(0.5)


def test_metadata_updates_merge_and_null_removes_a_key(driver: StoreDriver) -> None:
    update_metadata(driver, paused=[1, 2, ACTOR, REASON], unknown_key={"a": [1, "x"]})
    update_metadata(driver, schedule=[None, 5, ACTOR, REASON], paused=None)
    assert operator_metadata(driver) == {"schedule": [None, 5, ACTOR, REASON], "unknown_key": {"a": [1, "x"]}}
    driver.complete()
    assert operator_metadata(driver) == {"schedule": [None, 5, ACTOR, REASON], "unknown_key": {"a": [1, "x"]}}
    update_metadata(driver, schedule=None, unknown_key=None)
    assert operator_metadata(driver) == {}


def test_pause_survives_a_purge(driver: StoreDriver) -> None:
    driver.complete()
    update_metadata(driver, paused=[None, 2, ACTOR, REASON])
    driver.clock.advance(86_400)
    assert driver.store.purge(JOB) == 1
    assert operator_metadata(driver) == {"paused": [None, 2, ACTOR, REASON]}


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


def test_future_resume_or_reset_does_not_block_after_a_clock_correction(driver: StoreDriver) -> None:
    tomorrow_ms = to_ms(driver.slot(86_400))
    update_metadata(driver, paused=[tomorrow_ms, tomorrow_ms, ACTOR, ""], schedule=[None, tomorrow_ms, ACTOR, ""])
    assert driver.win(0.1)
    update_metadata(driver, paused=[tomorrow_ms + 1, tomorrow_ms, ACTOR, ""])
    assert driver.claim(0.2, overlap="allow").outcome == "paused"


def test_heartbeat_delivers_the_cancel_request(driver: StoreDriver) -> None:
    response = driver.win()
    assert cancel(driver, response) is True
    assert driver.run().status == "running"
    cancel_request = send(driver, Heartbeat(JOB, to_ms(driver.base), response.token, 30_000)).cancel_request
    assert cancel_request == f"cancelled by {ACTOR}: {REASON}"
    assert driver.heartbeat(response) is True
    assert driver.finish(response, "failed", cancel_request)
    assert (driver.run().status, driver.run().error) == ("failed", cancel_request)
    assert cancel(driver, response) is False


@pytest.mark.parametrize("cancel_first", [True, False])
@pytest.mark.parametrize("how", ["expired", "released", "superseded"])
def test_cancelled_run_without_a_runner_fails_and_is_not_taken_over(
    driver: StoreDriver, how: str, cancel_first: bool
) -> None:
    response = driver.win(lease=2)
    if cancel_first:
        assert cancel(driver, response) is True
    if how == "released":
        assert driver.release(response)
    else:
        driver.expire(response)
    if not cancel_first:
        assert cancel(driver, response) is True
    elif how == "expired":
        assert driver.claim(takeover_of=1).outcome == "interrupted"
    elif how == "superseded":
        assert driver.win(2.5)
    run = driver.run()
    assert (run.status, run.error, run.attempt) == ("failed", f"cancelled by {ACTOR}: {REASON}", 1)
    assert run.ended_at is not None
    assert driver.claim(takeover_of=1).outcome == "finished"
    assert driver.store.unfinished([JOB]) == ([driver.run(2.5)] if how == "superseded" and cancel_first else [])


def test_finish_stores_the_payload(driver: StoreDriver) -> None:
    payload = encode_payload(progress=(1, 2, REASON, 3), result=encode_result([1, REASON]))
    for at, status in ((0, "success"), (0.1, "failed")):
        response = driver.win(at)
        assert driver.heartbeat(response, checkpoint='{"page": 1}')
        assert (
            send(driver, Finish(JOB, to_ms(reported_run(response).slot), response.token, status, None, payload)) is True
        )
        assert (
            send(driver, Finish(JOB, to_ms(reported_run(response).slot), response.token, status, None, payload)) is True
        )
        (state,) = send(driver, GetJobStates((JOB,), counted=1))
        assert state.newest.checkpoint == payload
        run = driver.run(at)
        assert (run.checkpoint, run.progress, run.result) == (None, [1, 2, REASON, 3], [1, REASON])


def test_resent_claim_reports_the_cancel_request(driver: StoreDriver) -> None:
    response = driver.win()
    assert cancel(driver, response) is True
    again = driver.claim(token=response.token)
    assert (again.outcome, reported_run(again).error) == ("won", f"cancelled by {ACTOR}: {REASON}")


def test_late_finish_does_not_change_a_cancelled_run(driver: StoreDriver) -> None:
    response = driver.win(lease=2)
    driver.expire(response)
    assert cancel(driver, response) is True
    ended = driver.run()
    late_finish = Finish(JOB, to_ms(driver.base), response.token, "failed", "mine", '{"result":null}')
    assert send(driver, late_finish) is True
    record = send(driver, GetRun(JOB, to_ms(driver.base)))
    assert (driver.run(), record.checkpoint) == (ended, None)


def test_entries_are_listed_by_kind_in_write_order(driver: StoreDriver) -> None:
    assert send(driver, ListEntries("acts")) == []
    assert send(driver, PutEntry("acts", "b", REASON)) is False
    driver.clock.advance(1)
    since_ms = to_ms(driver.store.now())
    assert send(driver, PutEntry("acts", "a ü", "second")) is False
    assert send(driver, PutEntry("other", "b", "x")) is False
    entries = send(driver, ListEntries("acts"))
    assert [(name, text) for name, _, text in entries] == [("b", REASON), ("a ü", "second")]
    assert send(driver, ListEntries("acts", since_ms)) == entries[1:]
    assert send(driver, ListEntries("acts", entries[1][1] + 1)) == []
    driver.clock.advance(1)
    assert send(driver, PutEntry("acts", "b", None)) is True
    assert send(driver, PutEntry("acts", "unknown", None)) is False
    assert [(name, text) for name, _, text in send(driver, ListEntries("acts", since_ms))] == [
        ("a ü", "second"),
        ("b", REASON),
    ]
    assert send(driver, PutEntry("acts", "b", "")) is True
    assert [name for name, *_ in send(driver, ListEntries("acts"))] == ["a ü"]


def test_eviction_keeps_the_newest_and_all_recent_entries(driver: StoreDriver) -> None:
    for number in range(8):
        send(driver, PutEntry("acts", f"{number}", f"{number}", 3))
    assert len(send(driver, ListEntries("acts"))) == 8
    driver.clock.advance(timedelta(minutes=3).total_seconds())
    send(driver, PutEntry("acts", "8", "8", 3))
    assert [name for name, *_ in send(driver, ListEntries("acts"))] == ["6", "7", "8"]
