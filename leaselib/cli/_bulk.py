"""Read the selection, show the progress and print the result of a command that acts on many jobs."""

import argparse
from collections.abc import Iterator
from contextlib import contextmanager

from leaselib._operations.bulk import BulkActions, BulkResult, Observer
from leaselib._operations.results import JobErrors
from leaselib._operations.selection import Selection
from leaselib.cli._interaction import ProgressDisplay
from leaselib.cli._output import ExitCode, print_error, print_text
from leaselib.errors import ConfigurationError
from leaselib.stores import Store

MAX_LISTED_JOBS = 100


class JobNames:
    """The jobs that a bulk action has selected: all of them, or only as many as are printed."""

    def __init__(self, *, keep_all: bool) -> None:
        self._keep_all = keep_all
        self.changed: list[str] = []
        self.unchanged: list[str] = []

    def observe(self, job: str, was_changed: bool | None) -> None:
        """Remember an examined job. `was_changed` is None if the job was not selected, or if its action failed."""
        names = self.changed if was_changed else self.unchanged
        if was_changed is not None and (self._keep_all or len(names) < MAX_LISTED_JOBS):
            names.append(job)

    def print_changed(self, verb: str, result: BulkResult, suffix: str = "", *, json_has_names: bool = True) -> None:
        """Print a line such as `Paused sync.` for each changed job, or only the total if there are many."""
        _print_names(verb, self.changed, result.changed, suffix, json_has_names=json_has_names)

    def print_unchanged(self, verb: str, result: BulkResult) -> None:
        """Do the same for the jobs that needed no change."""
        _print_names(verb, self.unchanged, result.matched - result.changed, "")


def _print_names(verb: str, names: list[str], total: int, suffix: str, *, json_has_names: bool = True) -> None:
    if total > MAX_LISTED_JOBS:
        print_text(f"{verb} {total:,} jobs{suffix}." + (" Use --json to list them." if json_has_names else ""))
        return
    for job in sorted(names):
        print_text(f"{verb} {job}{suffix}.")


def read_selectors(args: argparse.Namespace) -> Selection | None:
    """Return what the arguments of `add_selectors` select, or None if none of them was given."""
    if args.handler is None and args.prefix is None:
        return None
    if args.job is not None:
        raise ConfigurationError("Give either JOB, or --handler or --prefix, not both.")
    return Selection(handler=args.handler, prefix=args.prefix)


@contextmanager
def bulk_actions(store: Store, args: argparse.Namespace, observer: Observer | None = None) -> Iterator[BulkActions]:
    """Provide bulk actions that show their progress, and say how to continue after an interruption."""
    examined = changed = 0

    def observe(job: str, was_changed: bool | None) -> None:
        nonlocal examined, changed
        examined += 1
        changed += bool(was_changed)
        progress.show(f"Examined {examined:,} jobs, changed {changed:,}")
        if observer is not None:
            observer(job, was_changed)

    try:
        with ProgressDisplay() as progress:
            yield BulkActions(store._bind(args.timeout), actor=args.actor, reason=args.reason, observer=observe)
    except BaseException:
        if changed:
            print_error(f"Stopped after changing at least {changed:,} of the jobs. Repeat the command to continue.")
        raise


def describe_no_match(selection: Selection, jobs: str = "jobs") -> str:
    """Say that a selection is empty."""
    hint = " A prefix is plain text; leave out the *." if "*" in (selection.prefix or "") else ""
    return f"No {jobs} match ({selection.describe()}).{hint}" if selection.describe() else f"No {jobs} found."


def report_errors(errors: JobErrors) -> ExitCode:
    """Print the errors of single jobs, and return the command's exit code."""
    for message in errors.messages:
        print_error(message)
    if errors.count > len(errors.messages):
        print_error(f"Jobs with an error that is not shown: {errors.count - len(errors.messages):,}.")
    return ExitCode.FAILURE if errors.count else ExitCode.SUCCESS
