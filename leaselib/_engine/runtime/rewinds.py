"""The thread that holds work and sends the alert after the store has gone back in time. See `core.rewind_watch`."""

from collections.abc import Callable
from functools import partial

from leaselib._engine.core import CoreState
from leaselib._engine.runtime.thread_group import ThreadGroup
from leaselib._jobs.fleet.marks import Rewind
from leaselib._jobs.wording import remedies
from leaselib._leases.records import epoch_ms
from leaselib._operations.rewinds import RewindHold, record_loss
from leaselib._util import clock
from leaselib._util.logs import get_logger
from leaselib._util.patience import Patience
from leaselib._util.suggestions import invoked_as
from leaselib.errors import StoreError
from leaselib.stores import Store

GRACE_MS = 10_000
"""How long an instance waits before it loads jobs again, so that the others can hold the work that they know about.

If the old primary has gone silent, another instance reaches the new one only after its request has timed out.
"""
RETRY_S = 0.5
_log = get_logger("leaselib.store")


class Rewinds:
    """Handles the rewinds of one instance. The callbacks are called with the engine lock held."""

    def __init__(
        self,
        store: Store,
        group: ThreadGroup,
        core: CoreState,
        *,
        emit: Callable[..., None],
        is_stopping: Callable[[], bool],
    ) -> None:
        self._store = store
        self._group = group
        self._core = core
        self._emit = emit
        self._is_stopping = is_stopping

    def start(self, rewind: Rewind) -> None:
        """Handle a rewind in a new thread. The caller holds the lock."""
        try:
            self._group.spawn("rewind", partial(self._run, rewind))
        except RuntimeError as error:
            self._core.open_rewinds -= 1
            self._report(rewind, 0, str(error))

    def _run(self, rewind: Rewind) -> None:
        try:
            if self._hold(rewind):
                with self._group.lock:
                    self._group.wait_for(self._is_stopping, clock.SYSTEM.boot_ms() + GRACE_MS)
        except Exception:  # noqa: BLE001
            with self._group.lock:
                self._group.report_internal_error()
        finally:
            with self._group.lock:
                self._core.open_rewinds -= 1

    def _hold(self, rewind: Rewind) -> bool:
        """Hold the work and report the rewind. Return False if the store was emptied, which the core reports itself."""
        hold, was_emptied = RewindHold(self._store._bind(), rewind), False

        def hold_unless_emptied() -> None:
            nonlocal was_emptied
            was_emptied = _was_emptied(rewind, self._store.ping().epoch)
            if not was_emptied:
                hold.apply()

        # Hold the work first, because `review` acknowledges a recorded loss if it finds nothing in doubt.
        problem = self._retry(hold_unless_emptied)
        if cause := self._retry(partial(record_loss, self._store._bind(), rewind)):
            _log.warning("The loss of data was not recorded, so `status` and the dashboard omit it: %s", cause)
        if not was_emptied:
            with self._group.lock:
                self._report(rewind, len(hold.jobs), problem)
        return not was_emptied

    def _retry(self, action: Callable[[], None]) -> str | None:
        """Repeat an action until it succeeds. Return its error if that is permanent, or if the instance is stopping."""
        while True:
            self._store._request_pool.shrink(0)  # An idle connection may lead to a silent primary, and cost the grace.
            try:
                with self._store.temporary_connections(), Patience():
                    action()
                return None
            except StoreError as error:
                if not error.transient or self._is_stopping():
                    return str(error)
            clock.sleep(RETRY_S)

    def _report(self, rewind: Rewind, held_count: int, problem: str | None) -> None:
        with invoked_as(self._store._client.invocation):
            text = remedies.describe_rewind(rewind, held_count, problem)
        self._emit("store_error", reason="reset", error=text)


def _was_emptied(rewind: Rewind, epoch: str) -> bool:
    """Return whether the store's data has begun anew since the store was last intact.

    Another epoch alone does not show that. If a backup replaces a store that was emptied, its older epoch comes back.
    """
    return rewind.epoch not in (None, epoch) and (not epoch or epoch_ms(epoch) >= rewind.intact_ms)
