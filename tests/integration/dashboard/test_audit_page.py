"""The audit log keeps the actions of operators, whatever the application does, and names each job in full."""

import pytest

from leaselib import At
from leaselib._engine.runtime.housekeeping.overdue import find_overdue
from leaselib._leases.formats.audit import ActionRecord
from leaselib._operations import audit_log
from leaselib.cli import run_command
from leaselib.cli._commands import audit
from tests.support.records.job_records import HOUR

ACTIONS = {
    "dashboard": lambda site: site.submit(site.open("/job?name=later"), "delete", why="spam"),
    "command": lambda site: run_command(["cancel", "later", "--reason", "spam"], "memory://", site.store),
    "Python": lambda site: site.scheduler.pause("later", reason="spam"),
}


def withdraw_reminder(site):
    name = site.scheduler.enqueue("mail", delay=HOUR)
    site.scheduler.cancel(name)
    return name


@pytest.mark.slow
@pytest.mark.parametrize("origin", ACTIONS)
def test_action_outlasts_the_applications_withdrawals(site, capsys, origin):
    site.scheduler.put_job("later", "mail", At(site.store.now() + HOUR))
    ACTIONS[origin](site)
    for _ in range(2):
        site.advance(minutes=3)
        names = [withdraw_reminder(site) for _ in range(60)]
    page = site.open("/audit")
    operators, _, application = page.text.partition("Calls of the application")
    assert "spam" in (application if origin == "Python" else operators)
    assert page.text.count("spam") == 1
    assert f"deleted {names[-1]} (was once" in application
    assert "The store keeps the last 500 actions of operators" in page.text
    assert [entry.reason for entry in site.store.audit_log(1000)][-1] == "spam"

    capsys.readouterr()
    run_command(["audit"], "memory://", site.store)
    output = capsys.readouterr().out
    assert ("spam" in output) == (origin != "Python")
    assert "more not shown" in output


def test_operators_actions_have_a_limit_that_the_command_states(site, monkeypatch):
    assert audit_log.RETENTION_NOTE in " ".join(audit.__doc__.split())
    monkeypatch.setattr(audit_log, "_LIMITS", dict.fromkeys(audit_log._LIMITS, 2))
    for reason in "abc":
        site.advance(minutes=3)
        run_command(["pause", "bill", "--reason", reason], "memory://", site.store)
    assert [entry.reason for entry in site.store.audit_log()] == ["c", "b"]


def test_housekeeping_trims_the_calls_that_were_made_in_transactions(site):
    for reasons in (["old"] * 5, ["new"] * 100):
        for reason in reasons:
            record = ActionRecord(job="bill", action="resume", actor="app", reason=reason)
            site.store.send_requests(audit_log.entries_for(record, trim=False))
        site.advance(minutes=3)
    withdraw_reminder(site)  # This trims the originals, but not their copies.
    site.advance(hours=1)
    list(find_overdue(site.store, lambda: True))  # A simulation does no housekeeping.
    assert [entry.reason for entry in site.store.audit_log(1000) if entry.job == "bill"] == ["new"] * 100
