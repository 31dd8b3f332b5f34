"""Wait for an instance that is just starting, before concluding that none has a job."""

from collections.abc import Callable

from leaselib._operations.manual_runs.caller_wait import POLL_INTERVAL_S
from leaselib._operations.storage import BoundStore
from leaselib._util import clock
from leaselib._util.clock import to_ms

FIRST_REPORT_DELAY_MS = 1_000
"""How long after its start an instance may still be missing from the store."""

REGISTRATION_DELAY_MS = 3_000
"""How long after its start an instance may still be registering its jobs."""


def await_registration[T](store: BoundStore, find: Callable[[], T], wait_ms: int = REGISTRATION_DELAY_MS) -> T:
    """Return the result of `find`. While it is false, give an instance that has just started time to register."""
    started_ms = clock.SYSTEM.boot_ms()
    while True:
        waited_ms = clock.SYSTEM.boot_ms() - started_ms
        if (found := find()) or waited_ms >= min(wait_ms, REGISTRATION_DELAY_MS):
            return found
        if waited_ms >= FIRST_REPORT_DELAY_MS and not _has_new_instance(store):
            return found
        clock.sleep(POLL_INTERVAL_S)


def _has_new_instance(store: BoundStore) -> bool:
    since_ms = to_ms(store.now()) - REGISTRATION_DELAY_MS
    return any(one.alive and to_ms(one.since) > since_ms for one in store.instances())
