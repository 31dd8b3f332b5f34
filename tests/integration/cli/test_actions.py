"""The `cancel`, `reschedule` and `audit` commands."""

import os
import re
import sys
from contextlib import closing, contextmanager

import pytest

from leaselib import (
    At,
    PostgresStore,
    open_store,
)
from leaselib.stores import default_actor
from leaselib.stores.postgres._schema import grants_sql
from tests.support.operators.cli import HOSTILE_TEXT, TerminalInput, assert_no_control_characters
from tests.support.servers import postgres_servers, redis_servers


def test_cancel_accepts_a_slot_from_its_own_error_message(cli, db):
    for ago in (300, 200, 100):
        db.add_run("sync", "running", ago=ago)
    result = cli("cancel", db.url, "sync", "12:00")
    assert (result.code, result.out) == (1, "")
    slot = result.err.partition("Unfinished slots: ")[2].split(", ")[1]
    assert cli("cancel", db.url, "sync", slot).out == f"Cancelled sync (slot {slot}) on api-1.\n"
    assert [run.error is not None for run in db.store.unfinished(["sync"])] == [False, True, False]


def test_cancel_defaults_to_all_unfinished_runs(cli, db):
    db.add_run(ago=300)
    assert cli("cancel", db.url, "sync") == (0, "Job sync is not running.\n", "")
    for ago in (200, 100):
        db.add_run("sync", "running", ago=ago)
    cancelled = cli("cancel", db.url, "sync", "--reason", "enough", "--actor", "ann", "--json").json()["cancelled"]
    assert "token" not in cancelled[0]
    assert {run.error for run in db.store.unfinished(["sync"])} == {"cancelled by ann: enough"}


@pytest.mark.parametrize(
    ("options", "schedule"),
    [
        (["--every", "5min"], "every 5 min"),
        (["--cron", "0 6 * * *"], "cron '0 6 * * *' UTC"),
        (["--cron", "0 6 * * *", "--tz", "Europe/Paris"], "cron '0 6 * * *' Europe/Paris"),
    ],
)
def test_schedule_override_applies_until_reset(cli, db, options, schedule):
    db.add_run()
    assert f"Rescheduled sync to {schedule}. Next run: " in cli("reschedule", db.url, "sync", *options).out
    assert db.store.status(["sync"])[0].rescheduled.schedule == schedule
    output = f"Job sync now uses the schedule defined in code.\nPrevious schedule: {schedule}.\n"
    assert cli("reschedule", db.url, "sync", "--reset") == (0, output, "")
    assert db.store.status(["sync"])[0].rescheduled is None


@pytest.mark.parametrize(
    ("options", "hint"),
    [
        ([], "one of the arguments"),
        (["--reset", "--every", "5min"], "not allowed with"),
        (["--every", "5min", "--tz", "UTC"], "--tz requires --cron"),
        (["--every", "5"], "Examples: 30s"),
        (["--every", "9000000d"], "Examples: 30s"),
        (["--cron", "whenever"], "whenever"),
        (["--cron", "0 6 * * *", "--tz", "Paris"], "Europe/Paris"),
    ],
)
def test_invalid_schedule_is_a_usage_error(cli, db, options, hint):
    db.add_run()
    result = cli("reschedule", db.url, "sync", *options)
    assert (result.code, result.out) == (2, "")
    assert hint in result.err


def test_audit_log_is_newest_first(cli, db):
    assert cli("audit", db.url) == (0, "The audit log is empty.\n", "")
    db.add_run("sync", "running")
    cli("pause", db.url, "sync", "--until", "2h", "--reason", HOSTILE_TEXT, "--actor", "ann")
    cli("reschedule", db.url, "sync", "--every", "5min")
    cli("cancel", db.url, "sync")
    output = cli("audit", db.url).out
    assert_no_control_characters(output)
    assert re.findall(r" sync +(\w+)", output) == ["cancel", "reschedule", "pause"]
    entries = cli("audit", db.url, "--json", "--limit", "2").json()["acts"]
    assert [entry["verb"] for entry in entries] == ["cancel", "reschedule"]
    assert {entry["by"] for entry in entries} == {default_actor()}
    assert os.environ.get("USER", "") in default_actor()


@contextmanager
def redis_owner_and_reader():
    with redis_servers.RedisServer() as server:
        commands = ["+eval", "+evalsha", "+time", "+get", "+hget", "+hmget", "+smembers", "+zrevrangebyscore"]
        commands += ["+zrangebyscore", "+zrangebylex", "+zlexcount", "+zcount", "+scard"]
        server.client().execute_command("ACL", "SETUSER", "reader", "on", ">pw", "~leaselib:*", "-@all", *commands)
        yield server.url(), server.url().replace("://", "://reader:pw@")


@contextmanager
def postgres_owner_and_reader():
    with postgres_servers.postgres_server() as server:
        PostgresStore(server.url()).create_schema()
        server.sql("CREATE ROLE reader LOGIN", grants_sql("leaselib", "reader", read_only=True))
        yield server.url(), server.url("reader")


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("server_urls", [redis_owner_and_reader, postgres_owner_and_reader])
def test_read_only_user_can_monitor_and_gets_one_line_errors_for_actions(cli, server_urls):
    with server_urls() as (owner_url, reader_url):
        with closing(open_store(owner_url)) as store:
            store.claim("sync", store.now(), "token", "app-1")
        for command_line in ("status", "instances", "audit", "runs sync", "watch --count 1"):
            assert cli(*command_line.split(), default_url=reader_url).code == 0
        for command_line in ("pause", "pause sync", "cancel sync", "reschedule sync --reset"):
            result = cli(*command_line.split(), default_url=reader_url)
            assert (result.code, result.out, result.err.count("\n")) == (1, "", 1)
            assert re.search("(?i)leaselib needs|grant", result.err)


def test_cancel_of_a_slot_says_that_no_run_is_unfinished(cli, db):
    db.add_run()
    assert cli("cancel", db.url, "sync", "12:00").err.endswith("Unfinished slots: none\n")


def test_purge_counts_only_live_leases_in_its_question(cli, db, monkeypatch):
    db.add_run("sync", "running", ago=50, lease=20)
    db.add_run("sync", "running", ago=40)
    monkeypatch.setattr(sys, "stdin", TerminalInput("n\n"))
    assert "Delete 2 unfinished runs (1 with a live lease)?" in cli("purge", db.url, "sync", "--force").err


def test_reset_needs_no_confirmation_and_leaves_no_override(cli, db, monkeypatch):
    db.add_instance("api-1", {"sync": "every 1 h"})
    db.store.reschedule("sync", At("2090-01-01T00:00Z"))
    monkeypatch.setattr(sys, "stdin", TerminalInput("n\n"))
    change = cli("reschedule", db.url, "sync", "--reset", "--json").json()
    assert (change["schedule"], change["next"], len(change["next_runs"])) == (None, None, 3)
    assert "reschedule: reset" in cli("audit", db.url).out


def test_preview_of_a_reset_to_an_unknown_or_ended_schedule(cli, db):
    db.add_run("unknown")
    db.add_instance("api-1", {"ended": "every 1 h until 2020-01-01T00:00:00Z"})
    assert "to the schedule defined in code." in cli("reschedule", db.url, "unknown", "--reset", "--dry-run").out
    assert "has no further slots" in cli("reschedule", db.url, "ended", "--reset", "--dry-run").out


def test_one_off_that_keeps_its_future_time_is_not_said_to_be_due(cli, db):
    db.store.put_job("mail:1", "mail", At("2090-01-01T00:00Z"))
    assert cli("reschedule", db.url, "mail:1", "--at", "2090-01-01T00:00Z").out.startswith("Rescheduled mail:1")


def test_audit_log_shows_a_dismissal_without_a_slot(cli, db):
    db.add_run("sync", "failed")
    assert cli("dismiss", db.url, "sync", "--all-failures").code == 0
    assert cli("audit", db.url).out.split()[-3:] == ["sync", "(failures)", "dismiss"]


@pytest.mark.parametrize("options", [["--dry-run"], []], ids=str)
def test_reschedule_says_once_that_a_month_gets_a_second_run(db, cli, options):
    last_slot = db.store.now().replace(day=1, hour=0, minute=0, second=0, microsecond=0)
    db.add_instance("api-1", {"sync": "cron '0 0 1 * *' UTC"})
    db.add_run("sync", slot=last_slot, ago=0, max_late=32 * 86_400)
    result = cli("reschedule", db.url, "sync", "--cron", "59 59 23 L * *", *options)
    assert result.err.count(f"gives the month {last_slot:%Y-%m} a second run") == 1
