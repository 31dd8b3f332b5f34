"""An event loop on virtual time."""

import heapq
import itertools
from collections.abc import Callable
from typing import Protocol

from leaselib.testing._clock import VirtualClock

Action = Callable[[], object]


class Process(Protocol):
    """The owner of scheduled actions.

    Attributes:
        dead: Whether its actions are dropped.
        frozen_until_ms: Its actions are postponed until this time.
        rank: Of the actions that are due at the same time, those with a lower rank run first.
    """

    dead: bool
    frozen_until_ms: int
    rank: int


class EventLoop(VirtualClock):
    """A clock that jumps from one scheduled action to the next. An action may itself advance the clock."""

    def __init__(self, now_ms: int) -> None:
        super().__init__(now_ms)
        self._heap: list[tuple[int, int, int, Process | None, Action]] = []
        self._sequence = itertools.count()

    def at(self, at_ms: int, owner: Process | None, action: Action) -> None:
        """Schedule an action. It waits while its owner is frozen, and dies with it."""
        heapq.heappush(self._heap, (at_ms, 0 if owner is None else owner.rank, next(self._sequence), owner, action))

    def has_due_action(self) -> bool:
        """Return whether the next step would leave the time unchanged."""
        return bool(self._heap) and self._heap[0][0] <= self.now_ms

    def advance(self, duration_ms: int) -> None:
        """Advance the time, running every action that becomes due."""
        end_ms = self.now_ms + duration_ms
        while self.step(end_ms):
            pass

    def step(self, end_ms: int) -> bool:
        """Run the next action. If none is due by `end_ms`, advance to that time and return False."""
        if not self._heap or self._heap[0][0] > end_ms:
            self.now_ms = max(self.now_ms, end_ms)
            return False
        at_ms, _, _, owner, action = heapq.heappop(self._heap)
        self.now_ms = max(self.now_ms, at_ms)
        if owner is not None:
            if owner.dead:
                return True
            if owner.frozen_until_ms > self.now_ms:
                self.at(self.thawed_ms(owner), owner, action)
                return True
        action()
        return True

    def thawed_ms(self, owner: Process) -> int:
        """Return when to run an action that became due while its owner was frozen. A subclass may add a delay."""
        return owner.frozen_until_ms

    def thaw(self, owner: Process) -> None:
        """End a freeze early, and make the postponed actions due now."""
        for index, (at_ms, rank, number, process, action) in enumerate(self._heap):
            if process is owner and at_ms == owner.frozen_until_ms:
                self._heap[index] = (self.now_ms, rank, number, process, action)
        heapq.heapify(self._heap)
        owner.frozen_until_ms = 0
