"""The alerts that one instance has yet to send.

An alert's *key* consists of its alert function, its *kind*, such as `failed`, and its *topic*, which is usually a job.
Once an alert has been sent, later ones with its key wait for an hour, the *quiet period*. An alert can also have
`losses`, such as the lost slots of several jobs. Each loss then has its own quiet period instead.

The process may end while an alert waits. So the outbox also saves its alerts in the store, from where another instance
can send them. The `Ledger` does that I/O.

Alerts about lost slots have the kind `skip`, after their event. If too many topics of one kind have problems, the
further alerts are merged into one, the kind's *summary*.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from leaselib._engine.core.timing import earliest
from leaselib._engine.runtime.notifications.alerts.ledger import Alert, Ledger
from leaselib._engine.runtime.notifications.alerts.limits import belongs_in_summary, function_name_of, key_of
from leaselib._engine.runtime.notifications.alerts.owners import Program
from leaselib._engine.runtime.notifications.alerts.texts import as_one_of_many
from leaselib._engine.runtime.notifications.listeners import AlertFunction

GATHER_MS = 10_000
"""How long an alert about lost slots waits for those of other jobs, and for the runs that catch up."""
GATHER_RETURNS_MS = 2_000
"""How long an alert about a call that returned too late waits for other such calls, which often wake up together."""
SAVE_DELAY_MS = 1_000
"""How long changes to a waiting alert are collected, so that a thousand failures cost a few writes."""


@dataclass(slots=True)
class Pending:
    """An alert that one function has yet to get.

    Attributes:
        due_ms: When to consider it next, on the instance's clock.
        is_delayed: Whether the alert was postponed by a quiet period or an exception, or was adopted from another
            instance. A delayed alert is dropped if its problem has ended, and is not sent at the end of a stop.
            A stopping instance also sets the flag to leave an alert to another instance that is about to send it.
            A new loss clears the flag.
        is_saved: Whether the store has the alert, with all its `jobs` and `losses`.
        failures: How often the function has raised.
    """

    key: str
    function: AlertFunction
    alert: Alert
    due_ms: int
    is_delayed: bool = False
    is_saved: bool = False
    failures: int = 0

    def delay_until(self, due_ms: int) -> None:
        """Send the alert later, and only if its problem remains."""
        self.due_ms = due_ms
        self.is_delayed = True


class AlertOutbox:
    """Keeps one pending alert for each key, by merging those that share it.

    Attributes:
        pending: The alerts by key. Only this class adds and removes them.
        sync_ms: When `sync` must be called, or None if there is nothing to save.
    """

    def __init__(self, ledger: Ledger, program: Program, boot_ms: Callable[[], int]) -> None:
        self.pending: dict[str, Pending] = {}
        self.sync_ms: int | None = None
        self._ledger = ledger
        self._program = program
        self._boot_ms = boot_ms

    def add(self, key: str, function: AlertFunction, alert: Alert) -> None:
        """Add an alert, or merge it into the one that has its key."""
        if key in self.pending:
            self._merge(self.pending[key], alert)
        else:
            self.sync_within(0)
            self.pending[key] = Pending(key, function, alert, self._first_due_ms(alert))

    def adopt(self, key: str, function: AlertFunction, alert: Alert) -> None:
        """Add an alert that another instance has saved."""
        self.pending[key] = Pending(key, function, alert, self._first_due_ms(alert), is_delayed=True, is_saved=True)

    def remove(self, pending: Pending) -> None:
        """Delete an alert here and in the ledger."""
        del self.pending[pending.key]
        self._ledger.delete(pending.key)

    def sync_within(self, delay_ms: int) -> None:
        """Make `sync` due after this time at the latest."""
        self.sync_ms = earliest(self.sync_ms, self._boot_ms() + delay_ms)

    def sync(self) -> bool:
        """Merge what other instances have added, and save all changes. Return whether every alert is now saved.

        This takes at most two round trips, however many alerts there are.
        """
        try:
            self._ledger.refresh()
            for key, alert in self._ledger.unsent.items():
                # Ignore an entry whose key does not match the kind and topic of its alert.
                if key in self.pending and key == key_of(function_name_of(key), alert):
                    self._merge(self.pending[key], alert)
            self._save_changes()
        finally:
            self.sync_ms = None
        return not self.unsaved()

    def unsaved(self) -> list[Pending]:
        """Return the alerts that would be lost if this process ended now.

        Store errors are excluded, because each instance normally reports such an error again for as long as it lasts.
        """
        return [pending for pending in self.pending.values() if not pending.is_saved and not pending.alert.is_repeated]

    def move_to_summary(self, pending: Pending, unsent: Mapping[str, Alert]) -> bool:
        """Merge an alert into its kind's summary and return True, if its topic would exceed `limits.MAX_TOPICS`.

        That limit applies to each kind. It counts the alerts in `unsent`, and those sent within the quiet period.
        The summary also replaces the alert in the ledger.
        """
        summary = as_one_of_many(pending.alert, self._program.digest)
        summary_key = key_of(function_name_of(pending.key), summary)
        if not belongs_in_summary(pending.key, summary_key, self._program.digest, self._ledger.sent_times(), unsent):
            return False
        del self.pending[pending.key]
        if summary_key in self._ledger.unsent:  # Keep the jobs that other instances have put there.
            summary = self._ledger.unsent[summary_key].merge(summary)
        self.add(summary_key, pending.function, summary)
        self._ledger.save(summary_key, self.pending[summary_key].alert)
        self._ledger.delete(pending.key)
        return True

    def gather_losses(self, pending: Pending) -> None:
        """Copy the lost slots of the function's other pending alerts into this one, so that one alert has them all.

        The key for lost slots depends on the program's jobs, so an alert that was saved before a deploy can have a
        different key. Each copied alert stays pending. It is dropped later if its losses have been sent.
        """
        for other in self.pending.values():
            alert = pending.alert
            both_have_lost_slots = all(one.kind == "skip" and one.losses for one in (alert, other.alert))
            if other is not pending and other.function is pending.function and both_have_lost_slots:
                pending.alert = alert.merge(other.alert)._replace(topic=alert.topic, program=alert.program)

    def _first_due_ms(self, alert: Alert) -> int:
        return self._boot_ms() + {"skip": GATHER_MS, "returned": GATHER_RETURNS_MS}.get(alert.kind, 0)

    def _merge(self, pending: Pending, alert: Alert) -> None:
        earlier = pending.alert
        merged = pending.alert = earlier.merge(alert)
        has_changed = (merged.subject, set(merged.jobs)) != (earlier.subject, set(earlier.jobs))
        has_new_loss = not set(merged.losses) <= set(earlier.losses)
        if pending.is_saved and (has_changed or has_new_loss):
            pending.is_saved = False
            self.sync_within(SAVE_DELAY_MS)
        if has_new_loss:  # Each loss has its own quiet period, so the new one may not have to wait like the others.
            pending.due_ms = min(pending.due_ms, self._first_due_ms(alert))
            pending.is_delayed = False

    def _save_changes(self) -> None:
        with self._ledger.one_batch():
            for pending in self.unsaved():
                if not self.move_to_summary(pending, self._ledger.unsent):
                    self._ledger.save(pending.key, pending.alert)
        for pending in self.unsaved():
            pending.is_saved = self._ledger.has_stored_all
