"""Stop running jobs in this process once it forks a web server's workers. Warn about other risky forks.

A forked worker inherits the connections that handlers have opened, and the locks that they hold. Two workers that share
a database connection receive each other's rows.
"""

import os

from leaselib._system.hosts.servers import fork_purpose
from leaselib._system.process import registry, role
from leaselib._util.logs import get_logger

_log = get_logger("leaselib.scheduler")
# These hold process IDs, so that a child does not inherit its parent's state.
_has_run_handlers: set[int] = set()
_has_warned: set[int] = set()


def note_handler_thread() -> None:
    """Record that this process is about to call handlers."""
    _has_run_handlers.add(os.getpid())


def has_run_handlers() -> bool:
    """Return whether this process has called a handler."""
    return os.getpid() in _has_run_handlers


def after_fork_in_parent() -> None:
    """Leave the jobs to the workers if a web server has forked. Warn if the child may inherit a job's connections.

    This is not called if `role.is_called_by_handler` attributes the fork to a handler or listener.
    """
    purpose = fork_purpose()
    if purpose == "command":  # The child executes another program at once, so it does not use what it inherits.
        return
    if purpose == "server":
        role.mark_master()
        for scheduler in registry.schedulers:
            scheduler._internals.process_launcher.leave_jobs_to_workers()
    # Under Celery, warn now even if no handler has run yet. The pool's next fork may come only days later, when it
    # replaces a child and nobody is reading the log.
    will_fork_beside_jobs = False
    if purpose == "celery":
        will_fork_beside_jobs = any(scheduler._internals.is_started() for scheduler in registry.schedulers)
    if will_fork_beside_jobs or has_run_handlers():
        _warn_once()


def _warn_once() -> None:
    if os.getpid() in _has_warned:
        return
    _has_warned.add(os.getpid())
    _log.warning(
        "Process %d runs jobs and also forks child processes. They inherit the jobs' connections and locks, so they "
        "can receive each other's database rows, or hang. Set LEASELIB_DISABLED=1 for this program, and run the jobs "
        "in a dedicated worker, such as `leaselib worker`. If your own code forks, you can use multiprocessing's "
        "'spawn' start method instead.",
        os.getpid(),
    )
