"""The connection protocol that every store implements."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from leaselib._model import requests
from leaselib._util import clock
from leaselib.errors import StoreError


class NotInitializedError(StoreError):
    """The place is there, but nobody has used it yet: what leaselib keeps there is still to be made."""


class Connection(Protocol):
    """One connection to a store. Opens nothing before its first trip."""

    def execute(self, calls: Sequence[requests.Request], timeout: float) -> list[requests.Response | StoreError]:
        """Carries all calls at once, those of one job in this order. Each gets its own answer or error; never raises.

        If the trip fails as a whole, or takes longer than `timeout` seconds, each call gets a StoreError: its fate is
        unknown. An error with `job` set concerns that call's job alone.
        """

    def close(self) -> None:
        """Lets the connection go. The next trip opens another."""


class Deadline:
    """The one moment, on the clock that can't be set, by which all that belongs to an operation has to end."""

    def __init__(self, seconds: float) -> None:
        self.seconds = min(seconds, 1e6)  # more is as good as none, and more than some waits can count
        self._end_ns = clock.SYSTEM.boot_ns() + int(self.seconds * 1e9)

    def left(self) -> float:
        """Seconds until then; a moment if there are none, in which an answer that has arrived can still be read."""
        return max(0.001, (self._end_ns - clock.SYSTEM.boot_ns()) / 1e9)
