"""The interface through which a dedicated worker receives hints from its store."""

from typing import Protocol


class HintListener(Protocol):
    """A connection that receives a namespace's hints. Its methods raise StoreError, after which it must be closed."""

    def subscribe(self, timeout: float, /) -> None:
        """Connect and subscribe. If that has been done, check that the subscription still works."""

    def receive(self, wait_s: float, /) -> bytes | None:
        """Return the next message, which any program may have sent, or None if none has arrived in time."""

    def close(self) -> None:
        """Disconnect."""
