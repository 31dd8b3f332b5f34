"""Find the hung calls that instances report, and the instances that need a restart.

A call is *hung* if it is still running one lease after its `max_runtime` or its cancellation. A presence report
names such calls in `hung_calls`. While an instance has three hung calls of one job in code or one handler, it does not
start that job or handler, and `Instance.hung` names it.
"""

from __future__ import annotations

from leaselib._model.fleet import Fleet
from leaselib._model.views import Instance


def hung_jobs_of(instance: Instance) -> list[str]:
    """Return the jobs with a hung call on a running instance."""
    if not instance.alive or instance.report is None:
        return []
    return sorted({job for job, _ in instance.report.hung_calls})


def instances_to_restart(fleet: Fleet) -> list[str]:
    """Return the names of the running instances that have a hung call."""
    return [instance.name for instance in fleet.running if hung_jobs_of(instance)]


def jobs_with_hung_calls(fleet: Fleet) -> list[str]:
    """Return the jobs whose own calls are hung on a running instance."""
    # `fleet.hung` also returns handlers. Ignore them, because a handler's name does not say which of its jobs hang.
    in_code, _ = fleet.hung()
    calls = [call for instance in fleet.running if instance.report for call in instance.report.hung_calls]
    return sorted({*in_code, *(job for job, _ in calls)})
