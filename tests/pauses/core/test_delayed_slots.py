"""A pause of all jobs is a downtime that sends no alert, and a one-off waits for any pause."""

import json
import re
import shlex
from datetime import UTC, datetime, timedelta

import pytest

from leaselib import At, Cron, Every, Schedule, Scheduler, StoreError
from leaselib._jobs.wording.missing_work import LOST_IN_PAUSE
from leaselib._leases.metadata import run_requests_of
from leaselib._leases.requests import ClaimRequest, FindJobs, GetJobStates, UpdateJobMetadata
from leaselib._util.clock import from_ms, to_ms
from leaselib.cli import main
from leaselib.testing import Simulation
from tests.support.harness import START_MS, World, spec
from tests.support.records.stored_runs import state_of

START = datetime(2030, 1, 1, tzinfo=UTC)
HOUR, MINUTE = timedelta(hours=1), timedelta(minutes=1)


class Hourly(Schedule):
    """A custom schedule, whose slots only instances can compute."""

    next_ms, latest_ms, count_ms = Every(3600).next_ms, Every(3600).latest_ms, Every(3600).count_ms

    def describe(self):
        return "Hourly()"


class Site:
    """An application with one job. Times are in hours, and the simulation begins at 00:10."""

    def __init__(self):
        self.scheduler = Scheduler("memory://")
        self.calls, self.alerts, self.skips = [], [], []
        self.scheduler.handler("work")(self.work)
        self.scheduler.on_problem(lambda subject, text: self.alerts.append(subject))
        self.scheduler.on("skip", lambda event: self.skips.append(event.reason))
        self.simulation = Simulation(self.scheduler, at=START + 10 * MINUTE)

    def work(self, ctx):
        if ctx.slot > START:  # A new job may catch up 00:00.
            self.calls.append(round((ctx.slot - START) / HOUR, 2))

    def add(self, kind, schedule=None, **options):
        schedule = schedule or (Hourly() if kind == "custom" else Every(hours=1))
        if kind == "stored":
            self.scheduler.put_job("job", "work", schedule, **options)
        else:
            self.scheduler.add(self.work, schedule, name="job", replace=True, **options)
        self.simulation.advance(seconds=1)

    def at(self, hour, minute=0):
        self.simulation.advance_to(START + hour * HOUR + minute * MINUTE)

    def pause(self, start, end, name=None, *, is_timed=False):
        self.at(*start)
        self.scheduler.pause(name, until=START + end[0] * HOUR + end[1] * MINUTE if is_timed else None)
        self.at(*end)
        if not is_timed:
            self.scheduler.resume(name)
        self.simulation.advance(seconds=5)

    def lost(self):
        hours = [((one.first - START) // HOUR, (one.last - START) // HOUR) for one in self.scheduler.view("job").lost]
        return sorted(hour for first, last in hours for hour in range(first, last + 1))


@pytest.fixture
def site():
    site = Site()
    with site.simulation:
        yield site


every_kind = pytest.mark.parametrize("kind", ["code", "stored", "custom"])
built_in = pytest.mark.parametrize("kind", ["code", "stored"])
either_end = pytest.mark.parametrize("is_timed", [False, True], ids=["resumed", "timed"])


@every_kind
@either_end
@pytest.mark.parametrize(
    ("options", "minute", "calls", "lost"),
    [
        ({}, 2, [3, 4], [1, 2]),
        ({}, 10, [4], [1, 2, 3]),
        ({"catch_up": "7d"}, 50, [3, 4], [1, 2]),
        ({"catch_up": "7d"}, 60, [4], [1, 2, 3]),
        ({"catch_up": 0}, 2, [4], [1, 2, 3]),
    ],
)
def test_job_catches_up_as_allowed_and_the_other_slots_are_listed(site, kind, is_timed, options, minute, calls, lost):
    site.add(kind, **options)
    site.pause((0, 30), (3, minute), is_timed=is_timed)
    site.at(4, 30)
    assert (site.calls, site.lost(), site.alerts) == (calls, lost, [])
    assert "paused" not in site.skips


@pytest.mark.slow
@built_in
@either_end
def test_job_that_is_created_in_the_pause_catches_up_too(site, kind, is_timed, caplog):
    site.scheduler.pause(until=START + 3 * HOUR + 2 * MINUTE if is_timed else None)
    site.at(0, 30)
    site.add(kind)
    site.at(3, 2)
    site.scheduler.resume()
    site.at(3, 30)
    assert (site.calls, site.lost(), site.alerts) == ([3], [1, 2], [])
    assert ("has left 2 slots of job 'job' without a run" in caplog.text) != is_timed


@every_kind
def test_slot_that_was_waiting_when_the_pause_began_is_caught_up(site, kind):
    site.add(kind, catch_up="1h")
    site.simulation.kill()
    site.at(1, 20)
    site.scheduler.pause()
    site.simulation.start()
    site.at(1, 40)
    assert site.calls == []
    site.scheduler.resume()
    site.at(1, 41)
    assert (site.calls, site.lost(), site.alerts) == ([1], [], [])


@built_in
@pytest.mark.parametrize("is_timed", [False, True])
def test_own_pause_within_a_pause_of_all_jobs_still_skips(site, kind, is_timed):
    site.add(kind)
    site.scheduler.pause()
    site.pause((1, 30), (3, 30), "job", is_timed=is_timed)
    site.at(5, 2)
    site.scheduler.resume()
    site.at(5, 30)
    assert (site.calls, site.lost(), site.alerts) == ([5], [1, 4], [])


def test_handlers_pause_within_a_pause_of_all_jobs_still_skips(site):
    site.add("stored")
    site.scheduler.pause()
    site.at(1, 30)
    site.scheduler.pause(handler="work", until="2h")
    site.at(5, 2)
    site.scheduler.resume()
    site.at(5, 30)
    assert (site.calls, site.lost(), site.alerts) == ([5], [1, 4], [])


@built_in
def test_slot_that_an_earlier_own_pause_has_skipped_is_not_caught_up(site, kind):
    site.add(kind, catch_up="1h")
    site.pause((0, 50), (1, 5), "job")
    site.pause((1, 10), (1, 15))
    site.simulation.kill()
    site.simulation.start()
    site.at(1, 30)
    assert (site.calls, site.lost()) == ([], [])


@built_in
def test_slot_that_an_extra_run_has_superseded_is_listed(site, kind):
    site.add(kind, catch_up="1h")
    site.scheduler.pause()
    site.at(1, 15)
    site.scheduler.run_now("job")
    site.at(1, 20)
    site.scheduler.resume()
    site.at(1, 30)
    assert (site.calls, site.lost(), site.alerts) == ([1.25], [1], [])


@built_in
def test_new_schedule_in_the_pause_lists_the_old_slots_and_gains_none(site, kind):
    site.add(kind)
    site.scheduler.pause()
    site.at(2, 40)
    site.add(kind, Cron(minute=30))
    site.at(3, 32)
    site.scheduler.resume()
    site.at(3, 40)
    assert (site.calls, site.lost(), site.alerts) == ([3.5], [1, 2], [])


@built_in
def test_dismissed_slots_are_not_listed_again(site, kind):
    site.add(kind)
    site.pause((0, 30), (2, 30))
    site.scheduler.dismiss("job")
    site.pause((2, 35), (2, 40))
    assert (site.calls, site.lost()) == ([], [])


@built_in
def test_catch_up_that_no_instance_starts_becomes_overdue(site, kind):
    site.add(kind, Cron(hour=1), catch_up="1d")
    site.simulation.kill()
    site.pause((0, 30), (5, 0))
    assert site.scheduler.view("job").overdue is None
    site.at(5, 5)
    assert site.scheduler.view("job").overdue == START + HOUR


@built_in
@either_end
@pytest.mark.parametrize("name", [None, "job"], ids=["all jobs", "own"])
@pytest.mark.parametrize("restarts", [False, True])
def test_one_off_waits_for_any_pause(site, kind, is_timed, name, restarts):
    site.add(kind, At(START + HOUR))
    site.scheduler.pause(name, until=START + 9 * HOUR if is_timed else None)
    site.at(5)
    if restarts:
        site.simulation.kill()
        site.simulation.start()
    site.at(8, 59)
    view = site.scheduler.view("job")
    assert (site.calls, view.state, view.next) == ([], "waiting", START + 9 * HOUR if is_timed else None)
    if not is_timed:
        site.scheduler.resume(name)
    site.at(9, 30)
    site.simulation.kill()
    site.simulation.start()
    site.at(10)
    assert (site.calls, site.lost(), site.alerts) == ([1], [], [])


@built_in
@either_end
@pytest.mark.parametrize("name", [None, "job"], ids=["all jobs", "own"])
def test_one_off_beyond_its_limit_is_listed(site, kind, is_timed, name):
    site.add(kind, At(START + HOUR), max_late="10m")
    site.pause((0, 30), (2, 0), name, is_timed=is_timed)
    site.at(2, 30)
    assert (site.calls, site.lost(), site.alerts) == (
        [],
        [1],
        [f"{'job' if kind == 'code' else 'work'} has lost slots"] if name else [],
    )


def test_one_off_in_code_that_was_missed_before_a_pause_stays_lost(site):
    site.add("code", At(START + HOUR))
    site.simulation.kill()
    site.pause((3, 0), (3, 5))
    site.simulation.start()
    site.at(4)
    assert (site.calls, site.lost()) == ([], [1])


def test_one_off_in_code_can_be_cancelled_while_it_waits_for_a_pause(site):
    site.add("code", At(START + HOUR))
    site.scheduler.pause()
    site.at(2)
    site.scheduler.cancel("job")
    site.scheduler.resume()
    site.at(3)
    assert (site.calls, site.lost()) == ([], [])


def test_one_off_in_code_that_release_2_1_has_skipped_stays_skipped(site):
    site.add("code", At(START + HOUR), catch_up="7d")
    site.simulation.kill()
    site.at(2)
    resumed_ms = to_ms(site.simulation.now)
    changes = {"paused": [resumed_ms, resumed_ms, "ann", ""], "paused_from": to_ms(START), "due": None}
    site.simulation.store.send_request(UpdateJobMetadata.of("job", changes))
    site.simulation.start()
    site.at(3)
    assert (site.calls, site.lost()) == ([], [])


@built_in
def test_timed_pause_that_ran_out_under_release_2_1_is_not_caught_up(site, kind):
    site.add(kind, catch_up="7d")
    site.simulation.kill()
    site.at(1, 40)
    since_ms, slot_ms = to_ms(START + 30 * MINUTE), to_ms(START + HOUR)
    changes = {"paused": [since_ms + 3_600_000, since_ms, "ann", ""], "bulk_pause": [since_ms], "paused_from": since_ms}
    changes |= {"due": slot_ms + 3_600_000, "skipped": [slot_ms, "paused", 1]}
    site.simulation.store.send_request(UpdateJobMetadata.of("job", changes))
    site.simulation.start()
    site.at(2, 30)
    assert (site.calls, site.lost()) == ([2], [])


@pytest.mark.parametrize("is_timed", [False, True])
def test_slot_survives_the_crash_of_an_instance_whose_claim_was_refused(is_timed):
    world = World()
    world.advance(1_000)
    first = world.instance(spec(every=60, catch_up=0))
    world.advance(58_999)
    world.store.pause(until=from_ms(START_MS + 150_000) if is_timed else None)
    world.cut("states")
    world.advance(1_000)
    first.kill()
    assert world.metadata()["due"] == START_MS + 120_000
    world.restore()
    world.advance(90_000)
    world.store.resume()
    second = world.instance(spec(every=60, catch_up=0), name="b")
    world.advance(5_000)
    assert [(one.first_ms, one.slot_count) for one in state_of(world.store, "job").facts.lost_ranges] == [
        (START_MS + 60_000, 2)
    ]
    assert {event.error for event in second.events("skip")} <= {LOST_IN_PAUSE}


def test_instance_applies_a_pause_of_all_jobs_to_its_hidden_job():
    world = World()
    world.advance(1_000)
    instance = world.instance(spec(every=60, catch_up=0))
    world.advance(5_000)
    world.store.send_request(UpdateJobMetadata.of("job", {"removed": world.store_ms, "expires": START_MS + 10**9}))
    assert world.store.pause() == []
    world.advance(64_000)
    assert instance.events("start") == []
    world.store.resume()
    world.advance(60_000)
    assert [event.slot_ms for event in instance.events("start")] == [START_MS + 120_000]


def test_pause_and_resume_read_no_finished_job(site, monkeypatch):
    for _ in range(20):
        site.scheduler.enqueue("work")
    site.add("stored")
    store, names = site.simulation.store, set()
    execute = store.execute

    def record(requests, timeout):
        responses = execute(requests, timeout)
        for request, response in zip(requests, responses, strict=True):
            if isinstance(request, GetJobStates):
                names.update(request.jobs)
            elif isinstance(request, FindJobs) and request.index_name != "handlers":
                names.update(entry.job for entry in request.parse_response(response).jobs)
        return responses

    monkeypatch.setattr(store, "execute", record)
    assert (store.pause(), store.resume(), names) == (["job"], ["job"], {"job"})


@pytest.mark.parametrize("jobs", [["digest"], ["digest", "report"]])
def test_resume_command_counts_the_slots_and_prints_commands_that_work(tmp_path, capsys, jobs):
    url = f"sqlite:///{tmp_path}/jobs.db"
    scheduler = Scheduler(url)
    for job in jobs:
        scheduler.put_job(job, "mail", Every(hours=1))
    scheduler.store.pause()
    for job in jobs:
        facts = state_of(scheduler.store, job).facts
        due_ms = facts.due_ms - 4 * 3_600_000
        changes = {"due": due_ms, "since": due_ms - 1, "delayed_from": [facts.pause.since_ms, due_ms]}
        scheduler.store.send_request(UpdateJobMetadata.of(job, changes))
    assert main(["resume", url, "--json"]) == 0
    out, err = capsys.readouterr()
    count = json.loads(out)["lost_slots"]
    # No instance reports the handler's catch_up, so the latest slot normally stays due.
    assert 3 * len(jobs) <= count <= 4 * len(jobs)
    err = " ".join(err.split())
    assert f"has left {count} slots of" in err
    rerun, dismiss, status = (shlex.split(command)[1:] for command in re.findall("`(.*?)`", err))
    assert (main([*rerun, "--dry-run"]), main(status), main([*dismiss, "--yes"])) == (0, 0, 0)
    assert [scheduler.view(job).lost for job in jobs] == [()] * len(jobs)
    scheduler.store.close()


@either_end
@pytest.mark.parametrize("name", [None, "job"], ids=["all jobs", "own"])
def test_pause_does_not_revive_a_one_off_in_code_that_was_deployed_too_late(site, monkeypatch, is_timed, name):
    site.at(3)
    site.add("code", At(START + HOUR))
    store, claims = site.simulation.store, []
    execute = store.execute

    def record(requests, timeout):
        claims.extend(request for request in requests if isinstance(request, ClaimRequest))
        assert len(claims) < 10, "The instance claims the slot in a loop."
        return execute(requests, timeout)

    monkeypatch.setattr(store, "execute", record)
    site.pause((3, 10), (4, 0), name, is_timed=is_timed)
    site.at(5)
    assert (site.calls, claims) == ([], [])


@built_in
def test_slot_of_a_pause_of_all_jobs_can_be_rerun_once_its_job_is_resumed(site, kind):
    site.add(kind)
    site.scheduler.pause()
    site.at(1, 20)
    with pytest.raises(StoreError, match="during a pause of all jobs"):
        site.scheduler.rerun("job", START + HOUR)
    site.scheduler.resume("job")
    site.scheduler.rerun("job", START + HOUR)
    site.at(2, 20)
    assert (site.calls, site.lost()) == ([1, 2], [])


@built_in
def test_slot_from_before_a_pause_of_all_jobs_can_be_rerun_during_it(site, kind):
    site.add(kind)
    site.at(1, 30)
    site.scheduler.pause()
    site.at(2, 30)
    site.simulation.store.rerun("job", START + HOUR)
    site.simulation.advance(seconds=1)
    assert site.calls == [1, 1]


def test_rerun_of_a_finished_job_stays_paused_in_another_store(tmp_path):
    old, new = (Scheduler(f"sqlite:///{tmp_path}/{name}.db") for name in ("old", "new"))
    old.put_job("job", "mail", At(START))
    slot_ms = to_ms(START - 100_000 * HOUR)
    old.store.send_request(UpdateJobMetadata.of("job", {"due": None, "lost": [[slot_ms, slot_ms, "missed", 1]]}))
    old.store.pause()
    assert main(["rerun", f"sqlite:///{tmp_path}/old.db", "--missing", "--yes"]) == 0
    assert main(["export", f"sqlite:///{tmp_path}/old.db", "--output", f"{tmp_path}/export"]) == 0
    assert main(["import", f"sqlite:///{tmp_path}/new.db", f"{tmp_path}/export"]) == 0
    state = state_of(new.store, "job")
    assert run_requests_of(state.metadata)
    assert state.facts.last_bulk_pause is not None
    old.store.close()
    new.store.close()


def test_second_pause_restores_the_slot_of_a_one_off_in_code_whose_claim_the_first_has_refused(site):
    site.add("code", At(START + HOUR))
    site.scheduler.pause("job")
    site.simulation.kill()
    site.at(1, 30)
    slot_ms = to_ms(START + HOUR)
    refusal = {"due": None, "skipped": [slot_ms, "paused", 1]}
    site.simulation.store.send_request(UpdateJobMetadata.of("job", refusal))
    site.scheduler.pause("job", until=START + 2 * HOUR)
    assert state_of(site.simulation.store, "job").facts.due_ms == slot_ms
    site.simulation.start()
    site.at(2, 5)
    assert (site.calls, site.lost()) == ([1], [])


@either_end
def test_pause_that_ended_before_the_time_of_a_one_off_in_code_does_not_delay_it(site, is_timed):
    site.add("code", At(START + HOUR))
    site.pause((0, 30), (0, 40), "job", is_timed=is_timed)
    assert state_of(site.simulation.store, "job").facts.delayed_until_ms <= to_ms(START)
    site.at(1, 5)
    assert (site.calls, site.lost(), site.alerts) == ([1], [], [])
