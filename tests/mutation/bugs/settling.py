"""Deliberate bugs in the account of the slots that did not run."""

from tests.mutation.detectors import Workday
from tests.mutation.table import edit, wrapper

# Settling


@wrapper("_core.planner:_Planner._skip", Workday("L20"))
def slots_are_given_up_silently(original, *args):
    return ()


@wrapper("_model.lost_slots:add", Workday("S40"))
def lost_slots_are_reported_but_not_stored(original, *args):
    return {}


@wrapper("_model.lost_slots:_continues", Workday("S43", first=36))
def adjacent_losses_are_not_joined(original, *args):
    return False


@wrapper("_model.settling:settle_before_change", Workday("S42", first=2))
def pause_does_not_settle_first(original, state, change, *args):
    return original(state, change, *args) if "due" in change else None


@wrapper("_model.settling:settle_before_change", Workday("S42", first=2))
def schedule_change_does_not_settle_first(original, state, change, *args):
    return None if "due" in change else original(state, change, *args)


@wrapper("_model.settling:settle_before_change", Workday("L22", first=11))
def schedule_change_ignores_the_end_of_a_handlers_pause(original, state, change, now_ms, handler_pause, *args):
    return original(state, change, now_ms, handler_pause and handler_pause._replace(until_ms=None), *args)


edit(
    "slot_of_any_age_counts_as_just_due",
    "_model.pauses:covered_from_ms",
    " and action_ms - slot_ms <= JUST_DUE_MS",
    "",
    Workday("S42", first=2),
)

# Leaving the list

edit(
    "failed_rerun_repairs_its_slot",
    "_model.lost_slots:repaired_slots_ms",
    'run.status == "success"',
    'run.status != "running"',
    Workday("S43", first=12),
)


@wrapper("_model.lost_slots:repaired_slots_ms", Workday("L22", first=12))
def repaired_slot_stays_listed(original, runs):
    return set()


@wrapper("_operations.dismissing:plan_dismissal", Workday("S43", first=13))
def dismissal_of_one_slot_takes_all(original, state, slot_ms=None):
    return original(state)
