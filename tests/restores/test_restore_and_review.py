"""`leaselib restore` and `leaselib review`, with a backup from 02:30 and a restore at 05:30."""

import copy
import io
import json
from itertools import count
from unittest import mock

import pytest

from leaselib import At, Every, MemoryStore, RunRefusedError, Scheduler, StoreError, overview
from leaselib._engine.runtime.housekeeping.overdue import find_overdue
from leaselib._jobs.one_offs.withdrawals import calling_run
from leaselib._jobs.pauses.entries import GLOBAL_PAUSE
from leaselib._leases.records import ClaimRequest
from leaselib._leases.requests import FindJobs, UpdateJobMetadata
from leaselib._operations.repair.plan import plan_repair
from leaselib._operations.rescheduling import Rescheduling
from leaselib._operations.selection import Selection
from leaselib._operations.storage import read_handler_pauses
from leaselib._operations.transfer.importing import Importer
from leaselib._operations.transfer.restoring import Restorer
from leaselib._util.clock import from_ms, to_ms
from leaselib.cli import run_command
from leaselib.testing import Simulation
from tests.support.operators.dashboard import fetch
from tests.support.operators.dashboards import dashboard
from tests.support.operators.transfer import export, load
from tests.support.records import stored_runs
from tests.support.records.job_records import HOUR, START

PAST = {
    ("cut-off", "unfinished"),
    ("digest", "not started"),
    ("due", "waiting"),
    ("failed", "failed"),
    ("live", "unfinished"),
    ("report", "failed"),
    ("report", "not started"),
}
UPCOMING = {("digest", "upcoming"), ("later", "upcoming"), ("paused", "upcoming")}


class Site:
    def __init__(self, records, capsys):
        self.records, self.capsys, self.store = records, capsys, records.store

    def cli(self, command, code=0):
        self.capsys.readouterr()
        assert run_command(command.split(), "memory://", self.store) == code
        return "".join(self.capsys.readouterr())

    def rows(self):
        return json.loads(self.cli("review --json"))["in_doubt"]

    def in_doubt(self):
        return {(row["job"], row["state"]) for row in self.rows()}

    def repair(self):
        plan = plan_repair(self.store._bind(10), Selection(state="missing"))
        jobs = [job for job in plan.jobs if job.needs_rerun(self.records.wall_ms())]
        return {job.state.job: [from_ms(slot).hour for slot in job.slots_to_rerun()] for job in jobs}

    def checkpoint(self, job):
        (run,) = stored_runs.state_of(self.store, job).unfinished
        return run.resume_checkpoint

    def is_due(self, job):
        return job in [entry.job for entry in self.store.send_request(FindJobs("due", handler="remind")).jobs]

    def lose_store(self):
        self.store = self.records.store = MemoryStore(clock=self.records)

    def interrupted(self, monkeypatch, command, requests):
        """Run a command that is killed after a number of requests, even within a batch. Return its exit code."""
        execute, left = MemoryStore.execute, [requests]

        def interruptible(store, calls, timeout):
            responses = []
            for call in calls:
                if left[0] == 0:
                    raise KeyboardInterrupt
                left[0] -= 1
                responses += execute(store, [call], timeout)
            return responses

        with monkeypatch.context() as patch:
            patch.setattr(MemoryStore, "execute", interruptible)
            return run_command(command.split(), "memory://", self.store)

    def state(self):
        jobs = [(job.name, job.paused, job.finished) for job in self.store.find_jobs()]
        status = self.cli("status")
        return (
            self.rows(),
            jobs,
            self.repair(),
            self.store.unfinished(["cut-off", "live"]),
            "has not finished" in status,
            stored_runs.state_of(self.store, "cut-off").facts.doubt.checkpoint,
        )


@pytest.fixture
def site(scripted, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    store = scripted.store
    scripted.stop("a")
    scripted.register("report")
    scripted.put("digest", Every(hours=1))
    for name, hour in {"done": 1, "failed": 1, "cut-off": 2, "live": 2, "due": 4, "later": 9, "paused": 9}.items():
        scripted.put(name, At(START + hour * HOUR), key=name)
    store.pause("paused", reason="Asked to wait")
    for hour, outcomes in {
        1: {"report": "failed", "digest": "success", "done": "success", "failed": "failed"},
        2: {"report": "success", "digest": "success", "cut-off": "released"},
    }.items():
        scripted.set_time(hour)
        for name, status in outcomes.items():
            stored_runs.run(store, name, status, checkpoint="7" if status == "released" else None)
    scripted.set_time(2, 30)
    stored_runs.run(store, "live", "running", lease_ms=86_400_000)
    (tmp_path / "backup.jsonl").write_text(export(store))
    (tmp_path / "empty.jsonl").write_text(export(MemoryStore()))
    scripted.set_time(5, 30)
    return Site(scripted, capsys)


MODES = ["backup.jsonl", "--rewound", "backup.jsonl --rewound"]


@pytest.fixture(params=MODES)
def restored(request, site):
    if request.param == "backup.jsonl":
        site.lose_store()
    site.cli(f"restore {request.param} --yes")
    return site


def test_nothing_runs_or_is_repaired_before_the_review(restored):
    assert restored.in_doubt() == PAST | UPCOMING
    assert restored.repair() == {}
    assert restored.store.unfinished(["cut-off", "live"]) == []
    assert list(restored.store.indexed_jobs(FindJobs("handlers"))) == []  # No stored job is due.
    assert "in doubt" in restored.cli("status")


def test_released_work_is_missing_or_waiting_again(restored):
    restored.records.set_time(6, 30)
    restored.cli("review --all --release --yes")
    assert restored.in_doubt() == UPCOMING
    restored.cli("review --all --upcoming --release --yes")
    assert restored.repair() == {
        "report": [1, 3, 4, 5],
        "digest": [3, 4, 5, 6],  # The last one came due while the job was held.
        "failed": [1],
        "live": [2],
    }
    assert restored.checkpoint("cut-off") == "7"  # It continues by a takeover instead.
    assert [job.name for job in restored.store.find_jobs() if job.paused] == ["paused"]
    assert restored.store.status(["paused"])[0].paused.reason == "Asked to wait"
    assert "in doubt" not in restored.cli("status")


def test_dropping_past_work_keeps_the_upcoming_jobs(restored):
    restored.cli(f"review report {(START + 4 * HOUR).isoformat()} --release")
    restored.cli("review digest --drop")
    restored.cli("review digest --drop", code=1)
    restored.cli("review --all --drop --yes")
    assert restored.in_doubt() == UPCOMING
    assert restored.repair() == {"report": [4]}


def test_export_carries_the_doubt(restored):
    text, rows = export(restored.store), restored.rows()
    restored.lose_store()
    load(restored.store, text)
    assert restored.rows() == rows
    restored.cli("review paused --release")
    assert restored.store.get_job("paused").paused


def test_repeated_restore_does_not_bring_back_a_dropped_job(site):
    site.lose_store()
    site.cli("restore backup.jsonl --yes")
    site.cli("review due --drop")
    assert "restored already" in site.cli("restore backup.jsonl --yes")
    assert site.store.get_job("due") is None


def test_job_that_was_created_again_gets_what_only_the_backup_knows(site, tmp_path):
    site.records.set_time(2, 40)
    site.store.pause("report", reason="Broken")
    (tmp_path / "backup.jsonl").write_text(export(site.store))
    site.records.set_time(5, 30)
    site.lose_store()
    site.records.register("report")
    assert "'report', and added from the backup: its pause, slots in doubt, its last success" in " ".join(
        site.cli("restore backup.jsonl --yes").split()
    )
    assert ("report", "failed") in site.in_doubt()
    assert site.store.status(["report"])[0].paused.reason == "Broken"
    assert [run.status for run in site.store.runs("report")] == ["success"]


@pytest.mark.parametrize(
    ("command", "code", "message"),
    [
        ("restore", 2, "Give BACKUP"),
        ("restore --rewound", 1, "Nothing was changed"),
        ("restore --rewound --dry-run", 0, "Check the store's 9 jobs"),
        ("restore missing.jsonl --yes", 2, "Cannot read"),
        ("restore empty.jsonl --yes", 2, "has no jobs"),
        ("restore empty.jsonl --rewound --dry-run", 0, "left out"),
        ("review --drop", 2, "Give either"),
    ],
)
def test_command_changes_nothing(site, monkeypatch, command, code, message):
    monkeypatch.setattr("sys.stdin", io.StringIO())
    before = export(site.store)
    assert message in site.cli(command, code)
    assert export(site.store) == before


def test_rewound_store_needs_its_instances_stopped(site):
    site.records.start("b")
    text = " ".join(site.cli("restore --rewound --yes", code=1).split())
    assert all(advice in text for advice in ("Stop them", "If all are stopped, wait", "Start nothing"))


def rewind_after(site, tmp_path, work):
    """Make a dump, do some work, save current.jsonl, and load the dump a minute later."""
    dump = copy.deepcopy(site.store._data)
    work(site.store)
    (tmp_path / "current.jsonl").write_text(export(site.store))
    site.store._data = dump
    site.records.set_time(5, 31)


LATER_RECORDS = {
    "due": lambda store: stored_runs.run(store, "due", max_late_ms=86_400_000),
    "digest": lambda store: stored_runs.run(store, "digest", max_late_ms=86_400_000),
    "report": lambda store: stored_runs.run(store, "report", max_late_ms=86_400_000),
    "cut-off": lambda store: stored_runs.run(
        store, "cut-off", slot_ms=to_ms(START + 2 * HOUR), token="next", takeover_of=1
    ),
    "later": lambda store: store.reschedule("later", At(START + 11 * HOUR)),
}


@pytest.mark.parametrize("job", LATER_RECORDS)
@pytest.mark.parametrize(("options", "is_paused"), [("--yes", False), ("--yes --force", True)])
def test_export_with_later_records_is_refused_until_the_store_is_checked(site, tmp_path, job, options, is_paused):
    rewind_after(site, tmp_path, LATER_RECORDS[job])
    if is_paused:
        site.store.pause()
    before = export(site.store)
    text = " ".join(site.cli(f"restore current.jsonl {options}", code=1).split())
    assert f"1 job, such as {job!r}" in text
    assert "with --rewound" in text
    assert export(site.store) == before
    site.cli("restore --rewound --yes")
    site.cli(f"restore current.jsonl {options}")


def test_store_that_was_not_rewound_gets_a_deleted_job_back(site):
    LATER_RECORDS["report"](site.store)
    site.store.delete_job("later")
    site.cli("restore backup.jsonl --yes")
    assert site.in_doubt() == {("later", "upcoming")}


PAUSES = {
    "all jobs": (lambda store: store.pause(), {"later", "report", "digest"}),
    "by name": (lambda store: [store.pause(job) for job in ("due", "later", "report")], {"later", "report"}),
    "by name and all, resumed": (lambda store: (store.pause("later"), store.pause(), store.resume()), {"later"}),
    "resumed": (lambda store: (store.pause("due"), store.resume("due")), set()),
}


@pytest.mark.parametrize("action", PAUSES)
def test_pause_after_a_rewind_stays_and_hides_no_run(site, tmp_path, action):
    rewind_after(site, tmp_path, LATER_RECORDS["due"])
    pause, paused = PAUSES[action]
    pause(site.store)
    site.cli("restore current.jsonl --rewound --yes")
    assert "due" not in dict(site.in_doubt())
    site.cli("review --all --release --yes")
    site.cli("review --all --upcoming --release --yes")
    assert site.store.get_job("due").finished
    assert {view.name for view in overview(site.store, ["later", "report", "digest"]) if view.paused} == paused


@pytest.mark.slow
def test_pause_after_a_rewind_outlasts_an_interrupted_restore(site, monkeypatch):
    site.store.pause("digest")
    original = site.store._data
    for limit in count():
        site.store._data = copy.deepcopy(original)
        code = site.interrupted(monkeypatch, "restore backup.jsonl --rewound --yes", limit)
        site.records.set_time(5, 31)  # The lock of the interrupted import expires.
        site.cli("restore backup.jsonl --rewound --yes")
        site.cli("review digest --upcoming --release")
        assert site.store.get_job("digest").paused, limit
        site.records.set_time(5, 30)
        if code == 0:
            break


@pytest.mark.parametrize(("is_rewound", "advice"), [(True, "leaselib resume"), (False, "--paused")])
def test_pause_that_comes_back_with_a_backup_is_named(site, tmp_path, is_rewound, advice):
    site.store.pause()
    (tmp_path / "paused.jsonl").write_text(export(site.store), "utf-8")
    if not is_rewound:
        site.lose_store()
    for command in ("restore --rewound" if is_rewound else "restore paused.jsonl", "review --all --upcoming --release"):
        assert advice in " ".join(site.cli(f"{command} --yes").split())


def test_export_during_an_unfinished_restore_spares_its_file(site, tmp_path):
    rewind_after(site, tmp_path, LATER_RECORDS["later"])
    current = (tmp_path / "current.jsonl").read_text()
    with mock.patch.object(Importer, "run", side_effect=StoreError("The connection was lost.")):
        site.cli("restore current.jsonl --rewound --yes", code=1)
    assert "has not finished" in " ".join(site.cli("export --output current.jsonl", code=1).split())
    assert (tmp_path / "current.jsonl").read_text() == current
    assert "has not finished" in " ".join(site.cli("export --output new.jsonl").split())
    assert (tmp_path / "new.jsonl").is_file()


def test_export_keeps_a_file_whose_last_change_moved_an_older_job(site, tmp_path):
    rewind_after(site, tmp_path, LATER_RECORDS["later"])
    current = (tmp_path / "current.jsonl").read_text()
    site.records.put("after the rewind", At(START + 12 * HOUR))
    site.cli("export --output current.jsonl")
    assert [kept.read_text() for kept in tmp_path.glob("current-*.jsonl")] == [current]


@pytest.mark.parametrize(("since", "code"), [("nothing", 0), ("an instance", 1), ("another restore", 1)])
def test_file_of_an_earlier_rewind_is_refused_once_the_store_has_been_used(site, tmp_path, since, code):
    rewind_after(site, tmp_path, LATER_RECORDS["due"])
    site.cli("restore current.jsonl --rewound --yes")
    site.records.set_time(6)
    if since == "an instance":
        site.records.start("b")
        site.records.stop("b")
    elif since == "another restore":
        site.cli("restore backup.jsonl --rewound --yes --force")
    assert "restored already" in " ".join(site.cli("restore current.jsonl --rewound --yes", code).split())


@pytest.mark.parametrize(
    ("before", "after", "repaired"),
    [
        (None, ["import backup.jsonl"], True),
        ("dismiss launch --all-failures", ["import backup.jsonl"], False),
        (None, ["restore backup.jsonl --yes"], False),
        (None, ["restore backup.jsonl --yes", "review launch --drop"], False),
        (None, ["restore backup.jsonl --yes", "review launch --release"], True),
    ],
    ids=["imported", "dismissed", "in doubt", "dropped", "released"],
)
def test_failed_one_off_in_code_is_repaired_only_if_it_is_wanted(site, tmp_path, before, after, repaired):
    launch = At(START + HOUR)
    with Simulation(old := Scheduler("memory://"), at=START, raise_errors=False) as simulation:
        old.add(lambda: 1 / 0, launch, name="launch")
        simulation.advance(hours=2)
        site.store = simulation.store
        if before:
            site.cli(before)
        (tmp_path / "backup.jsonl").write_text(export(site.store))
    with Simulation(new := Scheduler("memory://"), at=START + 5 * HOUR) as simulation:
        site.store = simulation.store
        site.cli(after[0])
        new.add(lambda: None, launch, name="launch")
        simulation.advance(minutes=1)  # The job is registered.
        for command in after[1:]:
            site.cli(command)
        assert bool(site.repair().get("launch")) == repaired


def test_older_export_does_not_replace_a_newer_job(site):
    site.records.put("later", At(START + 10 * HOUR))
    site.records.put("newer", At(START + 10 * HOUR))
    site.cli("restore backup.jsonl --rewound --yes", code=1)
    site.cli("restore backup.jsonl --rewound --yes --force")
    upcoming = {row["job"]: (row["first"][11:13], row["gone"]) for row in site.rows() if row["state"] == "upcoming"}
    assert upcoming["later"] == upcoming["newer"] == ("10", False)


@pytest.mark.slow
@pytest.mark.parametrize("arguments", MODES)
def test_restore_can_be_interrupted_before_any_request(site, monkeypatch, arguments):
    if arguments == "backup.jsonl":
        site.lose_store()
    original = site.store._data
    site.store._data = copy.deepcopy(original)
    site.cli(f"restore {arguments} --yes")
    expected = site.state()
    for limit in count():
        site.store._data = copy.deepcopy(original)
        code = site.interrupted(monkeypatch, f"restore {arguments} --yes", limit)
        site.records.set_time(5, 31)  # The lock of the interrupted import expires.
        site.cli(f"restore {arguments} --yes")
        assert site.state() == expected, limit
        site.records.set_time(5, 30)
        if code == 0:
            break
    assert limit > 30


@pytest.mark.parametrize(("job", "hour"), [("report", 4), ("report", 1)])
def test_release_does_not_repeat_a_slot_that_was_rerun_by_name(restored, job, hour):
    restored.records.rerun(job, START + hour * HOUR, "success")
    restored.cli("review --all --release --yes")
    assert hour not in restored.repair().get(job, [])


@pytest.mark.slow
def test_release_can_be_interrupted_before_any_request(restored, monkeypatch):
    original = restored.store._data
    for limit in count():
        restored.store._data = copy.deepcopy(original)
        code = restored.interrupted(monkeypatch, "review --all --release --yes", limit)
        restored.cli("review --all --release --yes")
        assert restored.in_doubt() == UPCOMING
        assert restored.checkpoint("cut-off") == "7"
        assert len(restored.store.runs("cut-off")) == 2
        if code == 0:
            break
    assert limit > 10


def test_unfinished_rewind_stops_stored_jobs_and_allows_only_its_repetition(site, monkeypatch):
    for limit in count():
        site.interrupted(monkeypatch, "restore --rewound --yes", limit)
        if read_handler_pauses(site.store._bind(10)).last_restore:
            break
    site.store.resume()
    assert read_handler_pauses(site.store._bind(10)).stops_all_jobs("remind", site.records.wall_ms())
    for command, code in (("status", 0), ("review --all --release --yes", 1), ("restore backup.jsonl --yes", 1)):
        assert "has not finished" in " ".join(site.cli(command, code).split())
    site.cli("restore --rewound --yes")
    assert not read_handler_pauses(site.store._bind(10)).stops_all_jobs("remind", site.records.wall_ms())


KEEPING_THE_HOLD = {
    "timed pause": lambda store: store.pause("due", until="1m"),
    "pause and resume": lambda store: (store.pause("due"), store.resume("due")),
    "all jobs": lambda store: (store.pause(), store.resume()),
    "prefix": lambda store: [run_command([word, "--prefix=d"], "memory://", store) for word in ("pause", "resume")],
    "handler": lambda store: (store.pause(handler="remind"), store.resume(handler="remind")),
    "put": lambda store: store.put_job("due", "remind", At(START + 4 * HOUR), kwargs={"key": "new"}, paused=False),
    "copy": lambda store: store.put_jobs([store.get_job("due")]),
    "dismiss": lambda store: store.dismiss("due"),
    "purge": lambda store: store.purge("due"),
}


@pytest.mark.parametrize("action", KEEPING_THE_HOLD)
def test_hold_outlasts_every_other_action(site, action):
    site.cli("restore --rewound --yes")
    KEEPING_THE_HOLD[action](site.store)
    site.records.set_time(24 * 60)
    site.records.scan()  # This deletes expired jobs.
    assert not site.is_due("due")
    assert site.in_doubt() >= PAST - {("report", "failed"), ("report", "not started")}
    site.cli("review due --release")
    assert site.is_due("due")
    assert "due" not in str(site.records.scan())  # It is not overdue yet.


ONE_OFFS = ["due", "later", "failed", "cut-off", "live"]


@pytest.mark.parametrize("job", ONE_OFFS)
@pytest.mark.parametrize("withdraw", ["cancel", "delete_job"])
def test_withdrawal_ends_the_doubt(site, job, withdraw):
    site.cli("restore --rewound --yes")
    getattr(site.store, withdraw)(job)
    assert site.store.get_job(job) is None
    assert job not in dict(site.in_doubt())
    site.cli("review --all --release --yes")
    assert job not in site.repair()
    assert site.store.unfinished([job]) == []


@pytest.mark.parametrize("job", ONE_OFFS)
def test_new_time_ends_the_doubt(site, job):
    site.cli("restore --rewound --yes")
    site.store.reschedule(job, At(START + 11 * HOUR))
    assert job not in dict(site.in_doubt())
    assert overview(site.store, [job])[0].next == START + 11 * HOUR


@pytest.mark.parametrize(
    ("job", "schedule", "hour"), [("later", At(START + 9 * HOUR), 9), ("digest", Every(hours=1), 6)]
)
def test_reschedule_to_the_same_time_warns_that_the_job_stays_held(site, caplog, job, schedule, hour):
    site.cli("restore --rewound --yes")
    action = Rescheduling(site.store._bind(10), actor=None, reason="")
    assert action.reschedule(job, schedule).next_runs[0] == START + hour * HOUR
    assert "stays in doubt" in caplog.text
    assert not site.is_due(job)


def test_new_schedule_ends_the_hold_but_keeps_the_slots_in_doubt(site):
    site.cli("restore --rewound --yes")
    site.records.set_time(7, 30)
    site.store.reschedule("digest", Every(hours=2))
    assert site.is_due("digest")
    site.cli("review digest --release")
    assert site.repair()["digest"] == [3, 4, 5, 6, 7]


@pytest.mark.parametrize("job", ONE_OFFS)
def test_one_off_in_doubt_is_shown_as_such_and_cannot_be_started(site, job):
    site.cli("restore --rewound --yes")
    site.records.start("b", handlers=("remind",))
    (view,) = overview(site.store, [job])
    assert (view.state, view.finished, view.has_own_pause, view.paused.actor) == ("waiting", False, False, "restore")
    assert "waits for a review" in site.cli(f"status {job}")
    assert "no resume ends" in " ".join(site.cli(f"resume {job}").split())
    with pytest.raises(RunRefusedError, match="in doubt"):
        site.store.run_now(job)
    assert Scheduler(site.store).run_now(job) == "paused"


@pytest.mark.parametrize("conditions", [{}, {"handler": "remind"}, {"handler": "remind", "prefix": "cut"}])
def test_search_finds_held_jobs_and_takes_none_for_finished(restored, conditions):
    held = {name for name in (*ONE_OFFS, "digest", "paused") if name.startswith(conditions.get("prefix", ""))}
    assert {job.name for job in restored.store.find_jobs(**conditions) if not job.finished} == held
    assert {job.name for job in restored.store.find_jobs(**conditions, state="finished")} <= {"done"}


@pytest.mark.parametrize("schedule", [At(START + 6 * HOUR), Every(hours=2, end=START + 7 * HOUR)])
def test_job_that_finishes_does_not_expire_with_slots_in_doubt(site, schedule):
    site.cli("restore --rewound --yes")
    site.store.put_job("digest", "remind", schedule)
    site.records.set_time(6)
    stored_runs.run(site.store, "digest")
    site.records.set_time(24 * 60)
    site.records.scan()
    assert ("digest", "not started") in site.in_doubt()
    site.cli("review digest --drop")
    site.records.set_time(24 * 120)
    site.records.scan()
    assert site.store.get_job("digest") is None


@pytest.mark.parametrize(
    ("handler", "key", "checkpoints"), [("remind", "cut-off", [7]), ("remind", "new", []), ("other", "cut-off", [])]
)
def test_checkpoint_is_kept_only_for_the_same_call(restored, handler, key, checkpoints):
    restored.store.put_job("cut-off", handler, At(START + 2 * HOUR), kwargs={"key": key}, max_attempts=5)
    restored.cli("review cut-off --release")
    assert [run.checkpoint for run in restored.store.unfinished(["cut-off"])] == checkpoints
    assert ("cut-off" in restored.repair()) == (not checkpoints)


def test_forgotten_review_is_reported_until_the_last_decision(site):
    def reports():
        found = []
        list(find_overdue(site.store, lambda: True, on_restore=found.append))
        pages = site.cli("status"), fetch(dashboard(site.store)).text
        return [len(found), *("a restore has left work in doubt" in page.lower() for page in pages)]

    site.cli("restore --rewound --yes")
    assert reports() == [1, True, True]
    assert reports() == [0, True, True]
    site.cli("review --all --drop --yes")
    site.cli("review --prefix d --upcoming --release --yes")
    site.cli("review later --release")
    site.records.set_time(6, 31)
    assert reports() == [1, True, True]
    site.cli("review paused --release")
    site.records.set_time(8)
    assert reports() == [0, False, False]


def test_overdue_one_off_in_code_is_not_run_or_repaired_before_its_release(site):
    site.records.register("launch", At(START + 6 * HOUR).describe())
    site.records.set_time(9)
    site.cli("restore --rewound --yes")
    assert site.repair() == {}
    site.records.start("b")
    with pytest.raises(RunRefusedError, match="in doubt"):
        site.store.run_now("launch")
    site.cli("review launch --release")
    assert site.repair() == {"launch": [6]}


def test_dropped_one_off_in_code_is_not_repaired(site):
    site.records.register("launch", At(START + 6 * HOUR).describe())
    site.records.set_time(9)
    site.cli("restore --rewound --yes")
    site.cli("review launch --drop")
    assert site.repair() == {}


@pytest.mark.parametrize("files", [("backup", "newer"), ("newer", "backup")])
@pytest.mark.parametrize("is_edited", [False, True])
def test_newer_of_two_backups_wins_in_any_order_but_undoes_no_edit(site, tmp_path, files, is_edited):
    def put(key):
        site.store.put_job("later", "remind", At(START + 9 * HOUR), kwargs={"key": key})

    put("newer")
    (tmp_path / "newer.jsonl").write_text(export(site.store))
    site.records.set_time(6)
    site.lose_store()
    site.cli(f"restore {files[0]}.jsonl --yes")
    if is_edited:
        put("edited")
    site.cli(f"restore {files[1]}.jsonl --yes")
    assert site.store.get_job("later").kwargs == {"key": "edited" if is_edited else "newer"}
    assert not site.is_due("later")


def test_job_that_was_created_again_gets_the_slots_since_the_backup_as_one_range(site):
    site.lose_store()
    site.records.register("report")
    site.cli("restore backup.jsonl --yes")
    assert [(row["state"], row["slots"]) for row in site.rows() if row["job"] == "report"] == [
        ("failed", 1),
        ("not started", 3),
    ]


@pytest.mark.parametrize("outcome", ["success", "running"])
def test_newer_export_decides_on_a_run_that_the_rewind_has_brought_back(site, tmp_path, outcome):
    dump = copy.deepcopy(site.store._data)
    stored_runs.run(site.store, "cut-off", outcome, slot_ms=to_ms(START + 2 * HOUR), token="next", takeover_of=1)
    (tmp_path / "current.jsonl").write_text(export(site.store))
    site.store._data = dump
    site.cli("restore current.jsonl --rewound --yes")
    site.cli("review --all --release --yes")
    if outcome == "success":
        assert overview(site.store, ["cut-off"])[0].state == "success"
    else:  # The export has no checkpoint of an active run.
        assert site.checkpoint("cut-off") == "7"


def test_dismissal_of_a_slot_in_doubt_points_to_the_review(restored):
    past = [row for row in restored.rows() if row["state"] != "upcoming"]
    assert len(past) == len(PAST)
    for row in past:
        command = f"dismiss {row['job']} {row['first']}"
        assert f"review memory:// {row['job']}" in " ".join(restored.cli(command, code=1).split())
        restored.cli(f"review {row['job']} {row['first']} --drop")
        assert row not in restored.rows()


def test_dropped_job_comes_back_from_an_export_with_its_checkpoint(restored, tmp_path):
    (tmp_path / "before-review.jsonl").write_text(export(restored.store))
    assert '{"key": "due"}' in restored.cli("review --all --drop --yes")
    restored.store.delete_job("cut-off")
    restored.cli("restore before-review.jsonl --yes")
    restored.cli("review --all --release --yes")
    assert restored.is_due("due")
    assert restored.checkpoint("cut-off") == "7"


@pytest.mark.parametrize(
    ("damage", "cause"),
    [
        (lambda text: text[: text.rindex("{")], "cut off"),
        (lambda text: text[: text.rindex("{")], "only if its store has not been emptied or rewound"),
        (lambda text: text[:300], "Line "),
        (lambda _: "", "empty"),
        (lambda _: "PK\x03\x04", "compressed"),
        (lambda _: "PGDMP\0", "--rewound"),
    ],
)
def test_damaged_file_changes_nothing(site, tmp_path, damage, cause):
    (tmp_path / "bad.jsonl").write_text(damage((tmp_path / "backup.jsonl").read_text()))
    before = copy.deepcopy(site.store._data)
    assert cause in " ".join(site.cli("restore bad.jsonl --rewound --yes", code=2).split())
    after, site.store._data = export(site.store), before
    assert after == export(site.store)
    assert "restore" not in site.cli("status")


@pytest.mark.parametrize("job", ["live", "cut-off"])
@pytest.mark.parametrize("withdraw", ["cancel", "delete_job"])
@pytest.mark.parametrize("command", ["import", "restore --yes"])
def test_export_keeps_the_withdrawal_of_an_unfinished_run(site, tmp_path, job, withdraw, command):
    getattr(site.store, withdraw)(job)
    (tmp_path / "current.jsonl").write_text(export(site.store))
    site.lose_store()
    site.cli(f"{command} current.jsonl")
    site.cli("review --all --release --yes")
    assert site.store.unfinished([job]) == []
    assert job not in site.repair()


@pytest.mark.parametrize("has_run_since", [False, True])
@pytest.mark.parametrize("is_rewound", [False, True])
def test_export_keeps_the_previous_file_only_after_a_rewind(site, tmp_path, is_rewound, has_run_since):
    dump = copy.deepcopy(site.store._data)
    site.records.put("newer", At(START + 10 * HOUR))
    site.cli("export --output current.jsonl")
    if is_rewound:
        site.store._data = dump
    site.records.set_time(6)
    if has_run_since:
        site.records.put("newest", At(START + 10 * HOUR))
    site.cli("export --output current.jsonl")
    assert len(list(tmp_path.glob("current*"))) == 1 + is_rewound
    assert any('"newer"' in path.read_text() for path in tmp_path.glob("current*"))


@pytest.mark.parametrize("arguments", ["current.jsonl", "--rewound"])
def test_run_whose_handler_has_deleted_its_job_is_named(site, tmp_path, arguments):
    token = calling_run.set(("cut-off", stored_runs.state_of(site.store, "cut-off").unfinished[0].slot_ms))
    site.store.delete_job("cut-off")
    calling_run.reset(token)
    (tmp_path / "current.jsonl").write_text(export(site.store))
    if arguments != "--rewound":
        site.lose_store()
    assert 'called remind with {"key": "cut-off"}' in " ".join(site.cli(f"restore {arguments} --yes").split())
    assert site.store.unfinished(["cut-off"]) == []


@pytest.mark.parametrize("files", [("backup", "newer"), ("newer", "backup")])
def test_older_backup_puts_no_slot_in_doubt_that_the_newer_one_shows_as_done(site, tmp_path, files):
    for job in ("report", "digest"):
        for _ in (3, 4, 5):
            stored_runs.run(site.store, job, max_late_ms=86_400_000)
    (tmp_path / "newer.jsonl").write_text(export(site.store))
    site.records.set_time(6, 30)
    site.lose_store()
    for name in files:
        site.cli(f"restore {name}.jsonl --yes")
    site.cli("review --all --release --yes")
    assert (site.repair()["report"], site.repair()["digest"]) == ([1, 6], [6])


def test_backup_is_not_imported_until_every_job_of_a_rewound_store_is_held(site, tmp_path):
    rewind_after(site, tmp_path, lambda store: site.records.put("newer", At(START + 10 * HOUR)))
    send_batch = site.store.send_batch

    def refuse_one_job(requests, *args, **kwargs):
        return [
            StoreError("It is locked.", job="due")
            if isinstance(request, UpdateJobMetadata) and request.job == "due"
            else send_batch([request], *args, **kwargs)[0]
            for request in requests
        ]

    with mock.patch.object(site.store, "send_batch", refuse_one_job):
        assert "It is locked" in site.cli("restore current.jsonl --rewound --yes", code=1)
    assert site.store.get_job("newer") is None
    assert "has not finished" in " ".join(site.cli("status").split())
    site.cli("restore current.jsonl --rewound --yes")
    assert {"due", "newer"} <= dict(site.in_doubt()).keys()


def test_export_decides_on_an_unfinished_run_only_with_a_success_of_the_same_slot(site, tmp_path):
    stored_runs.run(site.store, "digest", "running")  # The export also has the success of 02:00.
    (tmp_path / "current.jsonl").write_text(export(site.store))
    site.cli("restore current.jsonl --yes")
    assert len(site.store.unfinished(["digest"])) == 1


def test_backup_keeps_no_checkpoint_of_a_call_with_other_arguments(site, tmp_path):
    site.store.put_job("cut-off", "remind", At(START + 2 * HOUR), kwargs={"key": "new"})
    (tmp_path / "current.jsonl").write_text(export(site.store))
    site.lose_store()
    site.cli("restore current.jsonl --yes")
    site.cli("review cut-off --release")
    assert site.store.unfinished(["cut-off"]) == []


@pytest.mark.parametrize("was_paused_before", [False, True])
def test_newer_export_brings_back_the_pause_of_a_handler(site, tmp_path, was_paused_before):
    if was_paused_before:
        site.store.pause(handler="remind", reason="Old")
    rewind_after(site, tmp_path, lambda store: store.pause(handler="remind", reason="New"))
    assert "Restored 10 of the backup's 10" in site.cli("restore current.jsonl --rewound --yes")
    assert read_handler_pauses(site.store._bind(10)).own["remind"].reason == "New"


def test_global_pause_that_release_1_2_exported_as_a_handlers_pause_does_not_stop_a_rewound_store(site, tmp_path):
    rewind_after(site, tmp_path, lambda store: store.pause(handler="mail"))
    backup = tmp_path / "current.jsonl"
    backup.write_text(backup.read_text().replace('"mail"', json.dumps(GLOBAL_PAUSE)))
    site.cli("restore current.jsonl --rewound --yes")
    assert not read_handler_pauses(site.store._bind(10)).stops_all_jobs("remind", site.records.wall_ms())


def start_extra_run(site, job, status):
    stored_runs.run(site.store, job, status, slot_ms=site.records.wall_ms(), reason="manual", sets_due=False)


@pytest.fixture
def digest_with_checkpoint(site):
    stored_runs.run(site.store, "digest", "released", checkpoint="3")
    site.cli("restore --rewound --yes")
    site.records.set_time(5, 40)


@pytest.mark.usefixtures("digest_with_checkpoint")
def test_checkpoint_continues_although_its_run_was_purged(site):
    site.store.purge("digest")
    site.cli("review digest --release")
    assert site.checkpoint("digest") == "3"


@pytest.mark.usefixtures("digest_with_checkpoint")
def test_release_keeps_the_checkpoint_while_another_run_is_in_its_way(site):
    start_extra_run(site, "digest", "released")
    assert "Repeat the command when that run has ended" in " ".join(site.cli("review digest --release", code=1).split())
    site.store.cancel("digest")
    site.cli("review digest --release")
    assert site.checkpoint("digest") == "3"


def restore_into_new_store(site, tmp_path, create_jobs):
    """Make a backup now, lose the store at 08:30, create jobs again, and restore the backup."""
    (tmp_path / "current.jsonl").write_text(export(site.store))
    site.records.set_time(8, 30)
    site.lose_store()
    create_jobs()
    site.cli("restore current.jsonl --yes")


def test_unfinished_extra_run_in_a_backup_is_not_in_doubt(site, tmp_path):
    start_extra_run(site, "report", "running")
    restore_into_new_store(site, tmp_path, lambda: site.records.register("report"))
    assert {row["state"] for row in site.rows() if row["job"] == "report"} == {"failed", "not started"}


def test_started_scheduler_refuses_to_run_its_own_one_off_that_is_in_doubt():
    scheduler, calls = Scheduler("memory://"), []
    scheduler.add(lambda: calls.append("launch"), At(START + HOUR), name="launch")
    with Simulation(scheduler, at=START) as simulation:
        scheduler.stop()
        simulation.advance(hours=2)
        assert run_command(["restore", "--rewound", "--yes"], "memory://", simulation.store) == 0
        simulation.start()
        assert (scheduler.run_now("launch"), calls) == ("paused", [])


def test_one_off_in_code_that_waited_for_a_pause_at_the_backup_is_in_doubt(site, tmp_path):
    launch = At(START + 6 * HOUR).describe()
    site.records.register("launch", launch)
    site.store.pause("launch", until=START + 7 * HOUR)
    restore_into_new_store(site, tmp_path, lambda: site.records.register("launch", launch))
    assert "launch" in dict(site.in_doubt())


def test_stored_job_stays_although_the_backup_has_a_job_in_code_of_its_name(site):
    site.lose_store()
    site.records.set_time(2)
    site.store.put_job("report", "remind", Every(days=1))
    site.records.set_time(5, 30)
    site.cli("restore backup.jsonl --yes")
    assert site.store.get_job("report").handler == "remind"


@pytest.mark.parametrize("has_run", [False, True])
def test_deleted_job_stops_the_restore_only_with_an_unfinished_run(site, has_run):
    site.lose_store()
    site.records.put("due", At(START + 5 * HOUR))
    if has_run:
        stored_runs.run(site.store, "due", "running")
    keep = Restorer._keep

    def delete_first(restorer, jobs):
        site.store.delete_job("due")
        return keep(restorer, jobs)

    with mock.patch.object(Restorer, "_keep", delete_first):
        text = " ".join(site.cli("restore backup.jsonl --yes", code=int(has_run)).split())
    assert ("still has an unfinished run" in text) == has_run


def test_restore_names_no_run_as_abandoned_whose_job_is_in_the_backup(site):
    site.lose_store()
    assert "called remind" not in " ".join(site.cli("restore backup.jsonl --yes").split())


def test_pause_of_all_jobs_that_has_run_out_is_not_extended_to_a_job_in_code(site):
    site.store.pause(until=START + 6 * HOUR)
    site.records.set_time(7)
    site.records.register("new")
    site.cli("restore --rewound --yes")
    assert stored_runs.state_of(site.store, "new").facts.last_bulk_pause is None


def test_stored_job_that_was_put_again_gets_neither_old_runs_nor_a_resume(site):
    site.lose_store()
    site.store.put_job("digest", "remind", Every(hours=1))
    with mock.patch.object(site.store, "send_batch", wraps=site.store.send_batch) as send_batch:
        site.cli("restore backup.jsonl --yes")
    requests = [request for call in send_batch.call_args_list for request in call.args[0]]
    claimed = {request.job for request in requests if isinstance(request, ClaimRequest)}
    assert claimed & {"digest", "done"} == {"done"}  # The store would refuse a claim without the job's version.
    assert ("digest", "not started") in site.in_doubt()
    assert site.store.runs("digest") == []
    assert stored_runs.state_of(site.store, "digest").facts.last_own_pause is None


@pytest.mark.parametrize(("schedule", "is_added"), [(Every(hours=2), True), (None, False)], ids=["changed", "reset"])
def test_job_that_was_created_again_gets_its_changed_schedule_unless_that_was_reset(site, tmp_path, schedule, is_added):
    site.store.reschedule("report", Every(hours=3))
    site.store.reschedule("report", schedule)
    restore_into_new_store(site, tmp_path, lambda: site.records.register("report"))
    assert (stored_runs.state_of(site.store, "report").facts.override is not None) == is_added


def test_backup_keeps_the_pause_of_a_handler_in_a_store_that_was_not_rewound(site, tmp_path):
    site.store.pause(handler="remind", reason="Old")
    restore_into_new_store(site, tmp_path, lambda: site.store.pause(handler="remind", reason="New"))
    assert read_handler_pauses(site.store._bind(10)).own["remind"].reason == "New"


def test_unfinished_run_of_a_job_that_is_deleted_in_the_backup_too_is_no_error(site, tmp_path):
    site.store.delete_job("live")
    (tmp_path / "current.jsonl").write_text(export(site.store))
    site.cli("restore current.jsonl --yes")
    assert site.store.get_job("live") is None
    assert len(site.store.unfinished(["live"])) == 1


def test_withdrawn_run_of_a_rewound_store_is_not_named_as_abandoned(site):
    site.store.delete_job("live")
    assert "called remind" not in " ".join(site.cli("restore --rewound --yes").split())


def test_release_requests_nothing_for_a_checkpoint_whose_rerun_has_ended(site):
    site.cli("restore --rewound --yes")
    site.records.rerun("cut-off", START + 2 * HOUR, "failed")
    site.cli("review cut-off --release")
    assert stored_runs.state_of(site.store, "cut-off").facts.run_requests == {}
    assert site.repair() == {"cut-off": [2]}


def test_repeated_restore_does_not_take_the_jobs_that_it_has_imported_for_gone(site):
    run = Importer.run

    def fail_afterwards(*args, **kwargs):
        run(*args, **kwargs)
        raise StoreError("The connection was lost.")

    with mock.patch.object(Importer, "run", fail_afterwards):
        site.cli("restore backup.jsonl --rewound --yes", code=1)
    site.cli("restore backup.jsonl --rewound --yes")
    assert site.in_doubt() == PAST | UPCOMING
    assert [row["job"] for row in site.rows() if row["gone"]] == []


def test_restore_stays_unfinished_if_it_cannot_read_a_run_that_it_must_end(site):
    job_states = site.store.job_states

    def fail_for_one_job(jobs, counted, *args):
        states = job_states(jobs, counted, *args)
        if counted == 0 and "live" in states:  # The earlier read, which saves the checkpoint, succeeds.
            states["live"] = StoreError("Its record is locked.", transient=True, job="live")
        return states

    with mock.patch.object(site.store, "job_states", fail_for_one_job):
        assert "Its record is locked" in " ".join(site.cli("restore --rewound --yes", code=1).split())
    site.cli("restore --rewound --yes")
    assert site.store.unfinished(["live"]) == []
    assert ("live", "unfinished") in site.in_doubt()
