"""Run a plan against a real store whose clock is held at the virtual time.

Instances receive the real store's responses. Each request also runs on the in-memory rules, which record the decisions
for the checkers. The two stores must agree on every decision and on the runs that remain.
"""

import contextlib
import secrets
from dataclasses import replace
from functools import partial

from leaselib._leases.records import ClaimResponse
from leaselib._leases.requests import (
    Cancel,
    DeleteExpiredJob,
    FindJobs,
    Finish,
    GetRun,
    Heartbeat,
    PreviewClaims,
    Purge,
    Release,
    UpdateJobMetadata,
)
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from tests.search.seeded_core.checks import check_plan
from tests.search.seeded_core.plan import SPLIT
from tests.search.seeded_core.store import RecordingStore
from tests.support.clocks.clock_shim import SteppedClock
from tests.support.clocks.frozen_clock import freeze_clock

REAL_TIMEOUT_S = 120
UNSUPPORTED_FAULTS = ("failover", SPLIT)
"""These faults need a snapshot of the store. The replication tests cover them on real servers."""


def check_plan_on(sut, plan):
    """Run a plan on a `StoreUnderTest`, and return the cluster and the violations."""
    plan = plan.without(UNSUPPORTED_FAULTS)
    with contextlib.ExitStack() as cleanup:
        if isinstance(sut.clock, SteppedClock):
            cleanup.callback(freeze_clock, sut.clock.path, 0)
        return check_plan(plan, partial(MirroredStore, sut, cleanup))


class MirroredStore(RecordingStore):
    """A recording store that also sends each batch to a new namespace of a real store."""

    def __init__(self, sut, cleanup, *arguments):
        super().__init__(*arguments)
        self._real_clock = sut.clock
        self._set_real_clock()
        self._real = sut.connect(f"seeded-{secrets.token_hex(4)}")
        self._connection = self._real.open_connection()
        cleanup.callback(self._real.close)
        cleanup.callback(self._connection.close)
        self._real.ping(timeout=REAL_TIMEOUT_S)

    def execute(self, requests, timeout):
        self._set_real_clock()
        responses = self._connection.execute(requests, REAL_TIMEOUT_S)
        for request, actual, expected in zip(requests, responses, super().execute(requests, timeout), strict=True):
            assert _agree(request, actual, expected), f"{request} returned {actual!r}; the rules return {expected!r}"
        return responses

    def all_records(self):
        records = super().all_records()
        jobs = sorted({*self._real.jobs(), *(record.job for record in records)})  # A removed job is not listed.
        actual = [run for job in jobs for run in reversed(self._real.runs(job, limit=100_000))]
        assert actual == [record.to_run() for record in records], "the stored runs differ from the rules"
        return records

    def _set_real_clock(self):
        now_ms = self._clock.wall_ms()
        if isinstance(self._real_clock, SteppedClock):
            freeze_clock(self._real_clock.path, now_ms)
        else:
            self._real_clock.advance((now_ms - to_ms(self._real_clock.now())) / 1_000)


def _agree(request, actual, expected):
    """Compare decisions. Scans and listings may differ in form; the guarantees show whether they are complete."""
    if isinstance(actual, StoreError):
        return False
    if isinstance(actual, ClaimResponse):
        return replace(actual, epoch=expected.epoch, interrupted=tuple(sorted(actual.interrupted))) == expected
    if isinstance(request, PreviewClaims):
        return all(outcome in (None, allowed) for outcome, allowed in zip(actual, expected, strict=True))
    if isinstance(
        request,
        Heartbeat | Finish | Release | Cancel | Purge | GetRun | UpdateJobMetadata | FindJobs | DeleteExpiredJob,
    ):
        return actual == expected
    return True
