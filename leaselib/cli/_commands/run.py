"""Run a job now and wait for the result.

One of the running instances executes the job, even if it is paused. Ctrl-C stops waiting but does not cancel the run.

This is an extra run: a waiting one-off still runs at its own time. The command says so and, on a terminal, offers to
move the one-off to now instead, as `leaselib reschedule JOB --at now` does.

Exit codes: 0 if the run succeeded or, with --detach, is running; 1 if it failed, was interrupted or did not start in
time, if the store is unavailable or read-only, or if the job is unknown.
"""

from __future__ import annotations

import argparse

from leaselib._model.records import JobState
from leaselib._model.slots import is_waiting_one_off
from leaselib._util.clock import from_ms
from leaselib._util.formatting import format_time
from leaselib.cli import _arguments
from leaselib.cli._follow import add_follow_arguments, follow_run
from leaselib.cli._interaction import confirm, is_interactive
from leaselib.cli._output import ExitCode, print_text
from leaselib.cli._store import open_existing_store, require_job
from leaselib.stores import Store


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job(parser)
    add_follow_arguments(parser)
    _arguments.add_yes(parser)


def run(args: argparse.Namespace) -> ExitCode:
    with open_existing_store(args) as store:
        require_job(store, args.job, args.timeout)
        if _move_one_off_instead(store, args):
            return ExitCode.SUCCESS
        started = store.run_now(args.job, wait=args.wait, reason=args.reason, actor=args.actor, timeout=args.timeout)
        return follow_run(store, started, args)


def _move_one_off_instead(store: Store, args: argparse.Namespace) -> bool:
    """Offer to move a waiting one-off, and return whether it was moved. Otherwise `run_now` logs a warning."""
    if args.yes or args.json or not is_interactive():
        return False
    state = store.job_states([args.job], 0, args.timeout)[args.job]
    if not isinstance(state, JobState) or not is_waiting_one_off(state):
        return False
    due = format_time(from_ms(state.metadata["due"]), store.now(timeout=args.timeout))
    if not confirm(f"Job {args.job} is a one-off, and would run again at {due}. Move it to now instead?"):
        return False
    store.reschedule(args.job, "now", reason=args.reason, actor=args.actor, timeout=args.timeout)
    paused = store.status([args.job], timeout=args.timeout)[0].paused
    print_text(f"Moved {args.job} to now. It starts as soon as {'it is resumed' if paused else 'a worker is free'}.")
    return True
