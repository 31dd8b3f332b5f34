"""Derive a day of reminders from a seed."""

from random import Random

from tests.search.workdays.plan import DOWNTIMES_MS, Action, Plan, Program

FIRST_REMINDER_SEED = 6_000
TRIES = 4
DELAY_MS = 3_000
DAY_MS = 300_000
EDITS = ("same_put", "new_text", "new_time", "delete", "cancel", "pause")
COMMANDS = ("dismiss_by_time", "rerun_by_time", "cancel_by_time")
SAVES = ("delete_and_put", "postpone_and_undo")
WAITS_MS = (0, 600, 2_000, 20_000)
"""From the start of a call to a command, which then finds that call running or ended."""
FAULTS = ("kill_runner", "kill_runner", "freeze_runner", "stop_runner", "outage", "lose_responses", "hold", "duplicate")


def make_reminder_plan(seed):
    """Return a day. A reminder's `count` is how many of its calls fail, and `during` is the moment of an incident."""
    rng = Random(f"reminders-{seed}")
    actions = []
    for number in range(30):
        job, at_ms = f"remind:{number}", rng.randrange(DAY_MS)
        actions.append(Action("remind", at_ms, job=job, count=rng.choice((1, 1, 1, 2, 3, TRIES, 2 * TRIES))))
        for kinds in (EDITS, FAULTS):
            if rng.random() < 1 / 2:
                moment, duration_ms = rng.choice(("failure", "next_try")), rng.choice(DOWNTIMES_MS[:-1])
                actions.append(Action(rng.choice(kinds), at_ms, job=job, during=moment, duration_ms=duration_ms))
    for kind in ("deploy", "deploy", "downtime", "repair", "repair", "repair"):
        actions.append(Action(kind, rng.randrange(DAY_MS), duration_ms=rng.choice(DOWNTIMES_MS)))
    actions += _make_rejections(Random(f"rejections-{seed}"), actions)
    actions += _make_commands(Random(f"commands-{seed}"))
    program = Program("web", hosts=rng.choice((1, 2, 3)), workers=3, jobs={}, handlers={"remind": None})
    return Plan(seed, (program,), tuple(sorted(actions, key=lambda action: action.at_ms)))


def _make_rejections(rng, actions):
    """Return rejections by the store, which begin in a failing call, as it raises, or once its next try is stored."""
    rejections = []
    for reminder in rng.sample([action for action in actions if action.kind == "remind"], 3):
        moment, duration_ms = rng.choice(("call 1", "failure", "next_try")), rng.choice(DOWNTIMES_MS[:-1])
        rejections.append(Action("rejection", reminder.at_ms, job=reminder.job, during=moment, duration_ms=duration_ms))
    return rejections


def _make_commands(rng):
    actions = []
    for number in range(16):
        job, at_ms, count = f"order:{number}", rng.randrange(DAY_MS), rng.choice((0, 1, 2, TRIES, TRIES))
        actions.append(Action("remind", at_ms, job=job, count=count))
        last_call = min(count + 1, TRIES)
        moment = f"call {rng.choice((last_call, rng.randint(1, last_call)))}"
        actions.append(Action(rng.choice(COMMANDS), at_ms, job=job, during=moment, duration_ms=rng.choice(WAITS_MS)))
        actions.append(Action(rng.choice(SAVES), at_ms, job=job, during="sent", duration_ms=rng.choice(WAITS_MS)))
    if rng.random() < 1 / 2:
        actions.append(Action("switch_stores", DAY_MS, during="evening"))
    return actions
