"""Derive a day of reminders from a seed."""

from random import Random

from tests.search.workdays.plan import DOWNTIMES_MS, Action, Plan, Program

FIRST_REMINDER_SEED = 6_000
TRIES = 4
DELAY_MS = 3_000
DAY_MS = 300_000
EDITS = ("same_put", "new_text", "new_time", "delete", "cancel", "pause")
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
    program = Program("web", hosts=rng.choice((1, 2, 3)), workers=3, jobs={}, handlers={"remind": None})
    return Plan(seed, (program,), tuple(sorted(actions, key=lambda action: action.at_ms)))
