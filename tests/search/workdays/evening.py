"""End a day as an operator would who has fixed the cause: look at what needs a rerun, and use the bulk commands."""

import io
import re
import threading
from contextlib import redirect_stdout, suppress

from tests.search.workdays.census import take_census
from tests.search.workdays.clients import has_partial_repairs
from tests.search.workdays.plan import FIRST_SMALL_SEED, FULL_HISTORY, Action
from tests.search.workdays.world import MAX_WAIT_MS, now_ms, sleep_ms, to_ms, wait_until
from tests.support.clocks.virtual_stores import REAL_TIMEOUT_S

KEPT_FAILURES = 100
QUEUE_SIZE = 40
QUIET_MS = 6_000
"""The queued reruns count as done once none has started for this long."""
MAX_ROUNDS = 8
"""A job's queue is bounded, so a long list takes several commands."""


def repair_everything(world, clients):
    world.is_evening = True
    world.log("evening")
    _wait_for_calls(world)
    flags = _flags_of_rerun()  # Release 0.4 lacks three of the flags.
    most_failures = max((len(census["failed_ms"]) for census in take_census(world).values()), default=0)
    for view in _overview(world):
        failed_ms = _kept_failures_ms(world, view.name) if "--all-failures" in flags else []
        failed_ms += map(to_ms, getattr(view, "failed_slots", ()))
        world.log("listed", job=view.name, lost_count=sum(slots.count for slots in view.lost), failed_ms=failed_ms)
    of_failures = "--all-failures" if "--all-failures" in flags else "--failed"
    if not has_partial_repairs() or ("--missing" in flags and world.plan.seed % 3):
        repeated = [("--missing", "--yes", "--detach")]
        _follow(world, clients, "--missing", "--yes")
    else:
        repeated = [(of_failures,), ("--lost", "--yes")]
        clients.command("rerun", of_failures)
        for _ in range(QUEUE_SIZE, most_failures, QUEUE_SIZE):
            _wait_for_reruns(world)
            clients.command("rerun", of_failures)
        if "--follow" in flags and world.plan.seed >= FIRST_SMALL_SEED:  # On other days, some jobs have no instance.
            _follow(world, clients, "--lost", "--follow", "--yes")
        else:
            _queue_lost_slots(world, clients)
    _rerun_cancelled_work(world, clients)
    world.log("repaired")
    _ask_again(world, clients, repeated)
    take_census(world, with_batches=True)


def _flags_of_rerun():
    """Return the flags that the release under test has. Its help may hide those that are older than `--missing`."""
    from leaselib.cli import run_command

    with redirect_stdout(io.StringIO()) as output, suppress(SystemExit):
        run_command(["rerun", "--help"], None)
    flags = set(re.findall(r"--[\w-]+", output.getvalue()))
    if "--missing" in flags:
        flags |= {"--all-failures", "--follow"}
    return flags


def _kept_failures_ms(world, job):
    """Return the slots of the failures that the manual promises to keep, whether or not they have been repaired."""
    runs = world.shared.store.runs(job, FULL_HISTORY, timeout=REAL_TIMEOUT_S)
    failed = [run for run in runs if run.status in ("failed", "interrupted")]
    kept = failed[: min(KEPT_FAILURES, world.plan.history_size)]
    return [to_ms(run.rerun_of or run.slot) for run in kept if not (run.error or "").startswith("cancelled by ")]


def _follow(world, clients, *flags):
    thread = threading.Thread(target=clients.command, args=("rerun", *flags))
    thread.start()
    thread.join(MAX_WAIT_MS / 1_000)
    if thread.is_alive():
        raise TimeoutError(f"`rerun {' '.join(flags)}` did not end.")
    _wait_for_reruns(world)


def _queue_lost_slots(world, clients):
    for _ in range(MAX_ROUNDS):
        before = _count_lost(world)
        clients.command("rerun", "--lost", "--yes")
        _wait_for_reruns(world)
        if _count_lost(world) in (0, before):
            break


def _rerun_cancelled_work(world, clients):
    """Name each listed slot whose last try was cancelled, because no bulk command reruns it."""
    for job, census in take_census(world, with_batches=True).items():
        for slot_ms in world.cancelled_work_ms(job):
            if slot_ms in census["failed_ms"] or any(first <= slot_ms <= last for first, last in census["lost"]):
                if clients.rerun_by_name(job, slot_ms) == "overlap":  # The error says to wait for the current run.
                    _wait_for_calls(world)
                    clients.rerun_by_name(job, slot_ms)
                _wait_for_reruns(world)


def _count_lost(world):
    return sum(slots.count for view in _overview(world) for slots in view.lost)


def _ask_again(world, clients, commands):
    """Repeat the commands, and let leaselib choose a slot of each job. Nothing that is done may run again."""
    actions = [Action("rerun_latest", now_ms(), job=job) for job in world.records if job not in world.batch_jobs]
    threads = [threading.Thread(target=clients.rerun_latest, args=(action,)) for action in actions]
    for thread in threads:
        thread.start()
    for flags in commands:
        clients.command("rerun", *flags)
    for thread in threads:
        thread.join()
    _wait_for_reruns(world)


def _overview(world):
    from leaselib import overview

    world.shared.set_server_clock()
    return overview(world.shared.store, timeout=REAL_TIMEOUT_S)


def _wait_for_calls(world):
    wait_until(lambda: all(call["ended_ms"] for call in world.calls()))


def _wait_for_reruns(world):
    def is_quiet():
        return all(call["at_ms"] < now_ms() - QUIET_MS for call in world.calls() if call["reason"] == "manual")

    sleep_ms(QUIET_MS)
    wait_until(is_quiet)
