"""Status filters and limits, run details, reruns and stored jobs."""

import logging

import pytest

from leaselib import Every, Scheduler
from leaselib._util.formatting import format_time
from tests.support.operators.cli import HOSTILE_TEXT, assert_no_control_characters
from tests.support.schedulers.fast_polling import override_timing
from tests.support.waiting import until


@pytest.mark.slow
@pytest.mark.parametrize("state", ["failed", "overdue", "running", "paused"])
def test_status_counts_and_filters_by_state(cli, db, state):
    db.add_run("job-ok")
    db.add_run("job-failed", "failed")
    db.add_run("job-running", "running")
    db.add_run("job-paused")
    db.store.pause("job-paused")
    with db.clock.frozen(ago=3600):
        db.store.put_job("job-overdue", "remind", Every(minutes=1))
    assert "5 total, 1 failed, 1 overdue, 1 running, 1 paused" in cli("status", db.url).row("jobs")
    for name, expected in [((), 1), (("JOB-",), 1), ((f"job-{state}",), 1), (("job-ok",), 0)]:
        jobs = cli("status", db.url, *name, f"--{state}", "--json").json()["jobs"]
        assert [job["job"] for job in jobs] == [f"job-{state}"] * expected


@pytest.mark.slow
def test_status_says_when_it_omits_jobs_or_instances(cli, db):
    for number in range(101):
        db.store.put_job(f"job {number:03}", "remind", Every(days=1))
    for number in range(25):
        db.add_instance(f"api-{number}", {}, seen_ago=600)
    assert "Showing the first 100 jobs. Increase --limit" in cli("status", db.url, "--handler", "remind").out
    assert "job 100" in cli("status", db.url, "--limit", "101").out
    status = cli("status", db.url, "--json").json()
    assert (status["more_jobs"], len(status["instances"]), status["more_instances"]) == (False, 20, 5)
    status = cli("watch", db.url, "--json", "--count", "1", "--limit", "30").json()
    assert (len(status["jobs"]), status["more_jobs"], status["more_instances"]) == (30, True, 0)


def test_stored_job_is_shown_and_deleted(cli, db):
    db.store.put_job("remind:42", "remind", Every(days=1), kwargs={"text": HOSTILE_TEXT})
    db.add_run("sync")
    shown = cli("status", db.url).out
    assert 'stored job: handler remind, arguments {"text": ' in shown
    assert "no running instance has the handler remind" in shown
    assert_no_control_characters(shown)
    (job,) = cli("status", db.url, "remind:42", "--json").json()["jobs"]
    assert (job["handler"], job["kwargs"], job["handler_missing"]) == ("remind", {"text": HOSTILE_TEXT}, True)
    assert cli("delete", db.url, "remind:42") == (0, "Deleted remind:42.\n", "")
    assert (db.store.jobs(), db.store.audit_log()[0].action) == (["sync"], "delete")
    refused = cli("delete", db.url, "sync")
    assert (refused.code, "not a stored job" in refused.err) == (1, True)


def test_failed_run_is_explained_and_rerun(cli, db):
    slots = []
    scheduler = Scheduler(db.url, catch_up=0, log_tail=10)
    override_timing(scheduler, action_poll_interval_ms=20)

    @scheduler.every(days=36_500)
    def invoices(ctx):
        slots.append(ctx.slot)
        if len(slots) == 1:
            logging.getLogger("shop").warning("calling the bank %s", HOSTILE_TEXT)
            raise RuntimeError(HOSTILE_TEXT)

    with scheduler:
        until(lambda: db.store.instances_with_job("invoices"), "the registration")
        scheduler.run_now("invoices")
        until(lambda: db.store.runs("invoices")[0].ended_at, "the failure")
        slot = format_time(slots[0], db.store.now())
        result = cli("rerun", db.url, "invoices")
        assert (result.code, f"Rerunning slot {slot} of invoices" in result.out) == (0, True)
        rerun = cli("rerun", "invoices", slot, "--json", default_url=db.url).json()
    assert slots == [slots[0]] * 3

    detail = cli("runs", db.url, "invoices", slot).out
    assert_no_control_characters(detail)
    for text in ("attempt 1: failed", "in invoices", "WARNING shop: calling the bank", "rerun as slot"):
        assert text in detail
    assert f"rerun of slot {slot}" in cli("runs", db.url, "invoices", rerun["slot"]).out
    (failed,) = cli("runs", db.url, "invoices", "--failed", "--json").json()["runs"]
    assert (failed["slot"], failed["reruns"][-1]["slot"]) == (rerun["rerun_of"], rerun["slot"])
    assert ("RuntimeError" in failed["traceback"], failed["logs"][0]["logger"]) == (True, "shop")
    assert f"rerun slot {slot}" in cli("audit", db.url).out


@pytest.mark.parametrize("command", ["runs", "rerun"])
@pytest.mark.parametrize(("slot", "code"), [("2020-01-01 00:00:00Z", 1), ("wrong file", 2)])
def test_unknown_slot_is_an_error(cli, db, command, slot, code):
    db.add_run()
    assert cli(command, db.url, "sync", slot).code == code


@pytest.mark.parametrize("arguments", [(), ("sync", "--all")])
def test_cancel_needs_either_a_job_or_all(cli, db, arguments):
    db.add_run("sync", "running")
    assert cli("cancel", db.url, *arguments).code == 2
    assert db.store.unfinished(["sync"])[0].error is None
