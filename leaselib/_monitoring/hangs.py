"""What alerts, `status` and the dashboard say about hung calls, so that they all give the same advice."""

from __future__ import annotations

from collections.abc import Iterable

from leaselib._model.fleet import Fleet
from leaselib._model.views import Instance
from leaselib._util.suggestions import commands_reach_store, suggest_command

AFTER_RESTART = (
    "After a restart, an unfinished run starts again automatically, unless it has used up max_attempts, was cancelled, "
    "or a newer slot is due."
)
WHEN_TO_CANCEL = (
    "Cancel a run only if it must not start again: a repair leaves cancelled work out, so you can rerun it only by its "
    "slot."
)


def advise_restart(instances: Iterable[str], *, names_command: bool = True) -> str:
    """Return the steps that get the work of hung calls done.

    A view of the current state names the repair's command only when there is something to repair. An alert cannot wait.
    """
    repair = f"use {suggest_command('rerun --missing')}" if names_command else "start a repair"
    names = ", ".join(sorted(set(instances)))
    outlook = f"{AFTER_RESTART} If work is then listed as failed or lost, {repair}."
    if not commands_reach_store():
        outlook = "Its store is in memory, so a restart discards all unfinished work."
    return f"Fix the cause, then restart {names}. {outlook} {WHEN_TO_CANCEL}"


def hung_jobs_of(instance: Instance) -> list[str]:
    """Return the jobs with a hung call on a running instance. Earlier releases name a job from its third such call."""
    if not instance.alive or instance.report is None:
        return []
    return sorted({job for job, _ in instance.report.hung_calls}) or list(instance.hung)


def instances_to_restart(fleet: Fleet) -> list[str]:
    """Return the names of the running instances that have a hung call."""
    return [instance.name for instance in fleet.running if hung_jobs_of(instance)]


def jobs_with_hung_calls(fleet: Fleet) -> list[str]:
    """Return the jobs whose own calls are hung on a running instance, without the jobs that wait behind them."""
    in_code, _ = fleet.hung()
    calls = [call for instance in fleet.running if instance.report for call in instance.report.hung_calls]
    return sorted({*in_code, *(job for job, _ in calls)})
