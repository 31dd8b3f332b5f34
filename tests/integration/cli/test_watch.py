"""The `watch` command and its change detection."""

import json
import re
from unittest import mock

import pytest

from leaselib import StoreError
from leaselib._util.formatting import escape
from leaselib.cli._commands.watch import fit_to_screen
from leaselib.cli._parser import parse_arguments
from leaselib.cli._rendering import changes as changes_module
from leaselib.cli._store import read_snapshot
from tests.support.operators.cli import HOSTILE_TEXT


def test_pipe_gets_one_table_or_json_for_each_poll(cli, db):
    db.add_run()
    result = cli("watch", db.url, "--count", "3", "--interval", "0.01")
    assert result.code == 0
    assert result.out.count("sync") == 1
    result = cli("watch", db.url, "--count", "3", "--interval", "0.01", "--json")
    assert [json.loads(line)["jobs"][0]["job"] for line in result.out.splitlines()] == ["sync"] * 3


def test_outage_and_recovery_are_reported_once(cli, db, monkeypatch):
    db.add_run()
    db.store.close()
    moved = db.path.with_name("moved.db")
    between_polls = [lambda: db.path.rename(moved), lambda: None, lambda: moved.rename(db.path)]
    monkeypatch.setattr("leaselib._util.clock.sleep", lambda seconds: between_polls.pop(0)())
    result = cli("watch", db.url, "--count", "4")
    assert result.code == 0
    (error,) = result.err.splitlines()
    assert db.path.name in error
    assert result.out.count("available again") == 1


def test_exit_code_reflects_last_poll(cli, db, monkeypatch):
    db.store.close()
    monkeypatch.setattr("leaselib._util.clock.sleep", lambda seconds: db.path.unlink())
    result = cli("watch", db.url, "--count", "2", "--json")
    assert result.code == 1
    assert [json.loads(line)["reachable"] for line in result.out.splitlines()] == [True, False]
    assert not db.path.exists()


def test_each_stage_of_a_run_is_reported_once(db):
    assert db.poll_changes() == []
    slot = db.add_run("sync", "running", ago=500, runner="a")
    assert db.poll_changes() == ["attempt 1 started on a: scheduled"]
    db.sql("UPDATE leaselib_runs SET lease_end_ms = started_ms")
    assert db.poll_changes() == ["lease expired on a"]
    assert db.poll_changes() == []
    db.add_run("sync", "running", ago=400, slot=slot, takeover_of=1, runner="b")
    assert db.poll_changes() == ["attempt 2 started on b: takeover from a"]
    assert db.store.release("sync", slot, "secret-token-2")
    assert db.poll_changes() == ["lease released by b"]
    assert db.poll_changes() == []
    db.add_run("sync", "failed", ago=300, slot=slot, takeover_of=2, runner="c", error="no")
    assert db.poll_changes() == ["attempt 3 started on c: hand-over from b", "failed after 1.0 s on c: no"]
    db.store.purge("sync")
    assert db.poll_changes() == []


@pytest.mark.slow
@pytest.mark.parametrize("new_runs", [1, 2, 30])
@pytest.mark.parametrize("unfinished", [0, 1, 2])
def test_all_runs_between_polls_are_reported_without_reading_other_jobs(db, new_runs, unfinished):
    db.add_run("other", ago=600)
    db.add_run("sync", ago=600)
    for number in range(unfinished):
        db.add_run("sync", "running", ago=500 - number)
    db.poll_changes()
    expected = []
    with mock.patch.object(db.store, "runs", wraps=db.store.runs) as read_runs:
        assert db.poll_changes() == []
        read_runs.assert_not_called()
        for number, run in enumerate(db.store.unfinished(["sync"])):
            assert db.store.finish("sync", run.slot, run.token, "failed", f"error {number}")
            expected.append(f"failed after 8 min on api-1: error {number}")
        for number in range(new_runs):
            db.add_run("sync", ago=400 - number, runner=f"r{number}")
            expected += [f"attempt 1 started on r{number}: scheduled", f"success after 1.0 s on r{number}"]
        assert db.poll_changes() == expected
        assert {call.args[0] for call in read_runs.call_args_list} == {"sync"}
    assert db.poll_changes() == []


def test_malformed_old_record_does_not_hide_new_run(db):
    db.add_run(ago=600)
    db.add_run(ago=500)
    db.sql("UPDATE leaselib_runs SET attempt = -1 WHERE token = 'secret-token-1'")
    db.poll_changes()
    db.add_run(ago=400, runner="b")
    assert db.poll_changes() == ["attempt 1 started on b: scheduled", "success after 1.0 s on b"]


def test_reset_and_malformed_record_are_reported_once(db):
    db.add_run()
    db.poll_changes()
    db.sql("UPDATE leaselib_meta SET epoch = '1-other'")
    assert db.poll_changes() == ["the store was reset or replaced"]
    db.sql("UPDATE leaselib_runs SET attempt = -1")
    (change,) = db.poll_changes()
    assert change.startswith("unreadable: ")
    assert db.poll_changes() == []


def test_overdue_job_is_reported_once(cli, db):
    db.add_instance("app-1", {"sync": "every 5 min"}, started_ago=0)
    assert db.poll_changes() == []
    assert cli("status", db.url, "--json").json()["jobs"][0]["overdue"] is None
    changes = []
    for _ in range(3):
        db.clock.offset_s += 600
        db.add_instance("app-1", {"sync": "every 5 min"}, started_ago=db.clock.offset_s)
        changes += db.poll_changes()
    (change,) = changes
    assert re.fullmatch("overdue since slot .*; no runs recorded", change)


def test_overrides_are_reported_when_set_and_cleared(cli, db):
    db.add_run()
    db.poll_changes()
    db.store.pause("sync", actor="ann", reason=f"moving {HOSTILE_TEXT}")
    db.store.reschedule("sync", "every 7 min", actor="bob")
    paused, rescheduled = db.poll_changes()
    assert paused.startswith("paused by ann at ")
    assert paused.endswith(f": moving {HOSTILE_TEXT}")
    assert rescheduled.startswith("rescheduled to every 7 min by bob at ")
    result = cli("status", db.url)
    assert f"    {escape(paused)}\n    {rescheduled}\n" in result.out
    assert "  paused  " in result.row("sync")
    db.store.resume("sync")
    db.store.reschedule("sync", None)
    assert db.poll_changes() == ["resumed", "restored the schedule defined in code"]


def test_instance_change_is_not_repeated_for_each_job(db):
    db.poll_changes()
    db.add_instance("app-1", dict.fromkeys(("sync", "import"), "every 9000 d"), started_ago=0)
    assert db.poll_changes() == ["instance app-1 is up"]
    db.clock.offset_s += 100
    assert db.poll_changes() == ["instance app-1 is down"]


def test_short_terminal_cycles_through_pages(monkeypatch):
    monkeypatch.setenv("LINES", "6")
    header = ["header", ""]
    table = ["JOB", "a", "b", " 1", " 2", "c"]
    pages = [fit_to_screen(header, table, index, "now") for index in range(4)]
    assert pages[0] == pages[3] == ["JOB", "a", "", "page 1 of 3  now"]
    assert [page[1:3] for page in pages[1:3]] == [["b", " 1"], [" 2", "c"]]
    assert fit_to_screen(header, table[:2], 1, "now") == header + table[:2]


def watch(db, *options):
    return read_snapshot(db.store, parse_arguments(["watch", *options], db.url))


def test_first_use_of_a_namespace_is_no_reset(db):
    after = watch(db)
    before = after._replace(clock=after.clock._replace(epoch=""))
    assert list(changes_module.snapshot_changes(db.store, before, after, 5)) == []


@pytest.mark.parametrize("options", [["--limit", "1"], ["--failed"]])
def test_history_of_a_job_that_enters_the_selection_is_no_news(db, options):
    db.add_run("other", "failed")
    for ago in (600, 500):
        db.add_run("sync", ago=ago)
    before = watch(db, *options)
    db.add_run("sync", "failed", ago=400, error="no")
    lines = changes_module.snapshot_changes(db.store, before, watch(db), 5)
    assert [line.rpartition("  ")[2] for line in lines] == [
        "attempt 1 started on api-1: scheduled",
        "failed after 1.0 s on api-1: no",
    ]


def test_all_runs_of_a_new_job_are_reported(db):
    db.poll_changes()
    for number in range(6):
        db.add_run(ago=400 - number)
    assert db.poll_changes().count("success after 1.0 s on api-1") == 6


def test_outage_while_the_history_is_read_fails_the_poll(db):
    before = watch(db)
    db.add_run()
    after = watch(db)
    with mock.patch.object(db.store, "runs", side_effect=StoreError("down")), pytest.raises(StoreError, match="down"):
        list(changes_module.snapshot_changes(db.store, before, after, 5))


def test_lasting_states_are_not_reported_again(db):
    db.add_instance("gone", {}, seen_ago=600)
    db.add_instance("app-1", {"sync": "every 5 min"})
    db.add_run("held")
    db.store.pause("held")
    db.poll_changes()
    db.add_run("sync", ago=3000)  # This changes the text about the overdue slots.
    assert db.poll_changes() == ["attempt 1 started on api-1: scheduled", "success after 1.0 s on api-1"]
    db.add_instance("gone", {})
    assert db.poll_changes() == ["instance gone is up"]
