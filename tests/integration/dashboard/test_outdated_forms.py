"""A form says which work it repeats or drops, and is refused once that is no longer true."""

import pytest

from leaselib import At, Every
from leaselib._operations.selection import Selection
from leaselib._util.clock import to_ms
from tests.support.operators.dashboard import all_fields, forms_for
from tests.support.operators.repairs import queue_missing
from tests.support.records.job_records import HOUR, START, Records

pytestmark = pytest.mark.slow

BILL, REMINDER = "/job?name=bill", "/job?name=reminder"


def slot_url(hour):
    return f"/run?job=bill&slot={to_ms(START + hour * HOUR)}"


def nothing(site):
    pass


def fail(site):
    site.fail_for(1)


def lose(site):
    site.stay_down_for(2)


def pause(site):
    site.store.pause("bill", actor="bob")
    site.advance(seconds=1)


def pause_mails(site):
    site.store.pause(handler="mail", actor="bob", reason=str(site.store.now()))
    site.advance(seconds=1)


def skip(site):
    pause(site)
    site.advance(hours=2)
    site.store.resume("bill")
    site.advance(hours=1)


def rerun(hour):
    return lambda site: site.store.rerun("bill", START + hour * HOUR)


def dismiss(site):
    site.store.dismiss("bill", START + 2 * HOUR)


def reschedule(site):
    site.store.reschedule("bill", "every 2 h")


def put_reminder(site):
    site.scheduler.put_job("reminder", "mail", At(site.store.now() + HOUR))


def postpone_reminder(site):
    site.store.reschedule("reminder", "3h")


def send_reminder(site):
    site.advance(hours=2)


def hang(site):
    records = Records(site.store)
    records.start("stuck", hung_calls=(("bill", to_ms(START + 2 * HOUR)),))
    records.register("bill")
    site.advance(seconds=2)


@pytest.mark.parametrize(
    ("before", "url", "action", "meanwhile", "message"),
    [
        (fail, slot_url(2), "rerun", rerun(2), "no longer needs a rerun"),
        (fail, slot_url(2), "rerun", dismiss, "no longer needs a rerun"),
        (fail, slot_url(2), "rerun", hang, "hung calls have changed"),
        (fail, slot_url(2), "dismiss_failure", rerun(2), "no longer listed"),
        (nothing, slot_url(1), "rerun", rerun(1), "has been rerun since"),
        (lose, BILL, "rerun", rerun(2), "no longer needs a rerun"),
        (lose, BILL, "rerun", dismiss, "no longer needs a rerun"),
        (lose, slot_url(2), "rerun", rerun(2), "no longer needs a rerun"),
        (skip, BILL, "rerun", rerun(2), "has been rerun since"),
        (lose, BILL, "dismiss", lose, "lost slots have changed"),
        (fail, BILL, "dismiss_failures", fail, "failed slots have changed"),
        (nothing, BILL, "purge", fail, "failed slots have changed"),
        (nothing, BILL, "pause", pause, "pause has changed"),
        (pause, BILL, "resume", pause, "pause has changed"),
        (nothing, "/handlers", "pause_handler", pause_mails, "pause has changed"),
        (pause_mails, "/handlers", "resume_handler", pause_mails, "pause has changed"),
        (nothing, BILL, "reschedule", reschedule, "schedule has changed"),
        (put_reminder, REMINDER, "run", send_reminder, "one-off has run or changed"),
        (put_reminder, REMINDER, "run", postpone_reminder, "one-off has run or changed"),
        (put_reminder, REMINDER, "reschedule", send_reminder, "one-off has run or changed"),
        (put_reminder, REMINDER, "delete", postpone_reminder, "schedule has changed"),
    ],
)
def test_form_is_refused_after_a_change_of_what_it_showed(site, before, url, action, meanwhile, message):
    before(site)
    page = site.open(url)
    meanwhile(site)
    site.advance(seconds=5)
    done, entries = list(site.done), site.store.audit_log()
    refusal = site.submit(page, action, why="ticket <7>", **({"schedule": "5h"} if action == "reschedule" else {}))
    site.advance(seconds=30)
    assert refusal.status == 409
    assert message in refusal.text
    assert refusal.findall("ticket &lt;7&gt;") == ["ticket &lt;7&gt;"]
    assert (site.done, site.store.audit_log()) == (done, entries)
    assert bool(forms_for(refusal, action)) == (action in ("pause", "pause_handler", "reschedule"))


@pytest.mark.parametrize("action", ["run", "pause", "reschedule", "purge", "dismiss", "dismiss_failures", "rerun"])
def test_scheduled_success_outdates_no_form(site, action):
    fail(site)
    lose(site)
    page = site.open()
    site.advance(hours=1)
    assert site.submit(page, action).status == 200


def test_rerun_that_is_refused_on_the_page_of_a_run_returns_with_its_reason(site):
    fail(site)
    page = site.open(slot_url(2))
    site.scheduler.stop()
    refusal = site.submit(page, "rerun", why="bank is back")
    assert "No running instance" in refusal.text
    assert all_fields(*forms_for(refusal, "rerun"))["why"] == "bank is back"
    site.scheduler.start()
    site.advance(minutes=1)
    assert "Rerun started." in site.submit(refusal, "rerun").text
    site.advance(minutes=1)
    assert (site.done, site.store.audit_log()[0].reason) == (["02:00"], "bank is back")


@pytest.mark.parametrize(("incident", "url"), [(fail, slot_url(2)), (lose, slot_url(2)), (lose, BILL)])
def test_rerun_that_is_refused_for_a_queued_one_does_not_return_as_a_repetition(site, incident, url):
    incident(site)
    page = site.open(url)
    pause(site)
    queue_missing(site.store, Selection(state="missing"))
    refusal = site.submit(page, "rerun", why="bank is back")
    assert refusal.status == 409
    assert refusal.findall("bank is back")
    assert all("missing" in all_fields(form) for form in forms_for(refusal, "rerun"))


def test_previewed_time_is_not_saved_once_the_one_off_has_run(site):
    put_reminder(site)
    preview = site.submit(site.open(REMINDER), "reschedule", schedule="5h", preview="1")
    send_reminder(site)
    refusal = site.submit(preview, "reschedule")
    assert "has already succeeded, so its work will be done again" in refusal.text
    site.advance(hours=6)
    assert site.done.count("reminder") == 1


def test_outdated_pause_form_returns_with_its_input_and_names_the_new_pause(site):
    page = site.open()
    pause(site)
    refusal = site.submit(page, "pause", until="18:00", why="maintenance")
    assert "replaces the pause by bob , which has no end" in refusal.text
    assert all_fields(*forms_for(refusal, "pause"))["why"] == "maintenance"
    assert "Job paused." in site.submit(refusal, "pause").text
    assert site.scheduler.view("bill").paused.until == START + 18 * HOUR


def test_forms_say_how_much_missing_work_they_drop(site):
    site.scheduler.put_job("digest", "mail", Every(hours=1))
    site.errors["digest"] = OSError()
    site.advance(hours=3)
    site.stay_down_for(2)
    page = site.open("/job?name=digest")
    assert "drops 3 failed slots from the missing work" in forms_for(page, "purge")[0]
    assert "drops its missing work: 3 failed slots, 2 lost slots" in forms_for(page, "delete")[0]
    assert "dismisses 3 failed slots" in forms_for(page, "dismiss_failures")[0]
    assert "dismisses 2 lost slots" in forms_for(page, "dismiss")[0]
    assert "failed slot" not in forms_for(site.open(), "purge")[0]


def test_forms_of_a_finished_one_off_say_that_they_repeat_its_work(site):
    put_reminder(site)
    assert "done again" not in site.open(REMINDER).text
    send_reminder(site)
    assert "its work will be done again" in forms_for(site.open(REMINDER), "reschedule")[0]
    assert not forms_for(site.open(REMINDER), "run")


def test_lost_slot_whose_rerun_has_failed_can_be_dismissed_on_the_page_of_that_rerun(site):
    lose(site)
    site.errors["bill"] = OSError()
    failed = rerun(2)(site)
    site.advance(seconds=5)
    page = site.open(f"/run?job=bill&slot={to_ms(failed.slot)}")
    assert "repeats it" not in page.text
    assert "Slot dismissed." in site.submit(page, "dismiss_failure").text
    assert [lost.first.hour for lost in site.scheduler.view("bill").lost] == [3]


def test_failed_extra_run_can_be_dismissed(site):
    site.errors["bill"] = OSError()
    site.store.run_now("bill")
    site.advance(seconds=5)
    site.submit(site.open(), "dismiss_failures")
    assert not site.scheduler.view("bill").failed


def test_every_link_of_the_audit_log_leads_to_a_page(site):
    lose(site)
    rerun(2)(site)
    put_reminder(site)
    site.submit(site.open(REMINDER), "delete")
    site.advance(days=1)
    page = site.open("/audit")
    assert "deleted reminder" in page.text
    assert page.findall('href="((?:job|run)[?].*?)"') == ["job?name=bill"]


@pytest.mark.parametrize(("url", "action"), [(REMINDER, "exempt"), ("/handlers", "resume_all")])
def test_job_that_was_created_during_a_pause_of_all_jobs_can_be_resumed(site, url, action):
    site.store.pause(actor="bob")
    put_reminder(site)
    site.advance(minutes=1)
    assert site.submit(site.open(url), action).status == 200
    send_reminder(site)
    assert site.done.count("reminder") == 1


@pytest.mark.parametrize("paused", [{}, {"job": "reminder"}, {"handler": "mail"}])
def test_run_now_starts_a_waiting_one_off_once_and_not_within_a_pause(site, paused):
    put_reminder(site)
    if paused:
        site.store.pause(**paused)
    page = site.open(REMINDER)
    assert ("when its pause ends" if paused else "starts now") in forms_for(page, "run")[0]
    assert site.submit(page, "run").status == 200
    site.advance(minutes=1)
    if paused:
        assert "reminder" not in site.done
        site.store.resume(**paused)
        site.advance(minutes=1)
    assert site.done.count("reminder") == 1
    site.advance(hours=2)
    assert site.done.count("reminder") == 1


def test_resume_says_that_the_pause_of_the_handler_remains(site):
    put_reminder(site)
    pause_mails(site)
    assert not forms_for(site.open(REMINDER), "resume")
    site.store.pause("reminder")
    assert "still waits" in forms_for(site.open(REMINDER), "resume")[0]


@pytest.mark.parametrize(
    ("action", "promise", "done"),
    [
        ("run", "instead of at its time", ["launch"]),
        ("cancel", "will not run", []),
        ("pause", "waits for the end", ["launch"]),
    ],
)
def test_forms_of_a_one_off_in_code_keep_their_word(site, action, promise, done):
    site.scheduler.at(START + 5 * HOUR, name="launch")(lambda ctx: site.work(ctx))
    site.advance(minutes=1)
    page = site.open("/job?name=launch")
    assert promise in forms_for(page, action)[0]
    assert site.submit(page, action).status == 200
    site.advance(hours=5)
    site.store.resume("launch")
    site.advance(hours=1)
    assert [work for work in site.done if work == "launch"] == done
