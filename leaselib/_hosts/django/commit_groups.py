"""Handle the items of adjacent `on_commit` callbacks together.

Each item keeps a callback of its own, so Django alone decides what a rollback discards. Django empties its list before
it calls the callbacks, so each is linked to its predecessor when it is added. The list is only read.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, TypeVar

from leaselib._hosts.internals import best_effort

T = TypeVar("T")
Handle = Callable[[list[T], int, Callable[[], int]], None]
"""Takes adjacent items, the number of the transaction's items that precede them, and a function that counts those that
certainly follow them. Counting walks the rest of the transaction, so it is meant for a failure."""


def on_commit(connection: Any, item: T, handle: Handle[T], *, key: object) -> None:
    """Handle an item after the commit. Items with one `key` can share a call, unless a callback lies between them."""
    member = _Member(item, handle, key)
    connection.on_commit(member.after_commit)
    with best_effort("Django", "store the jobs of a transaction in batches"):
        _link(member, connection.run_on_commit)


def _link(member: _Member[T], entries: list[Any]) -> None:
    """Number a new member, and link it to the previous one in Django's list."""
    is_listed = False  # A test may have replaced `on_commit`.
    for distance, (savepoints, callback, *_) in enumerate(reversed(entries)):
        owner = getattr(callback, "__self__", None)
        if owner is member:
            is_listed = True
            member.savepoints = set(savepoints)
        elif not is_listed:
            return
        elif isinstance(owner, _Member):
            member.position = owner.position + 1
            member.joins_previous = distance == 1 and owner.key is member.key
            owner.next = member  # This also unlinks the members that have been rolled back.
            return


class _Member(Generic[T]):
    """One item in the chain of a transaction's items.

    Attributes:
        position: How many members precede it in Django's list.
        joins_previous: Whether it has the key of the previous member, and no other callback lies between them.
        savepoints: The savepoints whose rollback discards it. None stands for a block that has no savepoint.
    """

    def __init__(self, item: T, handle: Handle[T], key: object) -> None:
        self.key = key
        self.position = 0
        self.joins_previous = False
        self.savepoints: set[str | None] = set()
        self.next: _Member[T] | None = None
        self._item = item
        self._handle = handle
        self._is_done = False

    def after_commit(self) -> None:
        """Handle this item and the adjacent ones that were certainly committed, unless that has been done."""
        if self._is_done:
            return
        members = self._certainly_committed(only_adjacent=True)

        def count_later() -> int:
            return len(set(self._certainly_committed(only_adjacent=False)).difference(members))

        self._handle([member._item for member in members], self.position, count_later)
        for member in members:
            member._is_done = True

    def _certainly_committed(self, *, only_adjacent: bool) -> list[_Member[T]]:
        """Return the unhandled members from this one on. Django calls any others itself if they were committed."""
        chain = [self]
        while (following := chain[-1].next) and (following.joins_previous or not only_adjacent):
            chain.append(following)
        # The whole chain was in Django's list when its last member was added, so only the savepoints that were open
        # then can have discarded a part of it. Those around this member have not, because Django has called it.
        maybe_rolled_back = chain[-1].savepoints - self.savepoints - {None}
        return [member for member in chain if member.savepoints.isdisjoint(maybe_rolled_back) and not member._is_done]
