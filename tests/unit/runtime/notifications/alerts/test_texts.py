"""Which events get an alert, and what it advises."""

import random
import shlex
import string
from dataclasses import replace

import pytest

from leaselib import Event
from leaselib._engine.runtime.notifications.alerts.findings import RemainingProblem
from leaselib._engine.runtime.notifications.alerts.texts import Incident, build_alert, format_alert
from leaselib._jobs.wording.exception_text import capture_failure
from leaselib._jobs.wording.missing_work import NEEDS_NO_RERUN
from leaselib._leases.records import IMPORT_RUNNER
from tests.support.records.job_records import START
from tests.support.records.job_states import M, run


def alert_for(name, reason=None, *, error=None, failure=None, record=None, handler=None):
    event = Event(name, "job", START, 1, None, "web-1", START, reason, error=error, handler=handler)
    return build_alert(Incident(event, failure, record), "program")


@pytest.mark.parametrize(("error", "has_alert"), [(None, True), (NEEDS_NO_RERUN, False)])
def test_lost_slot_that_needs_no_rerun_gets_no_alert(error, has_alert):
    assert (alert_for("skip", "missed", error=error) is not None) == has_alert


@pytest.mark.parametrize(
    ("record", "has_alert"),
    [
        (run(M), True),
        (run(2 * M, rerun_of=M), True),
        (run(M, reason="manual"), False),
        (run(M, reason="manual", runner=IMPORT_RUNNER), False),
    ],
)
def test_ctrl_c_gets_an_alert_only_if_it_leaves_a_slot_undone(record, has_alert):
    assert (alert_for("failed", failure=capture_failure(KeyboardInterrupt()), record=record) is not None) == has_alert


def test_only_the_last_try_gets_an_alert_and_it_selects_the_handler():
    failure = capture_failure(OSError())
    assert alert_for("failed", failure=replace(failure, has_next_try=True), handler="remind") is None
    alert = alert_for("failed", failure=replace(failure, gave_up_after=5), handler="remind")
    assert "gave up after try 5" in alert.summary
    assert "`leaselib rerun URL --missing --handler=remind`" in alert.rerun_advice


def test_hang_of_a_job_with_unknown_options_warns_of_another_call():
    assert "Another call will start" in alert_for("lost", "timeout", record=run(M, attempt=3)).advice


def test_alert_about_a_lock_says_to_end_the_transaction():
    assert alert_for("store_error", "locked").advice.startswith("End the transaction that holds the lock.")


@pytest.mark.parametrize(
    ("count", "is_delayed", "phrase"),
    [
        (10, True, "remains for 'mail:0', "),
        (11, True, "remains for at least 11 jobs, including 'mail:1', "),
        (50, False, "also concerns at least 49 jobs, including 'mail:39', "),
    ],
)
def test_alert_counts_the_jobs_that_it_cannot_list(count, is_delayed, phrase):
    alert = alert_for("failed")._replace(jobs=tuple(f"mail:{number}" for number in range(count)))
    _, text = format_alert(alert, RemainingProblem(alert.jobs), was_delayed=is_delayed, may_be_outdated=is_delayed)
    assert phrase in text


@pytest.mark.parametrize("quote", [str, repr, shlex.quote, str.encode])
def test_alert_hides_any_password_to_the_end_of_its_line(quote):
    rng = random.Random(0)
    for _ in range(200):
        password = "".join(rng.choices(string.punctuation + " k", k=5)).lstrip() + "hunter2"
        command = ["mysql", f"--password={quote(password)}"]
        error = f"OSError: {command} failed\nAccess denied"
        assert alert_for("failed", error=error).summary.endswith("--password=***\nAccess denied"), error


@pytest.mark.parametrize(("name", "reason"), [("failed", None), ("lost", "timeout")])
def test_delayed_alert_keeps_its_kind_but_does_not_name_the_exception_of_a_job_that_has_recovered(name, reason):
    alert = alert_for(name, reason, failure=capture_failure(KeyError()), handler="remind")
    findings = RemainingProblem(affected_jobs=("other",))
    subject, _ = format_alert(alert, findings, was_delayed=True, may_be_outdated=True)
    assert subject == ("remind failed" if name == "failed" else alert.subject)
