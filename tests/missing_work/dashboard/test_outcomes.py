"""Every screen says the same about a run or a slot, and offers the same actions."""

import json
import os
import signal
import time
from contextlib import closing
from dataclasses import asdict
from datetime import timedelta

import pytest

from leaselib import At, Every, RunRefusedError, Scheduler, open_store, overview
from leaselib._monitoring.failures import common_error
from leaselib._util.clock import to_ms
from leaselib._util.formatting import format_iso
from leaselib.cli import run_command
from tests.support.operators.dashboard import all_fields, allow_all, fetch, forms_for, submit_form
from tests.support.operators.dashboards import dashboard
from tests.support.records import stored_runs
from tests.support.records.job_records import HOUR, START
from tests.support.waiting import until

pytestmark = pytest.mark.slow

SLOT = START + 2 * HOUR
"""The next slot of "bill" when a test begins."""
REPAIR, REPEAT, NONE = {"rerun", "dismiss_failure"}, {"rerun"}, set()


class GoneError(Exception):
    pass


@pytest.fixture
def cli(capsys):
    def run(store, *arguments, code=0):
        capsys.readouterr()
        assert run_command(list(arguments), "memory://", store) == code
        return " ".join("".join(capsys.readouterr()).split())

    return run


def add_uploads(site, schedule):
    site.scheduler.stop()
    site.scheduler.handler("upload", discard_on=GoneError)(lambda ctx: site.work(ctx))
    site.scheduler.start()
    site.scheduler.put_job("file", "upload", schedule)


def restore_after(site, cli, hours):
    site.scheduler.stop()
    site.advance(hours=hours)
    cli(site.store, "restore", "--rewound", "--yes")
    site.scheduler.start()
    site.advance(minutes=1)


def succeeded(site, _cli):
    site.advance(hours=1)


def failed(site, _cli):
    site.fail_for(1)


def dismissed(site, _cli):
    site.fail_for(2)
    site.store.dismiss("bill", SLOT)
    site.advance(hours=1)


def repaired(site, _cli):
    site.fail_for(1)
    site.store.rerun("bill", SLOT)
    site.advance(minutes=1)


def discarded(site, _cli):
    add_uploads(site, Every(hours=1))
    site.errors["file"] = GoneError("no such file")
    site.advance(hours=1)
    return "file"


def lost_in_a_downtime(site, _cli):
    site.stay_down_for(2)


def lost_in_a_pause(site, _cli):
    site.store.pause()
    site.advance(hours=2)
    site.store.resume()
    site.advance(minutes=1)


def skipped(site, _cli):
    site.store.pause("bill")
    site.advance(hours=1)
    site.store.resume("bill")
    site.advance(hours=1)


def in_doubt(site, cli):
    restore_after(site, cli, hours=1)


def failed_and_in_doubt(site, cli):
    site.fail_for(1)
    restore_after(site, cli, hours=0.1)


def dropped(site, cli):
    in_doubt(site, cli)
    cli(site.store, "review", "bill", "--drop", "--yes")
    site.advance(hours=1)


def failed_and_dropped(site, cli):
    failed_and_in_doubt(site, cli)
    cli(site.store, "review", "bill", "--drop", "--yes")


def passed_during_a_hold(site, cli):
    add_uploads(site, Every(hours=1))
    restore_after(site, cli, hours=0.1)
    site.advance(hours=3)
    return "file"


def lost_and_queued(site, _cli):
    site.stay_down_for(2)
    site.store.pause("bill")
    plan = site.submit(site.open(), "rerun_missing")
    site.submit(plan, "rerun_missing")


OUTCOMES = [
    (succeeded, "success", "", REPEAT),
    (failed, "failed", "", REPAIR),
    (dismissed, "failed, dismissed", "", REPEAT),
    (repaired, "failed, repaired", "a rerun has succeeded", REPEAT),
    (discarded, "discarded", "matches discard_on", REPEAT),
    (lost_in_a_downtime, "lost", "no instance started it in time", REPAIR),
    (lost_in_a_pause, "lost", "jobs were paused", REPAIR),
    (skipped, "skipped", "paused", REPEAT),
    (in_doubt, "in doubt", "waits for a review", NONE),
    (failed_and_in_doubt, "in doubt", "waits for a review", NONE),
    (passed_during_a_hold, "in doubt", "waits for a review", NONE),
    (dropped, "skipped", "dropped in a review", REPEAT),
    (failed_and_dropped, "failed, dismissed", "dropped in a review", REPEAT),
    (lost_and_queued, "lost", "a rerun is queued", NONE),
]


def badges(markup):
    return [part.partition("</svg>")[2].partition("<")[0] for part in markup.split('class="badge ')[1:]]


def check_screens(app, runs_output, job, slot, outcome, why, actions):
    history = fetch(app, f"/job?name={job}")
    (row,) = history.findall(rf'(?s)data-key="(?:run|gap) {format_iso(slot)}".*?</tr>')
    assert badges(row) == [outcome]
    assert why in row
    page = fetch(app, f"/run?job={job}&slot={to_ms(slot)}")
    if outcome != "skipped":  # Alone, a skipped slot looks like one whose run has been deleted.
        assert badges(page.body)[0] == outcome
        assert why.lower() in page.text.lower()
    assert {action for action in REPAIR if forms_for(page, action)} == actions
    if row.startswith('data-key="gap'):
        assert {action for action in REPAIR if f'name="act" value="{action}"' in row} == actions
    assert outcome in runs_output
    assert why in runs_output


@pytest.mark.parametrize(("prepare", "outcome", "why", "actions"), OUTCOMES, ids=[one[0].__name__ for one in OUTCOMES])
def test_screens_agree(site, cli, prepare, outcome, why, actions):
    job = prepare(site, cli) or "bill"
    check_screens(site.app, cli(site.store, "runs", job), job, SLOT, outcome, why, actions)


def kill_own_process():
    os.kill(os.getpid(), signal.SIGKILL)


def exceed_time_limit():
    time.sleep(60)


@pytest.mark.system
@pytest.mark.parametrize(
    ("function", "options", "outcome", "cause"),
    [
        (kill_own_process, {"lease": 6, "max_attempts": 1}, "interrupted", "died with its process"),
        (exceed_time_limit, {"max_runtime": 6}, "failed", "max_runtime"),
    ],
    ids=["killed", "time limit"],
)
def test_screens_agree_on_a_subprocess_that_was_ended(tmp_path, cli, function, options, outcome, cause):
    url = f"sqlite:///{tmp_path}/jobs.db"
    scheduler = Scheduler(url)
    scheduler.handler("convert", subprocess=True, **options)(function)
    with closing(open_store(url)) as store:
        scheduler.put_job("video", "convert", At(store.now()))
        scheduler.start()
        try:
            until(lambda: overview(store, ["video"])[0].failed, within_s=90)
        finally:
            scheduler.stop()
        (run,) = store.runs("video")
        app, output = dashboard(store, authorize=allow_all), cli(store, "runs", "video", "--attempts")
        check_screens(app, output, "video", run.slot, outcome, "", REPAIR)
        assert cause in fetch(app, f"/run?job=video&slot={to_ms(run.slot)}").text
        assert cause in output


def test_discards_do_not_lower_the_success_rate(site, cli):
    discarded(site, cli)
    site.errors.clear()
    site.advance(hours=1)
    assert "Success rate 100%" in site.open("/job?name=file").text


@pytest.mark.parametrize("schedule", [Every(hours=1), At(SLOT)], ids=["recurring", "one-off"])
@pytest.mark.parametrize("screen", ["dashboard", "command"])
def test_repair_says_that_its_rerun_was_discarded(site, cli, schedule, screen):
    add_uploads(site, schedule)
    site.errors["file"] = ConnectionError("down")
    site.advance(hours=1)
    site.errors["file"] = GoneError("no such file")
    if screen == "command":
        assert "0 done, 1 discarded, 0 failed" in cli(site.store, "rerun", "--missing", "--yes")
        return
    url = start_repair(site)
    site.advance(minutes=1)
    page = site.open(url)
    assert badges(page.body) == ["discarded"]
    assert "banner ok" not in page.body


@pytest.mark.parametrize("prepare", [in_doubt, failed_and_in_doubt])
def test_no_route_reruns_a_slot_in_doubt(site, cli, prepare):
    form = all_fields(forms_for(site.open(f"/run?job=bill&slot={to_ms(SLOT - HOUR)}"), "rerun")[0])
    prepare(site, cli)
    with pytest.raises(RunRefusedError, match="in doubt"):
        site.store.rerun("bill", SLOT)
    for options in ([], ["--missing"]):
        assert "in doubt" in cli(site.store, "rerun", "bill", format_iso(SLOT), *options, code=1)
    refusal = fetch(site.app, "/act", form | {"slot": to_ms(SLOT)})
    assert (refusal.status, forms_for(refusal, "rerun")) == (409, [])
    assert "in doubt" in refusal.text
    cli(site.store, "rerun", "--missing", "--yes")
    site.advance(minutes=1)
    assert site.done == []

    cli(site.store, "review", "bill", "--release", "--yes")
    site.store.rerun("bill", SLOT)
    site.advance(minutes=1)
    assert site.done == [f"{SLOT:%H:%M}"]


def test_slot_that_passes_while_its_job_is_held_can_be_rerun_as_advised(site, cli):
    job = passed_during_a_hold(site, cli)
    advice = cli(site.store, "rerun", job, format_iso(SLOT), code=1)
    assert "`leaselib review memory:// file --upcoming --release`" in advice
    cli(site.store, "review", job, "--upcoming", "--release")
    site.advance(minutes=1)
    assert site.store.rerun(job, SLOT).rerun_of == SLOT


@pytest.mark.parametrize("is_stored", [False, True])
def test_covering_rerun_waits_for_the_review_of_all_slots(site, cli, is_stored):
    site.scheduler.stop()
    if is_stored:
        site.scheduler.handler("copy", covers_missed=True)(lambda ctx: site.work(ctx))
        site.scheduler.put_job("sync", "copy", Every(hours=1))
    else:
        site.scheduler.add(lambda ctx: site.work(ctx), Every(hours=1), name="sync", covers_missed=True)
    site.scheduler.start()
    site.advance(minutes=1)
    restore_after(site, cli, hours=3)
    if is_stored:
        cli(site.store, "review", "sync", "--upcoming", "--release")
    site.done.clear()
    cli(site.store, "review", "sync", format_iso(SLOT), "--release")
    assert "in doubt" in cli(site.store, "rerun", "sync", "--missing", "--yes")
    for slot in (None, SLOT):
        with pytest.raises(RunRefusedError, match="in doubt"):
            site.store.rerun("sync", slot)
    site.advance(minutes=1)
    assert site.done == []

    cli(site.store, "review", "sync", "--release")
    cli(site.store, "rerun", "sync", "--missing", "--yes")
    assert site.done == ["sync"]


def test_runs_suggests_no_rerun_of_a_slot_that_may_have_been_dropped(site, cli):
    dropped(site, cli)
    assert "leaselib rerun" not in cli(site.store, "runs", "bill")


def test_one_off_in_doubt_offers_no_run_and_says_when_it_was_dropped(site, cli):
    site.scheduler.add(lambda ctx: site.work(ctx), At(SLOT), name="launch")
    site.advance(minutes=1)
    restore_after(site, cli, hours=1)
    assert not forms_for(site.open("/job?name=launch"), "run")
    cli(site.store, "review", "launch", "--drop", "--yes")
    assert badges(site.open("/job?name=launch").body)[0] == "dropped in a review"
    assert "dropped in a review" in cli(site.store, "status", "launch")


def hold_unfinished_one_off(site, cli):
    """Leave the one-off "letter" in doubt, with a run that the store has as unfinished."""
    site.scheduler.stop()
    site.store.put_job("letter", "mail", At(site.store.now()))
    stored_runs.run(site.store, "letter", "running")
    restore_after(site, cli, hours=1)


def test_dropped_one_off_warns_before_a_run_and_is_not_called_cancelled_after_it(site, cli):
    hold_unfinished_one_off(site, cli)
    cli(site.store, "review", "letter", "--drop", "--yes")
    assert "its work may be done twice" in forms_for(site.open("/job?name=letter"), "run")[0]
    assert "done twice" not in site.open().text
    site.advance(minutes=1)
    site.store.run_now("letter")
    site.advance(minutes=1)
    assert "letter" in site.done
    assert "cancelled" not in badges(site.open("/job?name=letter").body)
    assert "it was in doubt until a review" in cli(site.store, "runs", "letter")


def test_held_run_does_not_claim_that_somebody_has_restored_the_store(site, cli):
    hold_unfinished_one_off(site, cli)
    for text in (site.open("/job?name=letter").text, cli(site.store, "runs", "letter")):
        assert "interrupted by a loss of data or a restore" in text
        assert "cancelled by" not in text
    assert site.store.runs("letter")[0].error.startswith("cancelled by restore: ")


def test_heading_with_several_problems_is_one_sentence(site, cli):
    in_doubt(site, cli)
    site.scheduler.stop()
    site.advance(minutes=5)
    assert "No instance is running and a restore has left work in doubt" in site.open("/").text


def start_repair(site, index=0):
    """Return the address of the progress page. The first button is for all missing work, and the others for a row."""
    plan = site.submit(site.open("/failures"), "rerun_all_missing", index)
    return "/" + submit_form(site.app, plan, "rerun_all_missing").headers["Location"]


def test_rerun_all_beside_an_error_keeps_to_its_slots_even_when_continued(site):
    site.stay_down_for(2)
    site.errors["bill"] = KeyError("price")
    site.advance(hours=2)
    site.fail_for(2)
    chosen = [f"{run.slot:%H:%M}" for run in reversed(site.store.runs("bill", 2))]
    site.done.clear()
    site.errors["bill"] = ValueError("another error")
    url = start_repair(site, 1)
    site.advance(minutes=1)
    site.errors.clear()
    page = site.open(url)
    assert "ConnectionError: no route to the bank" in page.findall(r'(?s)class="heading".*?</div>')[0]
    assert "Reruns of 1 job have failed" in page.text

    site.store.pause("bill")  # The reruns stay queued, as if all threads were busy.
    page = site.submit(site.submit(page, "rerun_all_missing"), "rerun_all_missing")
    assert "The repair is in progress" in page.text
    assert "have failed" not in page.text
    site.store.resume("bill")
    site.advance(minutes=1)
    assert sorted(site.done) == chosen
    assert "The repair has finished" in site.open(url).text
    (job,) = overview(site.store, ["bill"])
    assert (len(job.failed_slots), len(job.lost)) == (2, 1)


def test_repair_of_an_error_counts_the_slots_whose_error_is_no_longer_stored(site):
    site.fail_for(130)
    failures = site.open("/failures")
    (url,) = failures.findall(r'href="(failures\?[^"]*cause=[^"]*)"')
    row = site.open("/" + url.replace("&amp;", "&"))
    ((count, kept),) = row.findall(r"dismisses (\d+) failed slots.*?It keeps (\d+) failed")
    assert int(count) + int(kept) == 130
    plan = site.submit(failures, "rerun_all_missing", 1)
    assert f"({count} calls)" in plan.text
    assert f"leaves out {kept} other missing slots" in plan.text
    url = start_repair(site, 1)
    for _ in range(3):
        site.advance(minutes=2)
        if forms_for(page := site.open(url), "rerun_all_missing"):
            site.submit(site.submit(page, "rerun_all_missing"), "rerun_all_missing")
    assert len(site.done) == int(count)
    assert "finished, but other slots are still missing" in page.text
    assert f"leaves out {kept} other missing slots" in page.text


@pytest.mark.parametrize("slot", [None, SLOT], ids=["extra run", "repetition"])
def test_later_discard_does_not_change_a_finished_repair(site, slot):
    add_uploads(site, Every(hours=1))
    site.errors["file"] = ConnectionError("down")
    site.advance(hours=1)
    site.errors.clear()
    url = start_repair(site)
    site.advance(minutes=1)
    site.errors["file"] = GoneError("no such file")
    site.store.rerun("file", slot) if slot else site.store.run_now("file")
    site.advance(minutes=1)
    assert badges(site.open(url).body) == ["done"]


@pytest.mark.parametrize("has_finished", [True, False])
def test_repair_neither_counts_nor_stops_the_reruns_of_another(site, has_finished):
    site.errors["bill"] = KeyError("price")
    site.advance(hours=3)
    site.fail_for(2)
    if not has_finished:
        site.store.pause("bill")
    url = start_repair(site, 1)
    site.advance(minutes=1)
    site.store.pause("bill")
    start_repair(site)
    page = site.open(url)
    if has_finished:
        assert "2 of 2 calls" in page.text
        assert not forms_for(page, "stop_all_repairs")
    else:
        assert "This drops 2 queued reruns" in page.text
        site.submit(page, "stop_all_repairs")
    assert overview(site.store, ["bill"])[0].queued_reruns == 3


def test_link_to_lost_slots_keeps_its_handler(site):
    site.scheduler.put_job("digest", "mail", Every(hours=1))
    site.stay_down_for(3)
    (url,) = site.open("/failures?handler=mail").findall(r'href="\./([^"]*)">Show the lost slots')
    page = site.open("/" + url.replace("&amp;", "&"))
    assert page.findall(r'<tr role="row" data-key="([^"]*)"') == ["digest"]
    assert "of handler mail" in site.submit(page, "dismiss_all").text
    assert [job.name for job in overview(site.store) if job.lost] == ["bill"]


def test_refused_stop_leads_back_to_its_repair(site):
    site.fail_for(1)
    site.store.pause("bill")
    url = start_repair(site)
    page = site.open(url)
    site.store.resume("bill")
    site.advance(minutes=1)
    assert f'href="{url[1:]}"' in site.submit(page, "stop_all_repairs").body


@pytest.mark.parametrize("url", ["/?done=delete", "/?done=delete&job=bill", "/handlers?done=pause_handler"])
def test_viewer_gets_no_confirmation(site, url):
    app = dashboard(site.store, authorize=lambda _environ, action, _job: action == "view")
    assert not {"deleted.", "paused."} & set(fetch(app, url).text.split())


def test_early_start_is_not_logged_as_a_new_schedule(site, cli):
    site.scheduler.put_job("hello", "mail", At(site.store.now() + timedelta(days=1)))
    site.store.run_now("hello")
    assert "started the one-off hello early" in site.open("/audit").text
    assert "hello run the one-off now" in cli(site.store, "audit")
    (entry,) = json.loads(cli(site.store, "audit", "--json"))["acts"]
    assert (entry["verb"], entry["selection"]) == ("reschedule", None)


def test_run_has_only_public_fields(site, cli):
    (run,) = site.store.runs(discarded(site, cli))
    assert [name for name in asdict(run) if name.startswith("_")] == []


def test_status_says_that_the_last_run_was_discarded(site, cli):
    output = cli(site.store, "status", discarded(site, cli))
    assert "1 failed or discarded" in output
    assert "discarded: " in output


def test_reset_has_its_own_title(site):
    site.store.reschedule("bill", Every(hours=2))
    page = site.submit(site.open(), "reschedule", schedule="", preview="1")
    assert "<title>Reset schedule" in page.body
    assert "Reset the schedule of bill" in page.text


def test_handler_with_only_failed_jobs_opens_them(site):
    site.errors["hello"] = ValueError("spam")
    site.scheduler.put_job("hello", "mail", At(site.store.now()))
    site.advance(minutes=1)
    assert site.open("/").findall(r'href="(\w+)\?handler=mail"><bdi>mail') == ["failures"]


def test_job_without_an_instance_has_one_alert(site):
    site.scheduler.stop()
    site.advance(hours=2)
    (alert,) = site.open().findall(r'(?s)<p class="alert".*?</p>')
    assert "No running instance" in alert
    assert "did not start" in alert


@pytest.mark.parametrize("form", ["<{}>: unknown", "to={}, refused", "(for {})", "no mailbox {}."])
def test_grouped_error_keeps_the_punctuation_around_an_address(form):
    errors = [f"OSError: {form.format(address)}" for address in ("ann@example.com", "bob@example.org")]
    assert common_error(errors) == f"OSError: {form.format('*')}"
