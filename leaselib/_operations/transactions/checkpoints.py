"""Let a checkpoint wait for the commit, because it stands for rows and jobs that a rollback would discard."""

from collections.abc import Callable
from contextlib import suppress

from leaselib._operations.transactions import hosts, journal
from leaselib._system.hosts import flask_sessions
from leaselib._system.hosts.commit_callbacks import Transaction
from leaselib._system.hosts.django import transactions
from leaselib.errors import ConfigurationError


def save_checkpoint(save: Callable[..., None], *, is_reset: bool) -> None:
    """Call a function now, or if there is a transaction to follow, once its rows and its jobs are stored.

    A reset skips no work, so it applies at once. Otherwise the error that has caused it would roll it back.
    """
    if (transaction := _followed()) is None:
        save()
        return
    if is_reset:
        for each in hosts.open_transactions():
            journal.drop_checkpoints(each)
        save(flush=False)  # A flush could wait for the transaction's own lock.
        return

    def save_unless_finished() -> None:
        with suppress(ConfigurationError):  # `ctx.finish()` has ended the run in the same transaction.
            save()

    journal.add_checkpoint(transaction, save_unless_finished)


def _followed() -> Transaction | None:
    """Prefer the transaction for which jobs wait, and then that of Django's default database."""
    if with_jobs := next(filter(journal.has_calls, hosts.open_transactions()), None):
        return with_jobs
    if atomics := list(filter(transactions.will_commit, transactions.atomic_connections())):
        return transactions.Atomic(min(atomics, key=lambda each: each.alias != "default"))
    return flask_sessions.followed()
