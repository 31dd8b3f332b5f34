"""`status`, the dashboard and alerts report the same problems for a job in each state."""

import re
from unittest import mock

import pytest

from leaselib import At, overview
from leaselib._engine.runtime.notifications.alerts.findings import examine
from leaselib._monitoring.problems import Status, job_problems
from leaselib._util.clock import to_ms
from leaselib.cli import run_command
from tests.support.operators.dashboard import fetch
from tests.support.operators.dashboards import dashboard
from tests.support.records.job_records import HOUR, START, Records

ALERT_KINDS = ("failed", "skip", "overdue", "blocked", "hang")


def run_slot(records, hour, status="success", **options):
    records.set_time(hour)
    records.run("sync", status, **options)
    records.update("sync", due=to_ms(records.now + HOUR))


def stay_healthy(records):
    run_slot(records, 2)


def fail(records):
    run_slot(records, 2, "failed", error="HTTP 503")


def fail_with_covers_missed(records):
    records.register("sync", covers_missed=True)
    fail(records)


def lose_a_slot(records):
    run_slot(records, 3)
    records.lose("sync", START + 2 * HOUR)


def lose_a_covered_slot(records):
    records.register("sync", covers_missed=True)
    records.set_time(2, 30)
    records.update("sync", due=to_ms(START + 3 * HOUR))
    records.lose("sync", START + 2 * HOUR)


def hang(records):
    run_slot(records, 2, None)
    records.start("b", hung_calls=(("sync", to_ms(records.now)),))


def hang_too_often(records):
    records.start("b", blocked=("sync",))


def time_out(records):
    records.register("sync", max_runtime_ms=1000)
    run_slot(records, 2, None)
    records.set_time(2, 0, 5)


def block(records):
    run_slot(records, 2, None, lease=20_000)
    records.set_time(4, 30)


def fall_behind(records):
    records.set_time(2, 30)


def lose_the_instance(records):
    records.start("other", group="other")
    records.stop("a")


def pause_without_an_instance(records):
    records.store.pause("sync")
    lose_the_instance(records)


def disagree(records):
    records.start("b", group="v2")
    records.register("sync", holder="v2", max_attempts=9)


@pytest.fixture
def records():
    records = Records()
    records.start("a", handlers=("remind",))
    records.register("sync")
    run_slot(records, 1)
    return records


def status_text(records, capsys):
    assert run_command(["status"], "memory://", records.store) == 0
    return " ".join(capsys.readouterr().out.split())


def page_text(records, url, **options):
    text = " ".join(fetch(dashboard(records.store, **options), url).text.split())
    return text.replace(" .", ".")  # The tag at the end of a time has become a space.


def banner_line(records):
    (line,) = fetch(dashboard(records.store)).findall('<p class="line">(.*?)</p>')
    return re.sub("<.*?>", "", line)


@pytest.mark.parametrize(
    ("incident", "statuses", "banner", "alerts"),
    [
        (stay_healthy, [], "All is well", []),
        (pause_without_an_instance, [], "All is well", []),
        (fail, [Status.FAILED, Status.NEEDS_A_RERUN], "sync needs a rerun", ["failed", "skip"]),
        (fail_with_covers_missed, [Status.FAILED, Status.MISSING_WORK], "sync has failed", ["failed", "skip"]),
        (lose_a_slot, [Status.NEEDS_A_RERUN], "sync needs a rerun", ["failed", "skip"]),
        (lose_a_covered_slot, [Status.MISSING_WORK], "sync has missing work", ["failed", "skip"]),
        (hang, [Status.HUNG], "sync is hung", ["failed", "hang"]),
        (hang_too_often, [Status.HUNG], "sync is hung", ["failed", "hang"]),
        (time_out, [Status.TIMED_OUT], "sync has timed out", []),
        (block, [Status.BLOCKED], "sync is blocked", ["blocked"]),
        (fall_behind, [Status.OVERDUE], "sync is overdue", ["overdue"]),
        (lose_the_instance, [Status.NO_INSTANCE], "sync has no instance", []),
        (disagree, [Status.INSTANCES_DISAGREE], "sync differs between instances", []),
    ],
)
def test_every_interface_reports_the_same_problems(records, capsys, incident, statuses, banner, alerts):
    incident(records)
    (job,) = overview(records.store, ["sync"])
    problems = job_problems(job, records.now)
    assert list(problems) == statuses
    assert banner_line(records) == banner

    status, home, page = status_text(records, capsys), page_text(records, "/"), page_text(records, "/job?name=sync")
    for problem in problems.values():
        assert problem.summary in status
        assert problem.summary[1:] in page  # A page capitalizes it.
        assert problem.remedy in page
        first_step = problem.remedy.partition(". ")[0]
        assert first_step in status
        assert first_step in home
    for text in (status, home):
        assert ("--missing" in text) == (Status.NEEDS_A_RERUN in problems)
    for text in (status, home, page):
        assert ("After a restart" in text) == any(kind.may_need_restart for kind in problems)
        assert ("no running instance has" in text.lower() or "has no instance" in text) == (
            Status.NO_INSTANCE in problems
        )

    remaining = [
        kind for kind in ALERT_KINDS if examine(records.store, mock.Mock(kind=kind, jobs=("sync",))).affected_jobs
    ]
    assert remaining == alerts


def test_job_that_an_instance_cannot_run_is_a_problem_before_it_is_overdue(records, capsys):
    records.put("mail", At(START + 9 * HOUR))
    records.update("mail", unrunnable=["1", "unknown argument 'user'"])
    assert banner_line(records) == "mail cannot run on some instance"
    assert "cannot run it: unknown argument 'user'" in status_text(records, capsys)
    for url in ("/?filter=all", "/job?name=mail"):
        assert "cannot run it: unknown argument 'user'" in page_text(records, url)
        assert "unknown argument" not in page_text(records, url, details=False)


@pytest.mark.parametrize("busy", [3, 4])
def test_busy_threads_are_reported_only_if_none_is_free(capsys, busy):
    records = Records()
    records.start("a", busy_workers=busy)
    records.register("sync")
    for text in (status_text(records, capsys), page_text(records, "/"), page_text(records, "/instances")):
        assert ("Every thread was busy" in text) == (busy == 4)


def test_outage_is_reported_even_if_no_instance_has_left_a_report(capsys):
    records = Records()
    records.register("sync")
    for text in (status_text(records, capsys), page_text(records, "/"), page_text(records, "/?filter=all")):
        assert "No instance is running" in text
        assert "Start your application or worker." in text
