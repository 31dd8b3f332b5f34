"""Take a random walk on a store and on the lease rules together."""

from typing import Any, Literal

from leaselib._leases.records import ClaimRequest, ClaimResponse
from leaselib._util.clock import to_ms
from tests.search.random_operations.explorer import GAP_MS, JOB, Walk
from tests.search.random_operations.side_by_side import SideBySide
from tests.support.history.base import Entry, Violation
from tests.support.stores.store_registry import StoreUnderTest


class Mirror:
    """A `WalkedStore` that forwards to a real store and the reference."""

    def __init__(self, sut: StoreUnderTest, namespace: str, start_ms: int) -> None:
        self.both = SideBySide(sut, namespace, [JOB])
        self.clock = sut.clock
        self.now_ms = start_ms

    @property
    def entries(self) -> list[Entry]:
        return self.both.reference.entries

    def at(self, now_ms: int) -> SideBySide:
        """Move the store's clock as far as the walk's clock has moved."""
        delta_s = (now_ms - self.now_ms) / 1000
        self.now_ms = now_ms
        if delta_s >= 0:
            self.clock.advance(delta_s)
        else:
            self.clock.step(delta_s)
        return self.both

    def claim(self, request: ClaimRequest, now_ms: int) -> ClaimResponse:
        return self.at(now_ms).claim(request)

    def heartbeat(self, job: str, slot_ms: int, token: str, lease_ms: int, checkpoint: str | None, now_ms: int) -> bool:
        return self.at(now_ms).heartbeat(job, slot_ms, token, lease_ms, checkpoint)

    def finish(
        self, job: str, slot_ms: int, token: str, status: Literal["success", "failed"], error: str | None, now_ms: int
    ) -> bool:
        return self.at(now_ms).finish(job, slot_ms, token, status, error)

    def release(self, job: str, slot_ms: int, token: str, checkpoint: str | None, now_ms: int) -> bool:
        return self.at(now_ms).release(job, slot_ms, token, checkpoint)

    def purge(self, job: str, force: bool, now_ms: int) -> int:
        return self.at(now_ms).purge(job, force)

    def update_metadata(self, job: str, changes: dict[str, Any], now_ms: int) -> None:
        self.at(now_ms).update_metadata(job, changes)

    def delete_expired(self, job: str, now_ms: int) -> bool:
        return self.at(now_ms).delete_expired(job)


def walk_on_store(sut: StoreUnderTest, seed: int) -> tuple[Walk, list[Violation]]:
    """Take a walk on a store and on the rules, assert that they agree, and return the walk and its violations."""
    now_ms = to_ms(sut.store.now())
    start_ms = now_ms + -now_ms % GAP_MS
    sut.clock.advance((start_ms - now_ms) / 1000)
    mirror = Mirror(sut, f"walk-{seed}", start_ms)
    walk = Walk(seed, store=mirror, start_ms=start_ms)
    violations = walk.report().violations
    mirror.both.compare()
    mirror.both.store.close()
    return walk, violations
