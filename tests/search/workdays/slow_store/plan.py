"""Derive a day with a slow store from a seed."""

from dataclasses import dataclass, replace
from random import Random

from tests.search.workdays.plan import HOUR_MS, Action, Definition, Plan, Program

FIRST_SLOW_STORE_SEED = 7_000
SPELL_MS = 420_000
CALM_MS = 40_000
"""The time before, between and after the spells."""
DAY_MS = 2 * SPELL_MS + 3 * CALM_MS
"""Less than the hour after which an alert may be repeated."""
FREQUENT = Definition(30_000, work_ms=500)
LONG_WORK_MS = 150_000
FAILING_JOBS = ("broken", "invoice:steady")


@dataclass(frozen=True)
class Spell(Action):
    """A period in which the store is slow.

    Attributes:
        reply_ms: The longest time for one round trip. The shortest is a fifth less.
        pause_ms: How long the store stands still each time.
        gap_ms: How long it works between two pauses.
        search_round_trips: What a search for dead runs takes once a run is older than its lease. Redis needs several.
    """

    reply_ms: int = 0
    pause_ms: int = 0
    gap_ms: int = 0
    search_round_trips: int = 1


def make_slow_store_plan(seed):
    rng = Random(f"slow-store-{seed}")
    in_code = {"tick": FREQUENT, "broken": FREQUENT}
    actions = [Action("put_job", 1_000, job=job, definition=FREQUENT) for job in ("sync:steady", "invoice:steady")]
    spells = [_spell(rng, at_ms) for at_ms in (CALM_MS, 2 * CALM_MS + SPELL_MS)]
    for number, spell in enumerate(spells):
        long_job = rng.choice((f"export:{number}", f"export:{number}", f"report-{number}"))
        start_ms = spell.at_ms + rng.randrange(-10_000, 60_000)
        if ":" in long_job:
            actions.append(Action("put_job", 1_000, job=long_job, definition=Definition(0, start_ms, LONG_WORK_MS)))
        else:
            in_code[long_job] = Definition(HOUR_MS, start_ms, LONG_WORK_MS)
        if rng.random() < 3 / 4:
            kill_ms = start_ms + rng.randrange(40_000, 100_000)
            actions.append(Action("kill_runner", kill_ms, job=long_job, duration_ms=rng.choice((500, 5_000, 20_000))))
        actions += [spell, *_everyday_actions(rng, spell)]
    failures_begin_ms = rng.choice(spells).at_ms + rng.randrange(100_000)
    actions += [Action("break_job", failures_begin_ms, job=job) for job in FAILING_JOBS]
    handlers = dict.fromkeys(("sync", "invoice", "mail", "export"))
    program = Program("web", hosts=rng.choice((1, 2, 3)), workers=8, jobs=in_code, handlers=handlers)
    if program.hosts > 1:  # A new instance looks for running jobs. Without one, a backup has to find the dead run.
        actions = [_with_late_restart(rng, action) for action in actions]
    return Plan(seed, (program,), tuple(sorted(actions, key=lambda action: action.at_ms)))


def _with_late_restart(rng, action):
    is_late = action.kind == "kill_runner" and rng.random() < 2 / 3
    return replace(action, duration_ms=280_000) if is_late else action


def _spell(rng, at_ms):
    if rng.random() < 1 / 3:
        slowness = {"pause_ms": rng.choice((1_500, 3_000, 3_000)), "gap_ms": rng.choice((100, 500, 2_000))}
    else:
        slowness = {"reply_ms": rng.choice((625, 1_000, 1_500, 2_000, 2_600, 3_000))}
    return Spell("slow_down", at_ms, duration_ms=SPELL_MS, search_round_trips=rng.choice((1, 4)), **slowness)


def _everyday_actions(rng, spell):
    """Return a few one-offs and deploys within a spell."""
    times_ms = [spell.at_ms + rng.randrange(SPELL_MS - 100_000) for _ in range(4)]
    mails = [Action("put_job", ms, job=f"mail:{ms}", definition=Definition(0, ms + 1_000, 500)) for ms in times_ms]
    deploys = [Action("deploy", spell.at_ms + rng.randrange(SPELL_MS)) for _ in range(rng.choice((0, 1, 2)))]
    return mails + deploys
