"""A form that drops work counts it, and drops no more than that."""

import html

import pytest

from leaselib import At, Every
from leaselib._monitoring import slot_errors
from leaselib.cli import run_command
from tests.support.operators.dashboard import forms_for
from tests.support.records.job_records import HOUR

pytestmark = pytest.mark.slow

JOBS = [f"sync:{number}" for number in range(4)]


def open_row(site):
    (url,) = site.open("/failures").findall(r'href="([^"]*)">and \d+ more')
    return site.open("/" + html.unescape(url))


def fail_with_two_errors(site, kind):
    for name in JOBS:
        if kind == "stored":
            site.scheduler.put_job(name, "mail", Every(hours=1))
        else:
            site.scheduler.add(lambda ctx: site.work(ctx), Every(hours=1), name=name)
    site.advance(seconds=1)
    for error, hours in [(KeyError("iban"), 3), (ConnectionError("no route"), 2)]:
        site.errors |= dict.fromkeys(JOBS, error)
        site.advance(hours=hours)
    site.errors.clear()


@pytest.mark.parametrize("kind", ["stored", "in code"])
def test_dismissing_a_row_keeps_and_shows_the_slots_with_another_error(site, kind):
    fail_with_two_errors(site, kind)
    assert "KeyError: 'iban'" in site.open("/failures").text
    page = open_row(site)
    assert "This dismisses 8 failed slots of 4 jobs" in page.text
    assert "It keeps 12 failed slots" in page.text
    assert "Dismissed 8 failed slots of 4 jobs. Back to the failures" in site.submit(page, "dismiss_all_failures").text
    failures = site.open("/failures").text
    assert ("KeyError: 'iban'" in failures, "no route" in failures) == (True, False)
    assert {tuple(slot.hour for slot in site.scheduler.view(name).failed_slots) for name in JOBS} == {(2, 3, 4)}

    site.done.clear()
    site.submit(site.submit(site.open("/"), "rerun_all_missing"), "rerun_all_missing")
    site.advance(minutes=5)
    assert sorted(site.done) == sorted(JOBS * 3)


def test_row_of_a_failed_extra_run_keeps_every_failed_slot(site):
    fail_with_two_errors(site, "stored")
    site.errors |= dict.fromkeys(JOBS, ValueError("extra"))
    for name in JOBS:
        site.store.run_now(name)
    site.advance(minutes=1)
    page = open_row(site)
    assert "This dismisses 0 failed slots" in page.text
    site.submit(page, "dismiss_all_failures")
    assert {len(site.scheduler.view(name).failed_slots) for name in JOBS} == {5}
    assert "extra" not in site.open("/failures").text


def test_count_is_marked_if_not_all_jobs_were_reviewed(site, monkeypatch):
    fail_with_two_errors(site, "stored")
    monkeypatch.setattr(slot_errors, "MAX_REVIEWED_JOBS", 1)
    page = open_row(site)
    assert "This dismisses 5+ failed slots of 4 jobs" in page.text
    assert "Dismissed 8 failed slots" in site.submit(page, "dismiss_all_failures").text


def command(site, capsys, *arguments):
    run_command(arguments, "memory://", site.store)
    return " ".join(capsys.readouterr().out.split())


def test_commands_show_the_earlier_error_and_count_what_they_dismiss(site, capsys, monkeypatch):
    fail_with_two_errors(site, "stored")
    assert "KeyError: 'iban'" in command(site, capsys, "failures").partition("EARLIER SLOTS HANDLER JOB 12 mail")[2]
    questions = []
    monkeypatch.setattr("leaselib.cli._interaction.is_interactive", lambda: True)
    monkeypatch.setattr("leaselib.cli._interaction.confirm", lambda question: not questions.append(question))
    assert "in total: 20 failed slots" in command(site, capsys, "dismiss", "--all-failures")
    assert questions == ["Dismiss 20 failed slots of 4 jobs (failures)?"]


def test_lists_of_failures_point_to_lost_slots(site, capsys):
    assert "lost" not in site.open("/failures").text + command(site, capsys, "failures")
    site.stay_down_for(3)
    assert 'href="./?filter=lost"' in site.open("/failures").body
    for text in (site.open("/failures").text, command(site, capsys, "failures")):
        assert "No failed jobs found. 1 job has lost slots" in text
    assert "lost" not in site.open("/failures?handler=mail").text


def put_tries(site, names, error="down"):
    site.errors |= dict.fromkeys(names, OSError(error))
    site.scheduler.put_jobs((name, "retried", At(site.store.now())) for name in names)


@pytest.fixture
def tries(site):
    site.scheduler.handler("retried", retry_on=OSError, retry_delay=HOUR)(lambda ctx: site.work(ctx))
    put_tries(site, JOBS)
    site.advance(minutes=1)


@pytest.mark.usefixtures("tries")
def test_waiting_tries_are_listed_counted_and_deleted_without_those_of_a_backlog(site):
    site.store.pause(handler="retried")
    put_tries(site, ["backlog"])
    site.advance(minutes=1)
    page = open_row(site)
    assert all(name in page.text for name in JOBS)
    assert "This deletes 4 jobs" in forms_for(page, "cancel_tries")[0]
    site.advance(seconds=1)
    site.store.resume(handler="retried")
    site.advance(minutes=1)
    assert len(site.scheduler.waiting_tries()) == 5
    assert "Deleted 4 jobs. Back to the failures" in site.submit(page, "cancel_tries").text
    assert "of 1 job to now" in site.submit(site.open("/failures"), "start_tries").text


@pytest.mark.usefixtures("tries")
def test_deletion_is_refused_if_more_tries_have_the_error_than_it_has_counted(site):
    put_tries(site, ["other"], "full")
    site.advance(minutes=1)
    page = open_row(site)
    site.errors["other"] = OSError("down")
    site.advance(minutes=70)
    assert "5 jobs now wait with this error, but the form has counted 4" in site.submit(page, "cancel_tries").text
    assert len(site.scheduler.waiting_tries()) == 5
