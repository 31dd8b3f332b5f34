"""Let the actions on many waiting tries follow the caller's transaction, as those on one job do."""

from collections.abc import Callable
from dataclasses import replace
from functools import cache, partial

from leaselib._operations.bulk import BulkActions, BulkResult
from leaselib._operations.manual_runs.early_starts import EarlyStarts
from leaselib._operations.selection import Selection
from leaselib._operations.settling import Settler
from leaselib._operations.storage import BoundStore
from leaselib._operations.transactions.calls import JobChanges
from leaselib._operations.updates import Edit


class TryActions(BulkActions):
    """Starts or deletes the jobs that a selection names. In a transaction, the commit does that."""

    def __init__(self, store: BoundStore, changes: JobChanges, *, actor: str | None, reason: str) -> None:
        super().__init__(store, actor=actor, reason=reason)
        self._changes = changes

    def start_tries(self, selection: Selection) -> BulkResult:
        @cache  # The jobs of a batch share what this reads from the store.
        def starts(settler: Settler) -> EarlyStarts:
            return EarlyStarts(settler.store, actor=self._actor, reason=self._reason)

        def prepare(_name: str, settler: Settler) -> Edit:
            return Edit(starts(settler).plan_try, lambda _is_changed: None)

        return self._follow(selection, "run", prepare, super().start_tries)

    def delete(self, selection: Selection, *, are_finished: bool = False) -> BulkResult:
        at_once = partial(super().delete, are_finished=are_finished)
        return self._follow(selection, "delete", self._changes.deletion, at_once)

    def _follow(
        self,
        selection: Selection,
        action: str,
        prepare: Callable[[str, Settler], Edit],
        at_once: Callable[[Selection], BulkResult],
    ) -> BulkResult:
        audit_once = cache(partial(self._audit_if_possible, self._entry(action, selection)))

        def prepare_if_selected(name: str, settler: Settler) -> Edit:
            edit = prepare(name, settler).only_if(selection.matches)

            def finish(is_changed: bool) -> None:
                edit.finish(is_changed)
                if is_changed:
                    audit_once()

            return Edit(edit.plan, finish)

        deferred_count, others = self._changes.defer_all(selection.names or (), prepare_if_selected)
        result = at_once(replace(selection, names=others)) if others else BulkResult()
        result.changed += deferred_count
        return result
