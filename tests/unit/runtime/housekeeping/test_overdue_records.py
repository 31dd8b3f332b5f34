"""Which jobs are overdue or blocked according to their records, and how the scan works through many of them."""

from datetime import timedelta
from unittest import mock

import pytest

from leaselib import At, Every, StoreError, overview
from leaselib._engine.runtime.housekeeping import scan
from leaselib._engine.runtime.housekeeping.overdue import find_blocked, find_overdue
from leaselib._leases.metadata import LastSkip
from leaselib._monitoring.listing import JobListing
from leaselib._util.clock import to_ms
from tests.support.records.job_records import HOUR, START, job_page


def overdue_jobs(records):
    """Return the overdue jobs, after checking that the scan, the views and the filter agree."""
    shown = [view.name for view in overview(records.store) if view.overdue]
    assert sorted(key.split()[0] for key in records.scan()) == shown
    assert sorted(job_page(records.store, "overdue").names) == shown
    return shown


@pytest.fixture
def small_scans(monkeypatch):
    monkeypatch.setattr(scan, "BATCH_SIZE", 4)
    monkeypatch.setattr(scan, "MAX_JOBS_PER_WALK", 8)


def test_each_missed_slot_is_reported_once_after_its_allowance(records):
    records.register("job")
    records.set_time(1, 1, 14)
    assert overdue_jobs(records) == []
    records.set_time(1, 1, 15)
    assert overdue_jobs(records) == ["job"]
    assert records.scan() == {}
    records.set_time(2, 5)
    assert list(records.scan()) == ["job 2:00:00"]
    (view,) = overview(records.store)
    assert (view.overdue_since, view.overdue) == (START + HOUR, START + 2 * HOUR)


def test_simultaneous_scans_report_a_slot_once(records):
    records.register("job")
    records.set_time(1, 5)
    update = scan.Scan.update
    rival = []

    def update_after_rival(self, updates):
        with mock.patch.object(scan.Scan, "update", update):
            rival.extend(records.scan())
        return update(self, updates)

    with mock.patch.object(scan.Scan, "update", update_after_rival):
        assert records.scan() == {}
    assert rival == ["job 1:00:00"]


def test_run_that_was_claimed_directly_is_not_overdue_and_the_scan_moves_no_due_time_forward(records):
    records.register("job")
    records.set_time(1)
    records.run("job")
    records.set_time(1, 5)
    assert overdue_jobs(records) == []
    assert records.metadata("job")["due"] == to_ms(START + HOUR)


@pytest.mark.parametrize("change", ["deploy", "override", "pause"])
def test_slot_before_a_change_is_not_overdue_but_the_next_is(records, change):
    records.register("job")
    if change == "pause":
        records.store.pause("job")
    records.set_time(1, 30)
    if change == "deploy":
        records.update("job", since=records.wall_ms())
    elif change == "override":
        records.store.reschedule("job", "every 2 h")
    else:
        records.store.resume("job")
    records.set_time(1, 40)
    assert overdue_jobs(records) == []
    records.set_time(2, 5)
    assert overdue_jobs(records) == ["job"]


def test_override_to_an_earlier_slot_is_checked(records):
    records.register("job", "every 1 d")
    records.store.reschedule("job", "every 15 min")
    records.set_time(0, 17)
    assert overdue_jobs(records) == ["job"]


@pytest.mark.parametrize(("overlap", "expected"), [("skip", []), ("allow", ["job"])])
def test_slots_within_a_long_run_are_due_only_if_runs_may_overlap(records, overlap, expected):
    records.register("job", overlap=overlap)
    records.set_time(1)
    run = records.run("job", None, lease=10_000)
    records.set_time(2, 5)
    assert overdue_jobs(records) == expected
    records.set_time(3, 10)
    records.store.finish(*run, "success")
    assert overdue_jobs(records) == expected
    records.set_time(4, 5)
    assert overdue_jobs(records) == ["job"]


def test_purge_does_not_make_a_completed_slot_overdue(records):
    records.register("job")
    records.set_time(1)
    records.run("job")
    records.update("job", due=to_ms(START + 2 * HOUR))
    records.store.purge("job")
    records.set_time(1, 30)
    assert overdue_jobs(records) == []


def test_custom_schedule_is_judged_by_its_recorded_slot(records):
    records.register("job", "lunar")
    records.update("job", due=to_ms(START + HOUR))
    assert overview(records.store)[0].next == START + HOUR
    records.set_time(1, 5)
    assert overdue_jobs(records) == ["job"]


@pytest.mark.parametrize("ending", ["crash", "stop"])
def test_job_without_instances_is_reported_once_and_stays_listed(records, ending):
    records.register("job")
    getattr(records, ending)("a")
    records.set_time(0, 30)
    records.start("unrelated", group="other")
    records.set_time(1, 5)
    (reason,) = records.scan().values()
    assert reason.startswith("No running instance has this job; a ")
    records.set_time(100)
    assert records.scan() == {}
    assert job_page(records.store, "overdue").names == ["job"]


@pytest.mark.parametrize(("catch_up_ms", "at_first"), [(300_000, []), (0, ["job 1:00:00"])])
def test_new_instance_gets_time_to_catch_up(records, catch_up_ms, at_first):
    records.register("job", catch_up_ms=catch_up_ms)
    records.stop("a")
    records.set_time(1, 3)
    records.start("b")
    records.set_time(1, 3, 10)
    assert list(records.scan()) == at_first
    records.set_time(1, 4, 10)
    assert at_first + list(records.scan()) == ["job 1:00:00"]


def test_stored_job_without_its_handler_is_reported_with_the_cause_and_kept(records):
    records.put("once", At(START + HOUR), user=42)
    records.put("often", Every(HOUR))
    records.set_time(1, 5)
    found = list(find_overdue(records.store, lambda: True))
    assert [(slot.job, slot.handler) for slot in found] == [("often", "remind"), ("once", "remind")]
    assert {slot.reason for slot in found} == {"No running instance has the handler 'remind'."}
    records.set_time(10_000)
    assert records.scan() == {}
    (view,) = overview(records.store, ["once"])
    assert (view.handler, view.kwargs, view.handler_missing) == ("remind", {"user": 42}, True)
    assert view.overdue == view.next == START + HOUR


def test_one_off_in_the_past_is_overdue_only_after_it_could_have_started(records):
    records.put("once", At(START - 24 * HOUR))
    records.set_time(0, 1)
    assert overdue_jobs(records) == []
    records.set_time(0, 2)
    assert overdue_jobs(records) == ["once"]


def test_scan_keeps_a_stored_slot_from_just_before_the_job_was_put(records):
    records.put("job", Every(HOUR))
    records.update("job", due=to_ms(START))
    records.set_time(0, 5)
    assert list(records.scan()) == ["job 0:00:00"]
    assert records.metadata("job")["due"] == to_ms(START)


@pytest.mark.usefixtures("small_scans")
@pytest.mark.parametrize("spacing_ms", [0, 1])
def test_backlog_is_worked_off_without_delaying_later_jobs(records, spacing_ms):
    for number in range(100):
        records.put(f"old{number}", At(START + HOUR + timedelta(milliseconds=number * spacing_ms)))
    records.put("later", At(START + HOUR + timedelta(minutes=5)))
    reported = []
    for minute in range(5, 20):
        records.set_time(1, minute)
        with mock.patch.object(records.store, "job_states", wraps=records.store.job_states) as job_states:
            reported += records.scan()
        assert sum(len(call.args[0]) for call in job_states.call_args_list) <= 3 * 8
        assert ("later 1:05:00" in reported) == (minute >= 7)
    assert len(reported) == len(set(reported)) == 101


@pytest.mark.usefixtures("small_scans")
def test_job_that_an_operator_has_changed_is_checked_again_ahead_of_other_reported_jobs(records):
    for number in range(40):
        records.put(f"old{number}", At(START + HOUR / 2))
    records.register("job")
    for minute in range(40, 46):
        records.set_time(0, minute)
        records.scan()
    records.set_time(1, 5)
    assert list(records.scan()) == ["job 1:00:00"]
    records.store.reschedule("job", "every 10 min")  # The slot of 1:00 stays due.
    records.set_time(1, 12)
    assert list(records.scan()) == ["job 1:10:00"]


@pytest.mark.usefixtures("small_scans")
def test_corrected_candidates_do_not_make_the_scan_pass_over_others(records):
    names = [f"job{number}" for number in range(7)]
    for name in names:
        records.register(name)
    records.set_time(1)
    for name in names[:3]:
        records.run(name)
    records.set_time(1, 5)
    assert overdue_jobs(records) == names[3:]


@pytest.mark.parametrize(
    ("schedule", "healthy_s", "blocked_s"),
    [("every 1 h", 7199, 7200), ("every 1 min", 599, 600), ("every 5 min", 899, 900), ("every 1 s", 60, 61)],
)
def test_run_that_holds_up_slots_for_long_is_reported_once(records, schedule, healthy_s, blocked_s):
    def blocked():
        return [(found.job, found.slot_ms) for found in find_blocked(records.store, lambda: True)]

    records.set_time(1)
    for job, overlap in (("hung", "skip"), ("parallel", "allow")):
        records.register(job, schedule, overlap=overlap)
        records.run(job, None, lease=10_000)
    records.set_time(1, 0, healthy_s)
    assert blocked() == []
    records.set_time(1, 0, blocked_s)
    assert blocked() == [("hung", to_ms(START + HOUR))]
    assert blocked() == []
    assert [view.name for view in overview(records.store) if view.blocked_since] == ["hung"]


def test_stored_job_whose_handler_allows_overlaps_is_not_blocked_and_keeps_its_due_slot(records):
    records.run("job", None, lease=100_000)
    records.set_time(3, 5)
    records.store.claim("job", START + 3 * HOUR, "later", "a", overlap="allow", max_late=600)
    records.put("job", Every(HOUR))
    due_ms = to_ms(START + HOUR)
    records.update("job", since=to_ms(START), due=due_ms)
    records.scan()
    assert records.metadata("job")["due"] == due_ms
    assert list(find_blocked(records.store, lambda: True)) == []


@pytest.mark.parametrize(
    ("report", "record", "expected"),
    [
        (
            {"busy_workers": 4},
            {},
            "waiting for a thread. The instances with the handler 'remind' last reported using 4 of their 4",
        ),
        ({"busy_workers": 1}, {}, "No instance started this run. If many jobs are due, it is behind a backlog"),
        ({"busy_workers": 0}, {}, "If few jobs are due, the instances may be unable to reach the store; b was"),
        ({"busy_workers": 4}, {"unrunnable": ["1", "unexpected argument 'user'"]}, "unexpected argument 'user'"),
        ({"busy_workers": 0}, {"unrunnable": ["0", "about an earlier definition"]}, "No instance started this run"),
        ({"busy_workers": 4, "blocked": ("handler:remind",)}, {}, "'remind' are hung. Restart b"),
    ],
)
def test_scan_and_view_give_the_same_cause(records, report, record, expected):
    records.start("b", handlers=("remind",), **report)
    records.put("once", At(START + HOUR))
    records.update("once", **record)
    records.set_time(1, 5)
    (reason,) = records.scan().values()
    assert expected in reason
    assert overview(records.store)[0].overdue_cause == reason


@pytest.mark.usefixtures("small_scans")
def test_many_jobs_that_wait_for_a_worker_are_reported_as_one_per_handler(records):
    records.start("b", handlers=("remind", "bill"), busy_workers=4)
    for number in range(6):
        records.put(f"remind{number}", At(START + HOUR + timedelta(seconds=number)))
    records.put("bill", At(START + HOUR), handler="bill")
    records.set_time(1, 5)
    reports = records.scan()
    assert sorted(reports) == ["bill 1:00:00", "remind0 1:00:00"]
    assert "At least 5 other jobs" in reports["remind0 1:00:00"]
    assert records.scan() == {}


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 2_000])
def test_jobs_of_a_paused_handler_are_paused_and_hide_no_overdue_job(records, count):
    records.start("b", handlers=("remind", "bill"), busy_workers=0)
    records.pause_handler("remind")
    for number in range(count):
        records.put(f"remind{number}", At(START + HOUR / 2))
    records.put("bill", At(START + HOUR), handler="bill")
    records.register("report")
    records.set_time(1, 5)
    with mock.patch.object(records.store, "job_states", wraps=records.store.job_states) as job_states:
        assert sorted(records.scan()) == ["bill 1:00:00", "report 1:00:00"]
        assert sorted(job_page(records.store, "overdue").names) == ["bill", "report"]
        counts = JobListing(records.store._bind(5), None).counts()
    assert sum(len(call.args[0]) for call in job_states.call_args_list) < 500
    assert (counts["overdue"], counts["paused"]) == ((2, False), (count, False))
    (view,) = overview(records.store, ["remind0"])
    assert (view.overdue, view.next, view.has_own_pause) == (None, None, False)
    assert view.paused.actor == view.handler_paused.actor == "ann"


def test_jobs_of_a_resumed_handler_get_their_allowance_again(records):
    records.put("once", At(START + HOUR))
    records.pause_handler("remind", until=START + 2 * HOUR)
    for minute, expected in [(-1, []), (1, []), (2, ["once"])]:
        records.set_time(2, minute)
        assert overdue_jobs(records) == expected


@pytest.mark.parametrize(("streak", "is_blocked"), [(0, False), (1, False), (2, True)])
def test_custom_schedule_is_blocked_according_to_its_recorded_skips(records, streak, is_blocked):
    records.register("job", "business days")
    records.run("job", None, lease=20_000)
    records.set_time(3)
    if streak:
        skip = LastSkip(slot_ms=to_ms(START + 2 * HOUR), reason="overlap", streak=streak)
        records.update("job", skipped=list(skip))
    (view,) = overview(records.store)
    assert (view.blocked_since is not None) == is_blocked


def test_update_of_a_scan_raises_only_if_every_request_fails(records):
    records.register("a")
    records.register("b")
    current = scan.Scan(records.store, lambda: True)
    updates = [(job, {"reported": 1}) for job in current.read(["a", "b"])]
    error = StoreError("connection lost")
    with mock.patch.object(records.store, "send_batch", side_effect=[[error, True], [error, error]]):
        assert current.update(updates) == {"b"}
        with pytest.raises(StoreError, match="connection lost"):
            current.update(updates)
