"""Typed schedules, previews and refusals of `reschedule`."""

from collections import defaultdict
from datetime import timedelta

import pytest

from leaselib import At, ConfigurationError, Cron, Every, MemoryStore, Scheduler, StoreError, overview
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._util.clock import to_ms
from leaselib.testing import Simulation
from leaselib.testing._clock import VirtualClock
from tests.support.records.job_records import HOUR, START
from tests.support.records.scripted_records import outage
from tests.support.stores.store_registry import ManualClock

FAR = At("2040-01-01T09:00:00Z")


@pytest.fixture
def store():
    """Return a store whose time is 2027-01-15 08:00 UTC, with a one-off and a recurring job."""
    store = MemoryStore(clock=ManualClock())
    store.put_job("once", "remind", FAR)
    store.put_job("daily", "digest", Cron("0 6 * * *", "Europe/Paris"))
    return store


def schedule_of(store, job):
    return store.preview_reschedule(job, "every 1h").old


@pytest.mark.parametrize(
    ("job", "text", "expected"),
    [
        ("once", "2h", "at 2027-01-15T10:00:00Z"),
        ("once", " In 2 hours ", "at 2027-01-15T10:00:00Z"),
        ("once", "09:00:00Z", "at 2027-01-15T09:00:00Z"),
        ("once", "tomorrow 9am Europe/Paris", "at 2027-01-16T08:00:00Z"),
        ("once", "Jan 20, 2027 9:30 pm UTC", "at 2027-01-20T21:30:00Z"),
        ("once", "at 2027-02-01T00:00:00.250Z", "at 2027-02-01T00:00:00.250Z"),
        ("once", "Now", "at 2027-01-15T08:00:00Z"),
        ("once", "Every 2h", "every 2 h"),
        ("once", "0 9 * * *", "cron '0 9 * * *' UTC"),
        ("daily", "2h", "every 2 h"),
        ("daily", "0 9 * * *", "cron '0 9 * * *' Europe/Paris"),
        ("daily", "at 09:00Z", "at 2027-01-15T09:00:00Z"),
        ("daily", "in 2h", "at 2027-01-15T10:00:00Z"),
    ],
)
def test_preview_shows_what_the_change_does(store, job, text, expected):
    old = schedule_of(store, job)
    preview = store.preview_reschedule(job, text)
    assert (preview.old, preview.new) == (old, expected)
    assert len(preview.next_runs) == (1 if preview.is_one_off else 3)
    assert schedule_of(store, job) == old
    assert store.audit_log() == []
    assert store.preview_reschedule(job, preview.new) == preview

    store.reschedule(job, text)
    assert schedule_of(store, job) == expected
    (entry,) = store.audit_log()
    assert (entry.previous, entry.schedule) == (old, expected)


def test_time_of_day_never_makes_a_one_off_repeat(store):
    assert store.preview_reschedule("once", "09:00:00").is_one_off


@pytest.mark.parametrize("text", ["09:00:00", "9am", "2030-01-01 09:00", "now"])
def test_bare_time_is_refused_for_a_recurring_job_with_working_advice(store, text):
    with pytest.raises(ConfigurationError, match=f"but the job repeats. Write 'at {text}'"):
        store.reschedule("daily", text)
    assert store.preview_reschedule("daily", f"at {text}").is_one_off


@pytest.mark.parametrize("schedule", ["2026-01-20 09:00Z", At("2027-01-15T07:54:00Z")])
def test_time_long_past_is_refused(store, schedule):
    with pytest.raises(ConfigurationError, match=r"ago\. Give a time in the future"):
        store.reschedule("once", schedule)
    assert schedule_of(store, "once") == FAR.describe()


def test_job_in_code_cannot_get_a_time_that_would_never_run(store):
    scheduler = Scheduler(store)
    scheduler.add(print, Every(minutes=5), name="sync")
    with pytest.raises(ConfigurationError, match="must be in the future"):
        store.reschedule("sync", At(store.now() - timedelta(seconds=1)))
    assert store.preview_reschedule("sync", None).new == "every 5 min"


@pytest.mark.parametrize("limit", ["max_late", "catch_up"])
@pytest.mark.parametrize(("owner", "is_moved"), [("job", True), ("handler", True), ("scheduler", False), (None, False)])
def test_late_one_off_runs_after_a_move_to_now_wherever_its_limit_is_set(limit, owner, is_moved):
    """A one-off ignores the scheduler's limits. Without a limit, it keeps its place in the queue."""
    options, slots = defaultdict(dict, {owner: {limit: "5min"}}), []
    scheduler = Scheduler("memory://", **options["scheduler"])
    scheduler.handler("remind", **options["handler"])(lambda ctx: slots.append(ctx.slot))
    with Simulation(scheduler) as simulation:
        due = simulation.now + timedelta(minutes=1)
        scheduler.put_job("once", "remind", At(due), **options["job"])
        simulation.advance(seconds=10)
        simulation.kill()
        simulation.advance(hours=1)
        moved_at = simulation.now
        simulation.store.reschedule("once", "now")
        simulation.start()
        simulation.advance(minutes=1)
    assert slots == [moved_at if is_moved else due]


@pytest.mark.parametrize("paused", [False, True])
def test_preview_begins_with_a_waiting_slot_unless_a_pause_skips_it(paused):
    clock = VirtualClock(0)
    store = MemoryStore(clock=clock)
    store.put_job("sync", "sync", Every(hours=1), paused=paused)
    clock.now_ms = 3_610_000
    assert store.preview_reschedule("sync", "every 1h").next_runs[0].hour == (2 if paused else 1)


def test_preview_of_a_paused_job_includes_a_first_slot_that_is_not_past(store):
    store.pause("daily")
    assert store.preview_reschedule("daily", Every(hours=1, start=store.now())).next_runs[0] == store.now()


def test_mistyped_interval_of_a_recurring_job_is_not_taken_for_a_time(store):
    with pytest.raises(ConfigurationError, match="interval"):
        store.reschedule("daily", "5 minits")


def test_job_in_code_can_get_a_recurring_schedule_that_has_ended(scripted):
    scripted.register("job")
    ended = Every(hours=1, end=START)
    scripted.store.reschedule("job", ended)
    assert schedule_of(scripted.store, "job") == ended.describe()


@pytest.mark.parametrize(
    ("in_code", "text", "expected"),
    [
        ("Custom()", "0 9 * * *", "cron '0 9 * * *' UTC"),
        ("cron '0 6 * * *' Mars/Base", "0 9 * * * Europe/Paris", "cron '0 9 * * *' Europe/Paris"),
    ],
)
def test_cron_expression_can_replace_a_schedule_that_only_the_application_can_read(scripted, in_code, text, expected):
    scripted.register("job", in_code)
    scripted.store.reschedule("job", text)
    assert schedule_of(scripted.store, "job") == expected


@pytest.mark.parametrize(
    ("in_code", "new"),
    [
        ("Custom()", Every(hours=1)),
        (Every(hours=1, start=START + HOUR).describe(), Every(hours=1, start=START + HOUR + timedelta(seconds=8))),
    ],
    ids=["custom schedule", "start that moves by a moment"],
)
def test_override_lists_the_due_slot_that_it_drops_as_lost(scripted, in_code, new):
    scripted.register("job", in_code)
    scripted.update("job", due=to_ms(START + HOUR))
    scripted.set_time(1, 0, 5)
    scripted.store.reschedule("job", new)
    assert [slots.first for slots in overview(scripted.store)[0].lost] == [START + HOUR]


@pytest.mark.parametrize("error", [outage("job"), StoreError("Access is denied.")], ids=str)
def test_failed_override_changes_nothing_so_that_a_second_try_lists_the_lost_slots(scripted, error):
    scripted.register("job")
    scripted.set_time(1, 30)
    scripted.store.fail(UpdateJobMetadata, error)
    with pytest.raises(StoreError, match=str(error)):
        scripted.store.reschedule("job", "every 2 h")
    assert schedule_of(scripted.store, "job") == "every 1 h"
    scripted.store.reschedule("job", "every 2 h")
    assert [slots.first for slots in overview(scripted.store)[0].lost] == [START + HOUR]


def test_stored_job_with_a_malformed_run_is_not_reported_as_rescheduled(scripted):
    scripted.put("job", Every(hours=1))
    scripted.store.damage("job")
    with pytest.raises(StoreError, match="malformed"):
        scripted.store.reschedule("job", "every 2 h")
    assert scripted.store.audit_log() == []
