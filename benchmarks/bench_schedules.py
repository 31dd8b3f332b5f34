"""Compare the speed of slot searches with plain croniter and cronsim.

    python benchmarks/bench_schedules.py

Each figure is the best of several rounds. Ratios above 1 mean that leaselib is faster. The cache that jobs with equal
schedules share is cleared before each search round.
"""

from __future__ import annotations

import platform
import time
from collections.abc import Callable
from datetime import datetime, timezone
from importlib.metadata import version
from zoneinfo import ZoneInfo

from croniter import croniter
from cronsim import CronSim

from leaselib.schedules import Cron, Every
from leaselib.schedules._cron_fields import find_match

ROUNDS = 7
SLOTS = 200
START = datetime(2026, 3, 1, 3, 4, 5, tzinfo=timezone.utc)
EXPRESSIONS = [
    ("0 6 * * *", "Europe/Paris"),
    ("*/5 * * * *", "Europe/Paris"),
    ("0 * * * *", "America/New_York"),
    ("*/15 9-17 * * 1-5", "UTC"),
    ("0 9 13 * 5", "America/New_York"),
    ("0 9 * * 1#1", "Europe/London"),
    ("*/10 * * * * *", "UTC"),
    ("0 0 29 2 *", "UTC"),
    ("0 0 29 2 *", "America/New_York"),
]
NEVER = ["0 0 30 2 *", "0 0 31 4,6,9,11 *"]


def best_us(work: Callable[[], object], count: int) -> float:
    """Return the microseconds per operation in the fastest round of `count` operations."""
    best_ns = min(timed_ns(work) for _ in range(ROUNDS))
    return best_ns / count / 1_000


def timed_ns(work: Callable[[], object]) -> int:
    """Return the duration of one call."""
    find_match.cache_clear()
    started_ns = time.perf_counter_ns()
    work()
    return time.perf_counter_ns() - started_ns


def walk_ours(schedule: Cron | Every) -> None:
    """Find consecutive slots with the public `next`."""
    at = START
    for _ in range(SLOTS):
        at = schedule.next(at)


def walk_ours_ms(schedule: Cron | Every) -> None:
    """Find consecutive slots with `next_ms`, which the scheduler uses."""
    at_ms: int | None = round(START.timestamp() * 1_000)
    for _ in range(SLOTS):
        assert at_ms is not None
        at_ms = schedule.next_ms(at_ms)


def walk_croniter(expression: str, zone: str) -> None:
    slots = croniter(expression, START.astimezone(ZoneInfo(zone)), second_at_beginning=True)
    for _ in range(SLOTS):
        slots.get_next(datetime)


def walk_cronsim(expression: str, zone: str) -> None:
    slots = CronSim(expression, START.astimezone(ZoneInfo(zone)))
    for _ in range(SLOTS):
        next(slots)


def refuse(expression: str) -> None:
    """Try to create a schedule that never matches."""
    try:
        Cron(expression)
    except ValueError:
        return
    raise AssertionError(f"{expression} was accepted")


def main() -> None:
    print(f"Python {platform.python_version()}, {platform.machine()}; ", end="")
    print(", ".join(f"{name} {version(name)}" for name in ("croniter", "cronsim")))
    print(f"\n{'us per slot':<40}{'next':>8}{'next_ms':>9}{'croniter':>10}{'cronsim':>9}{'ratios of next':>18}")
    for expression, zone in EXPRESSIONS:
        schedule = Cron(expression, zone)
        ours = best_us(lambda: walk_ours(schedule), SLOTS)  # noqa: B023 - called at once
        ours_ms = best_us(lambda: walk_ours_ms(schedule), SLOTS)  # noqa: B023
        croniter_us = best_us(lambda: walk_croniter(expression, zone), SLOTS)  # noqa: B023
        cronsim_us = best_us(lambda: walk_cronsim(expression, zone), SLOTS)  # noqa: B023
        print(
            f"{expression + '  ' + zone:<40}{ours:>8.1f}{ours_ms:>9.1f}{croniter_us:>10.1f}{cronsim_us:>9.1f}", end=""
        )
        print(f"{croniter_us / ours:>11.1f}{cronsim_us / ours:>7.1f}")
    every = Every(300)
    print(f"{'every 5 min':<40}{best_us(lambda: walk_ours(every), SLOTS):>8.2f}", end="")
    print(f"{best_us(lambda: walk_ours_ms(every), SLOTS):>9.2f}")

    texts = [f"{n % 60} {n % 24} {n % 28 + 1} * *" for n in range(840)]
    # Only one round, because parsed expressions are cached.
    ours = timed_ns(lambda: [Cron(text, "Europe/Paris") for text in texts]) / len(texts) / 1_000
    croniter_us = best_us(lambda: [croniter(text, START) for text in texts], len(texts))
    cronsim_us = best_us(lambda: [CronSim(text, START) for text in texts], len(texts))
    print(f"\nnew object: {ours:.0f} us, croniter {croniter_us:.0f}, cronsim {cronsim_us:.0f}")
    for expression in NEVER:
        print(f"{expression} refused in {best_us(lambda: refuse(expression), 1):.0f} us")  # noqa: B023


if __name__ == "__main__":
    main()
