"""What people do to jobs and runs, on every store: pausing, another schedule, cancelling, and the board."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import Any

import pytest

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
from tests.contract.bench import JOB, Bench, run_in

BY, WHY = "ann", 'a "quoted" ünicode\nreason'
HOURLY, DAILY = "every 1 h", "cron '0 6 * * *' Europe/Paris"


def ask(bench: Bench, call: Any) -> Any:
    """The answer to one call."""
    return bench.store.send_request(call, 10)


def steer(bench: Bench, **notes: Any) -> None:
    """Changes the job's notes."""
    assert ask(bench, UpdateJobMetadata(JOB, json.dumps(notes))) is True


def notes(bench: Bench) -> dict[str, Any]:
    """What is remembered of the job, but for what claims note."""
    (state,) = ask(bench, GetJobStates((JOB,)))
    return {name: value for name, value in state.notes.items() if name in ("paused", "schedule", "later")}


def cancel(bench: Bench, answer: ClaimResponse) -> Any:
    """Cancels that answer's run."""
    return ask(bench, Cancel(JOB, to_ms(run_in(answer).slot), f"cancelled by {BY}: {WHY}"))


# ---- pausing ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("new", [True, False])
def test_a_paused_job_starts_no_slot_whoever_asks_but_goes_on_with_what_it_has(bench: Bench, new: bool) -> None:
    under_way = None if new else bench.win(lease=5)
    steer(bench, paused=[None, to_ms(bench.base), BY, WHY])
    assert notes(bench) == {"paused": [None, to_ms(bench.base), BY, WHY]}
    if under_way is not None:
        assert bench.beat(under_way, lease=5) is True
        bench.expire(under_way)
        under_way = bench.win(takeover_of=1, lease=5)
        assert bench.finish(under_way)
    assert bench.claim(0.5).outcome == bench.claim(0.6, overlap="allow").outcome == "paused"
    assert bench.claim(0.5, reason="catch-up").outcome == "paused"
    assert bench.win(0.7, reason="manual")


def test_a_pause_ends_by_itself_or_when_somebody_ends_it_and_nothing_old_starts(bench: Bench) -> None:
    steer(bench, paused=[to_ms(bench.slot(0.5)), to_ms(bench.base), BY, ""])
    assert bench.claim(0.499).outcome == "paused"
    assert bench.win(0.5)


def test_notes_are_set_one_by_one_and_a_null_forgets_one(bench: Bench) -> None:
    steer(bench, paused=[1, 2, BY, WHY], later={"a": [1, "x"]})
    steer(bench, schedule=[None, 5, BY, WHY], paused=None)
    assert notes(bench) == {"schedule": [None, 5, BY, WHY], "later": {"a": [1, "x"]}}
    bench.ended()
    assert notes(bench) == {"schedule": [None, 5, BY, WHY], "later": {"a": [1, "x"]}}
    steer(bench, schedule=None, later=None)
    assert notes(bench) == {}


def test_what_was_set_outlives_a_purge(bench: Bench) -> None:
    bench.ended()
    steer(bench, paused=[None, 2, BY, WHY])
    bench.clock.advance(86_400)
    assert bench.store.purge(JOB) == 1
    assert notes(bench) == {"paused": [None, 2, BY, WHY]}


# ---- another schedule ------------------------------------------------------------------------------------------------


def test_claims_of_another_schedule_than_the_one_that_was_set_are_refused(bench: Bench) -> None:
    steer(bench, schedule=[DAILY, to_ms(bench.slot(0.3)), BY, WHY])
    answers = {
        (schedule, at): bench.claim(at, overlap="allow", schedule=schedule).outcome
        for schedule in (None, HOURLY, DAILY)
        for at in (0.2, 0.4)
    }
    assert answers.pop((DAILY, 0.4)) == "won"
    assert set(answers.values()) == {"rescheduled"}
    assert bench.claim(0.1, reason="manual", overlap="allow").outcome == "won"
    steer(bench, schedule=[None, to_ms(bench.slot(0.5)), BY, WHY])
    assert bench.claim(0.45, overlap="allow", schedule=HOURLY).outcome == "rescheduled"
    assert bench.claim(0.6, overlap="allow", schedule=HOURLY).outcome == "won"


def test_what_people_ended_or_changed_while_the_clock_ran_ahead_holds_nothing_up_once_it_is_right(bench: Bench) -> None:
    tomorrow_ms = to_ms(bench.slot(86_400))
    steer(bench, paused=[tomorrow_ms, tomorrow_ms, BY, ""], schedule=[None, tomorrow_ms, BY, ""])
    assert bench.win(0.1)
    steer(bench, paused=[tomorrow_ms + 1, tomorrow_ms, BY, ""])
    assert bench.claim(0.2, overlap="allow").outcome == "paused"


# ---- cancelling ------------------------------------------------------------------------------------------------------


def test_a_runner_is_told_with_its_next_heartbeat_that_its_run_was_cancelled(bench: Bench) -> None:
    answer = bench.win()
    assert cancel(bench, answer) is True
    assert bench.run().status == "running"
    told = ask(bench, Heartbeat(JOB, to_ms(bench.base), answer.token, 30_000))
    assert told == f"cancelled by {BY}: {WHY}"
    assert bench.beat(answer) is True
    assert bench.finish(answer, "failed", told)
    assert (bench.run().status, bench.run().error) == ("failed", told)
    assert cancel(bench, answer) is False


@pytest.mark.parametrize("first", [True, False])
@pytest.mark.parametrize("how", ["dies", "is stopped", "makes way"])
def test_a_cancelled_run_that_nobody_is_at_work_on_has_failed_and_is_not_taken_over(
    bench: Bench, how: str, first: bool
) -> None:
    """Whichever comes first."""
    answer = bench.win(lease=2)
    if first:
        assert cancel(bench, answer) is True
    if how == "is stopped":
        assert bench.release(answer)
    else:
        bench.expire(answer)
    if not first:
        assert cancel(bench, answer) is True
    elif how == "dies":
        assert bench.claim(takeover_of=1).outcome == "interrupted"
    elif how == "makes way":
        assert bench.win(2.5)
    run = bench.run()
    assert (run.status, run.error, run.attempt) == ("failed", f"cancelled by {BY}: {WHY}", 1)
    assert run.ended_at is not None
    assert bench.claim(takeover_of=1).outcome == "finished"
    assert bench.store.unfinished([JOB]) == ([bench.run(2.5)] if how == "makes way" and first else [])


def test_the_last_words_of_a_run_stay_with_it(bench: Bench) -> None:
    words = json.dumps({"result": [1, WHY]})
    for at, status in ((0, "success"), (0.1, "failed")):
        answer = bench.win(at)
        assert bench.beat(answer, checkpoint='{"page": 1}')
        assert ask(bench, Finish(JOB, to_ms(run_in(answer).slot), answer.token, status, None, words)) is True
        assert ask(bench, Finish(JOB, to_ms(run_in(answer).slot), answer.token, status, None, words)) is True
        (record, *_) = bench.store.open_connection().execute([GetJobStates((JOB,), 1)], 10)[0][0][3:4]
        assert json.loads(record.checkpoint) == {"result": [1, WHY]}


def test_a_claim_that_is_answered_again_tells_that_its_run_was_cancelled(bench: Bench) -> None:
    """Whoever sent it starts no handler then."""
    answer = bench.win()
    assert cancel(bench, answer) is True
    again = bench.claim(token=answer.token)
    assert (again.outcome, run_in(again).error) == ("won", f"cancelled by {BY}: {WHY}")


def test_the_last_words_of_a_runner_change_nothing_of_a_run_that_was_cancelled_when_it_was_over(bench: Bench) -> None:
    """It may say that it failed, too; what is stored of an ended run stays."""
    answer = bench.win(lease=2)
    bench.expire(answer)
    assert cancel(bench, answer) is True
    ended = bench.run()
    said = Finish(JOB, to_ms(bench.base), answer.token, "failed", "mine", '{"result":null}')
    assert ask(bench, said) is True
    (record,) = bench.store.open_connection().execute([GetRun(JOB, to_ms(bench.base))], 10)
    assert (bench.run(), record.checkpoint) == (ended, None)


# ---- the board -------------------------------------------------------------------------------------------------------


def test_the_board_keeps_what_is_posted_in_order_and_by_kind(bench: Bench) -> None:
    assert ask(bench, ListEntries("acts")) == []
    assert ask(bench, PutEntry("acts", "b", WHY)) is False
    bench.clock.advance(1)
    since_ms = to_ms(bench.store.now())
    assert ask(bench, PutEntry("acts", "a ü", "second")) is False
    assert ask(bench, PutEntry("other", "b", "x")) is False
    notices = ask(bench, ListEntries("acts"))
    assert [(name, text) for name, _, text in notices] == [("b", WHY), ("a ü", "second")]
    assert ask(bench, ListEntries("acts", since_ms)) == notices[1:]
    assert ask(bench, ListEntries("acts", notices[1][1] + 1)) == []
    bench.clock.advance(1)
    assert ask(bench, PutEntry("acts", "b", None)) is True
    assert ask(bench, PutEntry("acts", "unknown", None)) is False
    assert [(name, text) for name, _, text in ask(bench, ListEntries("acts", since_ms))] == [
        ("a ü", "second"),
        ("b", WHY),
    ]
    assert ask(bench, PutEntry("acts", "b", "")) is True
    assert [name for name, *_ in ask(bench, ListEntries("acts"))] == ["a ü"]


def test_of_many_notices_the_newest_stay_and_all_that_are_young(bench: Bench) -> None:
    for number in range(8):
        ask(bench, PutEntry("acts", f"{number}", f"{number}", 3))
    assert len(ask(bench, ListEntries("acts"))) == 8
    bench.clock.advance(timedelta(minutes=3).total_seconds())
    ask(bench, PutEntry("acts", "8", "8", 3))
    assert [name for name, *_ in ask(bench, ListEntries("acts"))] == ["6", "7", "8"]
