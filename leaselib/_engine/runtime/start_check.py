"""The thread that warns at the start if a store responds normally, but can lose jobs without any error.

For example, a Redis server may be configured to evict the keys of jobs when its memory is full, or have no
append-only file.
"""

from leaselib._engine.runtime.thread_group import Alarm, ThreadGroup
from leaselib._leases.time_limits import REQUEST_TIMEOUT_S
from leaselib._util import clock
from leaselib._util.logs import get_logger
from leaselib._util.patience import Patience
from leaselib.errors import StoreError
from leaselib.stores import Store

_log = get_logger("leaselib.store")


class StartCheck:
    """Checks the store once, in a thread of its own so that claims do not wait. Callers hold the engine lock.

    A check that a transient store error interrupts is repeated, with growing delays.
    """

    def __init__(self, store: Store, group: ThreadGroup) -> None:
        self._store = store
        self._group = group
        self._alarm = Alarm(group)
        self._is_wanted = store._has_start_check
        self._has_thread = False
        self._retry_delay_ms = group.settings.timing.request_timeout_ms
        self._reported: set[str] = set()

    def start(self) -> None:
        """Start the thread unless that has been done. If no thread is available, a later call tries again."""
        if self._is_wanted and not self._has_thread:
            try:
                self._group.spawn("check", self._run)
            except RuntimeError:
                return
            self._has_thread = True

    def close(self) -> None:
        """Stop repeating the check."""
        self._is_wanted = False
        self._alarm.wake()

    def _run(self) -> None:
        while not self._check():
            with self._group.lock:
                retry_ms = clock.SYSTEM.boot_ms() + self._retry_delay_ms
                self._retry_delay_ms *= 2  # A server that always fails the check then costs next to nothing.
                while self._is_wanted and clock.SYSTEM.boot_ms() < retry_ms:
                    self._alarm.sleep_until(retry_ms)
                if not self._is_wanted:
                    return

    def _check(self) -> bool:
        """Log the store's problems, without the lock. Return False if repeating the check could find more."""
        try:
            with Patience():  # Extend the timeout while a slow store keeps answering.
                for problem in self._store._check_at_start(REQUEST_TIMEOUT_S):
                    if problem.what not in self._reported:
                        self._reported.add(problem.what)
                        _log.warning(
                            "The store has a problem (%s: %s). %s", problem.what, problem.found, problem.advice
                        )
        except StoreError as error:  # Log only at INFO, because the instance's other requests report an outage.
            _log.info("Could not finish checking the server at the start: %s", error)
            return not error.transient
        except Exception:  # noqa: BLE001
            with self._group.lock:
                self._group.report_internal_error()
        return True
