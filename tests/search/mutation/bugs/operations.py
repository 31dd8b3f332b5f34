"""Deliberate bugs in operator actions, monitoring and housekeeping."""

from leaselib._leases.requests import ListRuns
from leaselib._operations.stored_jobs import put_planning
from tests.search.mutation.detectors import FailingTest, Workday
from tests.search.mutation.table import edit, wrapper


@wrapper("_operations.stored_jobs.put_planning:plan_put", Workday("S36", first=34))
def edit_of_the_arguments_is_dropped(original, state, definition, *args):
    old = put_planning.current_definition(state)
    is_edit = old is not None and old.schedule == definition.schedule
    return None if is_edit else original(state, definition, *args)


@wrapper("_operations.stored_jobs.put_planning:plan_put", Workday("S36", first=1_004))
def delayed_copy_of_a_put_applies_again(original, *args):
    change = original(*args)
    return change and change._replace(expected={})


@wrapper("_operations.manual_runs.requesting:Requester._await_slot_ms", Workday("S35", first=29))
def caller_is_given_another_run(original, admin, job, *args):
    slot_ms = original(admin, job, *args)
    return slot_ms and min(run.slot_ms for run in admin._store.send_request(ListRuns(job, 2)))


@wrapper("_engine.runtime.housekeeping.overdue:_is_about_to_catch_up", Workday("L19"))
def alerts_wait_for_a_catch_up_forever(original, *args):
    return True


@wrapper("_engine.runtime.housekeeping.overdue:_needs_report", Workday("L19"))
def every_scan_repeats_its_alerts(original, *args):
    return True


@wrapper("_monitoring.conditions:missed_slots", Workday("L19", first=10))
def pauses_do_not_suppress_alerts(original, job, now_ms):
    metadata = {key: value for key, value in job.state.metadata.items() if key != "paused"}
    return original(job._replace(state=job.state._replace(metadata=metadata)), now_ms)


@wrapper("_engine.runtime.housekeeping.scan:Scan.update", Workday("S41", first=8))
def housekeeping_ends_pauses(original, scan, updates):
    return original(scan, [(job, {**changes, "paused": None}) for job, changes in updates])


edit(
    "housekeeping_uses_a_stale_list_of_instances",
    "_engine.runtime.housekeeping.tidying:_clean_up_jobs",
    "refresh_fleet=True",
    "refresh_fleet=False",
    FailingTest(
        "unit/runtime/housekeeping/test_expiry_and_tidying.py::test_holder_that_starts_during_the_scan_is_seen"
    ),
)
edit(
    "dashboard_cancels_every_run",
    "dashboard._actions.runs:cancel",
    "named_slot(form)",
    "None",
    FailingTest("integration/dashboard/test_actions.py::test_cancel_affects_only_the_chosen_run"),
)

# Guards of conditional updates

RACE = "integration/test_conditional_updates.py::test_rival_in_between_acts_as_if_it_came_before_or_after"

edit(
    "bulk_rerun_does_not_expect_the_last_request",
    "_operations.repair.queueing:plan_queue",
    ", LAST_REQUEST_KEY",
    "",
    FailingTest(f"{RACE}[rerun lost]"),
)
edit(
    "recorder_does_not_expect_the_list_of_lost_slots",
    "_jobs.missing.settling:_settle",
    "*_GUARDED_KEYS",
    '*set(_GUARDED_KEYS) - {"lost_at"}',
    FailingTest(f"{RACE}[worker]"),
)
edit(
    "housekeeping_does_not_expect_the_pause",
    "_engine.runtime.housekeeping.scan:_conditional_update",
    "*_GUARDED_KEYS",
    '*set(_GUARDED_KEYS) - {"paused"}',
    FailingTest(f"{RACE}[scan]"),
)
edit(
    "export_ignores_a_cancellation",
    "_operations.transfer.exporting:_run_item",
    " or record.cancel_request is not None",
    "",
    FailingTest("unit/transfer/test_transfer.py::test_cancelled_run_does_not_continue_in_the_other_store"),
)
