"""Look up a server's addresses within a deadline, and decide in which order to try them."""

from collections.abc import Callable, Sequence

from leaselib.stores._bounded_call import BoundedCall
from leaselib.stores._connection import Deadline


class Resolver[T]:
    """Looks up the addresses for each new connection. Threads share it without a lock: a race only repeats a lookup.

    While DNS is slow or silent, the last known addresses are used. Otherwise a run could lose its lease although the
    store is reachable, and Sentinel and Redis Cluster, which need several lookups in a row, might never connect.
    """

    def __init__(self, look_up: Callable[[], Sequence[T]]) -> None:
        self._look_up = look_up
        self._call = BoundedCall("resolver", self._update_known)
        self._known: Sequence[T] = ()
        self._failed: list[T] = []  # The most recent failure comes last.

    def resolve(self, deadline: Deadline) -> list[T]:
        """Return the addresses, with those that have failed at the end, or raise OSError."""
        # If there are addresses to fall back on, leave most of the time for connecting to them.
        call = self._call.run(Deadline(deadline.left() / 4) if self._known else deadline)
        # While DNS is slow, use the known addresses. It is slow if the lookup has not returned yet (None), or if this
        # call has joined a lookup on which an earlier caller gave up (`timed_out`). Ignore the error of such a lookup.
        if self._known and (call is None or call.timed_out):
            return self._failed_last(self._known)
        if call is None:
            raise OSError(f"Could not resolve the host name within {deadline.seconds:.3g} s. Check DNS.")
        if call.error is not None:
            raise OSError(str(call.error))
        return self._failed_last(self._known)

    def mark_failed(self, address: T) -> None:
        """Make later connections try this address last."""
        others = [other for other in self._failed if other != address and other in self._known]
        self._failed = [*others, address]

    def _update_known(self) -> None:
        self._known = self._look_up()

    def _failed_last(self, addresses: Sequence[T]) -> list[T]:
        failed = self._failed
        return sorted(addresses, key=lambda address: failed.index(address) if address in failed else -1)
