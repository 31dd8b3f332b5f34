"""The one-offs that wait for a later try are listed, started and withdrawn together, wherever they are in the store."""

import io
import re
from datetime import timedelta
from itertools import pairwise

import pytest

from leaselib import At, ConfigurationError, Scheduler
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import PutEntry
from leaselib._monitoring import try_search
from leaselib._monitoring.listing import JobListing
from leaselib._monitoring.reports import waiting_tries as screens
from leaselib.dashboard._actions import tries as dashboard_actions
from tests.missing_work.mail_site import MINUTE, OUTAGE, mail_site
from tests.support.operators.dashboard import fetch, submit_form
from tests.support.waiting import until

TYPO = "no such user"


@pytest.fixture
def site(capsys):
    """Return a site after an outage. Three mails wait an hour because of that, and two because of their address."""
    with mail_site(capsys, retry_delay="1h") as site:
        site.outage = OUTAGE
        site.mails, site.typos = site.enqueue(3), site.enqueue(2, error=TYPO)
        site.simulation.advance(minutes=1)
        site.outage = None
        yield site


def counts(site):
    """Return the number of waiting tries according to each way of listing them."""
    heading = re.search(r"(\d+) jobs? waiting for another try", site.page("/failures"))
    return {
        len(site.scheduler.waiting_tries()),
        site.command("rerun", "--tries", "--dry-run", "--json")["matched"],
        sum(len(group["jobs"]) for group in site.command("failures", "--json")["waiting_tries"]),
        int(heading[1]) if heading else 0,
    }


def press(site, action, index):
    app = site.dashboard()
    return submit_form(app, fetch(app, "/failures"), action, index)


PAUSES = {
    "no pause": lambda site: None,
    "all jobs": lambda site: site.scheduler.pause(),
    "all jobs, for days": lambda site: site.scheduler.pause(until=timedelta(days=3)),
    "the handler": lambda site: site.command("pause", "--handler", "mail"),
    "one job": lambda site: site.scheduler.pause(site.mails[0]),
    "one job, for days": lambda site: site.scheduler.pause(site.mails[0], until=timedelta(days=3)),
}


@pytest.mark.slow
@pytest.mark.parametrize(("pause", "reminders"), [("all jobs", 1_100), *((pause, 60) for pause in PAUSES)])
def test_every_list_finds_the_tries_behind_other_jobs_in_any_pause(site, pause, reminders):
    site.enqueue()  # A success, so that the instance's report no longer names the failed jobs.
    site.simulation.advance(minutes=1)
    site.put_reminders(reminders, 10 * MINUTE)
    PAUSES[pause](site)
    assert counts(site) == {5}


def test_paused_tries_are_found_although_no_instance_names_their_handler(site):
    site.scheduler.pause()
    site.scheduler.stop()
    (instance,) = site.store.instances()
    site.store.send_request(PutEntry(EntryKind.INSTANCES, instance.report.entry_name, ""))  # This deletes it.
    assert site.store.instances() == []
    assert counts(site) == {5}


@pytest.mark.slow
def test_screens_admit_their_limit_and_the_command_that_they_name_has_none(site, monkeypatch):
    for module in (screens, dashboard_actions):
        monkeypatch.setattr(module, "SCREEN_LIMIT", 10)
    site.put_reminders(40, 10 * MINUTE)
    for text in (site.command("failures"), site.page("/failures"), site.page("/failures?handler=mail")):
        assert OUTAGE in text  # The instance's report names some of the jobs.
        assert re.search("there may be more tries.*--tries --dry-run", text)
    assert site.command("failures", "--json")["more_tries"]
    assert "may be more" not in site.page("/failures?handler=sms")
    assert "may be more" in press(site, "start_tries", 0).text
    assert site.command("rerun", "--tries", "--dry-run", "--json")["matched"] == 5


@pytest.mark.slow
def test_screens_do_not_read_the_reminders_of_later_days(site):
    site.put_reminders(60, timedelta(days=2))
    listing = JobListing(site.store._bind(5), None)
    assert screens.tries_by_error(listing).searched == try_search.NEXT_JOBS
    assert try_search.find_tries(listing, "mail").searched == 65


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bytes_per_trip", "sizes"), [(try_search.BYTES_PER_ROUND_TRIP, [10, 55]), (1, [10] * 6 + [5])]
)
def test_search_reads_as_many_records_at_once_as_their_size_allows(site, monkeypatch, bytes_per_trip, sizes):
    monkeypatch.setattr(try_search, "JOBS_PER_READ", 10)
    monkeypatch.setattr(try_search, "BYTES_PER_ROUND_TRIP", bytes_per_trip)
    site.put_reminders(60, 10 * MINUTE)
    read = [0]
    found = try_search.find_tries(JobListing(site.store._bind(5), None), None, 100, lambda count, _: read.append(count))
    assert [after - before for before, after in pairwise(read)] == sizes
    assert len(found.jobs) == 5


STARTS = {
    "Python": lambda site: site.scheduler.waiting_tries(handler="mail", error="DOWN").run_now(),
    "a group's text": lambda site: site.scheduler.waiting_tries(
        error=site.scheduler.waiting_tries().groups[0].error
    ).run_now(),
    "command": lambda site: site.command("rerun", "--tries", "--error", "down"),
    "dashboard": lambda site: press(site, "start_tries", 1),
}


@pytest.mark.parametrize("start", STARTS)
def test_starting_one_error_runs_its_jobs_once_and_no_others(site, start):
    site.put_reminders(1, timedelta(days=1))
    STARTS[start](site)
    site.simulation.advance(minutes=1)
    assert sorted(site.sent) == site.mails
    assert [site.scheduler.view(name).next_try for name in site.typos] == [2, 2]
    assert [entry.action for entry in site.store.audit_log()] == ["run"]
    site.simulation.advance(minutes=61)
    assert sorted(site.sent) == site.mails


CANCELS = {
    "Python": lambda site: site.scheduler.waiting_tries(error=TYPO).cancel(),
    "command": lambda site: site.command("cancel", "--tries", "--error", TYPO, "--yes"),
    "dashboard": lambda site: press(site, "cancel_tries", 1),
}


@pytest.mark.parametrize("cancel", CANCELS)
def test_withdrawing_one_error_deletes_its_jobs_and_leaves_no_missing_work(site, cancel, caplog):
    CANCELS[cancel](site)
    assert [site.scheduler.get_job(name) for name in site.typos] == [None, None]
    assert "missing work" not in caplog.text
    site.simulation.advance(minutes=61)
    assert (sorted(site.sent), site.alerts) == (site.mails, [])
    assert "All is well" in site.page()


def test_first_page_leads_to_the_tries_after_the_outage(site):
    assert 'href="failures?handler=mail"' in fetch(site.dashboard()).body


def test_one_form_starts_the_tries_of_every_error(site):
    assert "Moved the next try of 5 jobs" in press(site, "start_tries", 0).text


def test_repeated_start_uses_only_one_try(site):
    assert [site.scheduler.waiting_tries(error=TYPO).run_now() for _ in range(2)] == [2, 0]
    site.simulation.advance(minutes=1)
    assert [site.scheduler.view(name).next_try for name in site.typos] == [3, 3]


def test_try_that_is_started_in_a_pause_runs_when_the_pause_ends(site):
    site.scheduler.pause()
    assert "starts when its pause ends" in site.command("rerun", "--tries")
    site.simulation.advance(minutes=5)
    assert site.sent == []
    site.scheduler.resume()
    site.simulation.advance(minutes=1)
    assert sorted(site.sent) == site.mails


@pytest.mark.parametrize("action", ["run_now", "cancel"])
def test_job_that_has_changed_since_the_listing_is_left_alone(site, action):
    tries = site.scheduler.waiting_tries(error="down")
    sent, moved, _ = site.mails
    site.scheduler.run_now(sent)
    site.scheduler.put_job(moved, "mail", At(site.simulation.now + timedelta(days=1)))
    before = [site.scheduler.get_job(name) for name in (sent, moved)]
    assert getattr(tries, action)() == 1
    assert [site.scheduler.get_job(name) for name in (sent, moved)] == before


def test_form_deletes_no_job_that_has_begun_to_fail_since_its_page_was_shown(site):
    site.scheduler.put_job("reminder", "mail", At(site.simulation.now + 2 * MINUTE), kwargs={"error": TYPO})
    app = site.dashboard()
    page = fetch(app, "/failures")
    site.simulation.advance(minutes=1)
    (new,) = site.enqueue(error=TYPO)
    site.simulation.advance(minutes=2)
    assert "Deleted 2 jobs." in submit_form(app, page, "cancel_tries", 1).text
    assert [site.scheduler.view(name).next_try for name in ("reminder", new)] == [2, 2]


@pytest.mark.parametrize("action", ["start_tries", "cancel_tries"])
def test_form_changes_only_the_jobs_that_its_user_may_change(site, action):
    app = site.dashboard(lambda _environ, _action, job: job in ("*", site.mails[0]) and "ann")
    assert re.search(r"(Moved the next try of|Deleted) 1 job\b", submit_form(app, fetch(app, "/failures"), action).text)


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("cancel --tries", 1),
        ("cancel --tries --error= --yes", 2),
        ("cancel --tries --handler= --yes", 2),
        ("cancel --handler=mail --yes", 2),
        ("cancel --tries --all --yes", 2),
        ("cancel --all", 0),
        ("rerun --tries --dry-run", 0),
        ("rerun --tries --handler=sms", 0),
        ("rerun --tries --prefix=other", 0),
        ("rerun --tries --missing", 2),
        ("rerun --missing --handler=mail", 0),
    ],
)
def test_unconfirmed_mistaken_and_unrelated_commands_change_no_try(site, monkeypatch, line, code):
    monkeypatch.setattr("sys.stdin", io.StringIO())
    before = site.store.job_states(site.mails, 1)
    site.command(*line.split(), code=code)
    assert site.store.job_states(site.mails, 1) == before


@pytest.mark.parametrize("error", ["", " ", 451, OSError])
def test_error_that_is_no_text_is_refused(site, error):
    with pytest.raises(ConfigurationError, match="such as '451', got"):
        site.scheduler.waiting_tries(error=error)


def test_lists_of_waiting_jobs_tell_tries_from_first_runs(site):
    site.put_reminders(1, 10 * MINUTE)
    for text in (site.page("/upcoming?handler=mail"), site.page("/upcoming"), site.command("upcoming")):
        assert "reminder:" in text
        assert text.count("try 2 of 10") == 5
    assert "waiting for try 2 of 10" in site.page("/upcoming?handler=mail&q=z-mail")
    assert [run["next_try"] for run in site.command("upcoming", "--json")["runs"]] == [None, 2, 2, 2, 2, 2]


@pytest.mark.slow
def test_each_store_finds_starts_and_withdraws_tries_in_a_pause(store):
    scheduler, sent, errors = Scheduler(store, jitter=0), [], {"z:1": OUTAGE, "z:2": TYPO}

    @scheduler.handler(retry_on=OSError, retry_delay="1h")
    def mail(ctx):
        if ctx.job in errors:
            raise OSError(errors.pop(ctx.job))
        sent.append(ctx.job)

    scheduler.put_jobs((f"reminder:{number}", "mail", At(store.now() + 30 * MINUTE)) for number in range(45))
    scheduler.put_jobs((name, "mail", At(store.now())) for name in list(errors))
    with scheduler:
        until(lambda: len(scheduler.waiting_tries()) == 2)
        scheduler.pause()
        assert scheduler.waiting_tries(error=TYPO).cancel() == 1
        assert scheduler.waiting_tries().run_now() == 1
        scheduler.resume()
        until(lambda: sent)
    assert (sent, scheduler.get_job("z:2")) == (["z:1"], None)


@pytest.mark.parametrize("value", ["anna452@example.com", "id 8a452f", "after 14520 ms"])
def test_code_does_not_withdraw_a_mail_whose_error_has_those_digits_in_a_value(site, value):
    (spared,) = site.enqueue(error=f"(421, b'busy: {value}')")
    (full,) = site.enqueue(error="(452, b'mailbox full')")
    site.simulation.advance(minutes=1)
    assert site.command("cancel", "--tries", "--error", "452", "--yes", "--json")["deleted"] == 1
    assert [site.scheduler.get_job(name) is None for name in (spared, full)] == [False, True]
