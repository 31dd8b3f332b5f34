"""Process-wide concerns: forks, signals, interpreter exit, and whether this process runs jobs.

A *master* is the process from which a server forks its workers. It runs no jobs itself. A *task process* exists for
someone else's task, as a pool worker does. `role` recognizes both.

Avoid locks here. A lock could be held by another thread during a fork, or by the code that a signal handler interrupts.
The only one that this package uses, `_util.fork_lock`, is taken before each fork and replaced in the child.
"""

from leaselib._system.hosts.alembic import protect_tables
from leaselib._system.process import fork, registry, shutdown

# Keep the store's tables out of Alembic's migrations. Do so on import, because the process that generates a migration
# might never create a store or scheduler.
protect_tables()


def register_store(store: registry.ManagedStore) -> None:
    """Call `store.after_fork()` in every child process that is forked while the store exists."""
    registry.stores.add(store)
    fork.install_hooks()
    protect_tables()  # Alembic or Flask may have been imported since the first call.


def register_scheduler(scheduler: registry.ManagedScheduler) -> None:
    """Include a fully initialized scheduler in the handling of forks, SIGTERM and interpreter exit."""
    registry.schedulers.add(scheduler)
    fork.install_hooks()
    shutdown.install_hooks()
