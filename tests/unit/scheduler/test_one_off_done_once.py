"""Each time of a one-off is done once. Only `rerun` or a new time repeats it."""

from datetime import timedelta

import pytest

from leaselib import At, Every, RunRefusedError, Scheduler, StoreError
from leaselib._leases.metadata import RunRequest, request_change
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._util.clock import to_ms
from leaselib.cli import main
from leaselib.testing import Simulation
from tests.unit.scheduler.launch import FAR_AHEAD, HOUR, START

PLANNED = START + 24 * HOUR + timedelta(milliseconds=250)
each_kind = pytest.mark.parametrize("kind", ["code", "stored"])


class Site:
    def __init__(self, simulation, scheduler):
        self.simulation, self.scheduler = simulation, scheduler
        self.sent, self.is_down, self.meanwhile = [], False, lambda: None

    def remind(self, ctx, text="hello"):
        self.meanwhile()
        if self.is_down:
            raise OSError("The mail server is down.")
        self.sent.append((self.simulation.now, text))

    def save(self, when=PLANNED, text="hello"):
        return self.scheduler.put_job("mail", "remind", At(when), kwargs={"text": text})

    def create(self, kind, **options):
        self.scheduler.add(self.remind, At(PLANNED), name="mail", **options) if kind == "code" else self.save()
        self.simulation.advance(10)

    def finish(self):
        """Repair whatever is listed, now and after every time has passed. Return the number of mails."""
        self.is_down = False
        for _ in range(2):
            if (view := self.scheduler.view("mail")) and view.needs_rerun:
                self.scheduler.rerun("mail")
            self.simulation.advance(days=3)
        return len(self.sent)


@pytest.fixture
def site():
    scheduler = Scheduler("memory://")
    with Simulation(scheduler, at=START, raise_errors=False) as simulation:
        site = Site(simulation, scheduler)
        scheduler.handler("remind")(site.remind)
        yield site


@pytest.mark.parametrize("hours", [1, 30], ids=["before its time", "after its time"])
@pytest.mark.parametrize("when", [PLANNED, PLANNED.replace(microsecond=0)], ids=["exact", "whole seconds"])
def test_save_after_an_early_start_changes_nothing(site, hours, when, caplog):
    site.create("stored")
    site.scheduler.run_now("mail")
    site.simulation.advance(hours=hours)
    assert not site.save(when)
    assert (site.finish(), caplog.text) == (1, "")


def test_name_of_a_deleted_job_that_was_started_early_serves_another_one(site):
    site.create("stored")
    site.scheduler.run_now("mail")
    site.simulation.advance(hours=1)
    site.scheduler.delete_job("mail")
    site.save(text="for the next customer")
    site.finish()
    assert [(when >= PLANNED, text) for when, text in site.sent] == [(False, "hello"), (True, "for the next customer")]


@pytest.mark.parametrize(
    "step",
    [
        lambda site: site.scheduler.delete_job("mail"),
        lambda site: site.save(PLANNED + HOUR),
        lambda site: site.scheduler.reschedule("mail", At(PLANNED)),
    ],
    ids=["delete", "postpone", "reschedule"],
)
def test_original_time_stays_done(site, step):
    site.create("stored")
    site.scheduler.run_now("mail")
    step(site)
    site.save()
    assert site.finish() == 1


def test_new_time_after_an_early_start_runs(site):
    site.create("stored")
    site.scheduler.run_now("mail")
    site.save(PLANNED + HOUR)
    assert site.finish() == 2


@pytest.mark.parametrize("when", [PLANNED, PLANNED.replace(microsecond=0)], ids=["exact", "whole seconds"])
def test_second_early_start_runs_even_at_the_original_time_of_the_first(site, when):
    site.create("stored")
    site.scheduler.run_now("mail")
    site.save(PLANNED + HOUR, text="again")
    site.simulation.advance_to(when)
    assert site.scheduler.run_now("mail") == "won"
    assert (site.finish(), site.sent[-1]) == (2, (when, "again"))


def test_save_keeps_a_queued_early_start_but_applies_its_arguments(site):
    site.create("stored")
    site.scheduler.pause("mail")
    assert site.scheduler.run_now("mail") == "queued"
    site.save(text="edited")
    site.scheduler.resume("mail")
    site.simulation.advance(10)
    assert [text for _, text in site.sent] == ["edited"]
    assert site.finish() == 1


@pytest.mark.parametrize("undo", ["delete", "postpone", "reschedule"])
def test_early_start_that_was_undone_leaves_the_original_time(site, undo):
    site.create("stored")
    site.scheduler.pause("mail")
    site.scheduler.run_now("mail")
    if undo == "delete":
        site.scheduler.delete_job("mail")
    else:
        site.scheduler.reschedule("mail", At(PLANNED + HOUR if undo == "postpone" else PLANNED))
    site.save()
    site.scheduler.resume("mail")
    site.finish()
    assert [time.replace(second=0, microsecond=0) for time, _ in site.sent] == [PLANNED.replace(microsecond=0)]


def test_failed_early_start_stays_listed_after_a_save(site):
    site.create("stored")
    site.is_down = True
    site.scheduler.run_now("mail")
    site.save()
    assert site.scheduler.view("mail").needs_rerun
    assert site.finish() == 1


@pytest.mark.parametrize("is_early", [True, False], ids=["started early", "at its time"])
def test_failed_one_off_that_is_postponed_and_put_back_is_done_once(site, is_early):
    site.create("stored")
    site.is_down = True
    site.scheduler.run_now("mail") if is_early else site.simulation.advance(hours=25)
    site.save(PLANNED + 5 * HOUR)
    site.save()
    assert site.finish() == 1


def test_handler_may_put_the_original_time_as_its_next_one(site):
    site.create("stored")
    site.meanwhile = site.save
    site.scheduler.run_now("mail")
    assert not site.save()
    assert site.finish() == 2


@pytest.mark.slow
def test_early_start_is_remembered_in_each_store(store):
    scheduler = Scheduler(store, poll_interval=0.1)
    scheduler.handler("remind")(lambda: None)
    scheduler.put_job("mail", "remind", FAR_AHEAD)
    with scheduler:
        assert scheduler.run_now("mail") in ("won", "queued")
        assert not scheduler.put_job("mail", "remind", FAR_AHEAD)


@pytest.mark.slow
def test_early_start_survives_an_export(tmp_path):
    old, new, file = f"sqlite:///{tmp_path}/old.db", f"sqlite:///{tmp_path}/new.db", str(tmp_path / "jobs.jsonl")
    scheduler = Scheduler(old)
    scheduler.handler("remind")(lambda: None)
    scheduler.put_job("mail", "remind", FAR_AHEAD, paused=True)
    with scheduler:
        assert scheduler.run_now("mail") == "queued"
    assert main(["export", old, "--output", file]) == main(["import", new, file]) == main(["import", new, file]) == 0
    assert not Scheduler(new).put_job("mail", "remind", FAR_AHEAD)


@each_kind
@pytest.mark.parametrize("is_early", [True, False])
def test_run_now_refuses_a_one_off_that_has_succeeded(site, kind, is_early):
    site.create(kind)
    site.scheduler.run_now("mail") if is_early else site.simulation.advance(hours=25)
    site.simulation.advance(1)
    assert site.scheduler.run_now("mail") == "finished"
    with pytest.raises(RunRefusedError, match=r"already succeeded.*rerun"):
        site.scheduler.store.run_now("mail")
    assert len(site.sent) == 1
    site.is_down = True
    site.scheduler.rerun("mail", site.scheduler.view("mail").last.slot)
    assert site.scheduler.run_now("mail") == "finished"  # A failed repetition does not undo the success.


@each_kind
def test_run_now_does_the_work_of_a_failed_one_off_once(site, kind):
    site.create(kind)
    site.is_down = True
    site.simulation.advance(hours=25)
    site.is_down = False
    assert [site.scheduler.run_now("mail") for _ in range(2)] == ["won", "finished"]
    assert site.finish() == 1


def test_run_now_of_a_failed_one_off_is_refused_beside_another_request(site):
    site.create("stored")
    site.is_down = True
    site.simulation.advance(hours=25)
    request = RunRequest(deadline_ms=to_ms(site.simulation.now + HOUR))
    site.scheduler.store.send_request(UpdateJobMetadata.of("mail", request_change("other", request)))
    assert site.scheduler.run_now("mail") == "overlap"


def test_run_now_runs_a_one_off_that_failed_for_a_time_before_its_last_success(site):
    site.save(START)
    site.simulation.advance(hours=1)
    site.is_down = True
    site.save(START - HOUR)
    site.simulation.advance(hours=1)
    assert site.scheduler.run_now("mail") == "won"


def test_recurring_job_with_a_single_time_as_its_override_still_gets_extra_runs(site):
    site.scheduler.add(site.remind, Every(days=100), name="mail")
    site.scheduler.reschedule("mail", At(START + HOUR))
    site.simulation.advance(hours=2)
    assert site.scheduler.run_now("mail") == "won"


def miss(site, how):
    if how == "failed":
        site.is_down = True
        site.simulation.advance(hours=25)
        site.is_down = False
    else:
        site.simulation.kill()
        site.simulation.advance(hours=25)
        site.simulation.start()
        site.simulation.advance(minutes=5)
    assert site.scheduler.view("mail").needs_rerun


@pytest.mark.parametrize("history", ["failed", "lost", "failed lost", "lost failed", "lost lost", "failed failed"])
@pytest.mark.parametrize("is_rescheduled_last", [True, False])
def test_rescheduled_one_off_in_code_is_done_once(site, history, is_rescheduled_last):
    site.create("code")
    for index, how in enumerate(history.split()):
        if index:
            site.scheduler.reschedule("mail", At(site.simulation.now + HOUR))
        miss(site, how)
    if is_rescheduled_last:
        site.scheduler.reschedule("mail", At(site.simulation.now + HOUR))
        view = site.scheduler.view("mail")
        assert (view.needs_rerun, view.failed_slots) == (False, ())
        with pytest.raises(StoreError, match="twice"):
            site.scheduler.rerun("mail")
    assert site.finish() == 1
    assert not site.scheduler.view("mail").needs_rerun


@pytest.mark.parametrize("how", ["failed", "lost"])
def test_reset_lists_the_time_in_code_again(site, how):
    site.create("code")
    miss(site, how)
    site.scheduler.reschedule("mail", At(site.simulation.now + HOUR))
    site.scheduler.reschedule("mail", None)
    assert site.finish() == 1


def test_one_off_that_is_rescheduled_before_an_instance_finds_it_lost_is_done_once(site):
    site.create("code")
    site.simulation.kill()
    site.simulation.advance(hours=25)
    site.scheduler.reschedule("mail", At(site.simulation.now + HOUR))
    site.simulation.start()
    site.simulation.advance(minutes=5)
    assert site.finish() == 1


def test_failed_one_off_that_gets_a_new_time_in_code_is_done_once(site):
    site.create("code")
    miss(site, "failed")
    site.scheduler.add(site.remind, At(site.simulation.now + HOUR), name="mail", replace=True)
    site.simulation.advance(minutes=5)
    assert site.finish() == 1


def test_success_from_when_the_job_recurred_does_not_count_for_an_earlier_time(site):
    site.scheduler.add(site.remind, Every(hours=1), name="mail")
    site.simulation.advance(minutes=90)
    site.scheduler.add(site.remind, At(START - HOUR), name="mail", replace=True)
    site.simulation.advance(minutes=1)
    assert [site.scheduler.run_now("mail") for _ in range(2)] == ["won", "finished"]
