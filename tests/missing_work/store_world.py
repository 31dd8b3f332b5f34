"""Run the harness on any store under test, whose clock then follows the virtual time."""

from contextlib import contextmanager

from leaselib._util.clock import to_ms
from tests.support.clocks.frozen_clock import freeze_clock
from tests.support.harness import START_MS, World
from tests.support.stores.store_registry import ManualClock

HOUR_MS = 3_600_000
REAL_TIMEOUT_S = 60


class StoreWorld(World):
    """A `World` that begins at the store's next full hour, `start_ms`."""

    def __init__(self, sut):
        self._sut = sut
        self._synchronized_ms = None
        super().__init__()
        self.start_ms = (to_ms(sut.clock.now()) // HOUR_MS + 1) * HOUR_MS
        self.store_offset_ms = self.start_ms - START_MS
        self.store = sut.store

    @property
    def store(self):
        if self._synchronized_ms != self.store_ms:
            self._synchronized_ms = self.store_ms
            if isinstance(self._sut.clock, ManualClock):
                self._sut.clock.advance((self.store_ms - self._sut.clock.wall_ms()) / 1000)
            else:
                freeze_clock(self._sut.clock.path, self.store_ms)
        return self._store

    @store.setter
    def store(self, store):
        self._store = store
        store._wait_for_instances = self._wait

    def _wait(self, seconds):
        self.advance(round(seconds * 1000))
        _ = self.store  # The caller still has the store, so it would not see the new time.


@contextmanager
def store_world(sut):
    """Yield a world on a store, and let the clock of its server run on from there afterwards."""
    world = StoreWorld(sut)
    connection = sut.store._open_connection()
    if not hasattr(sut.store, "execute"):  # The harness sends its requests through this method of `MemoryStore`.
        sut.store.execute = lambda requests, _timeout: connection.execute(requests, REAL_TIMEOUT_S)
    try:
        yield world
    finally:
        connection.close()
        if not isinstance(sut.clock, ManualClock):
            freeze_clock(sut.clock.path, 0)
            sut.clock.step((world.store_ms - to_ms(sut.clock.now())) / 1000)
