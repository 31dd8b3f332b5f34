"""Runs real coordinators on virtual time against a MemoryStore, over a network that the test controls.

There are no threads and no sleeps, and the same seed always gives the same history.
"""

from tests.support.harness.inputs import START_MS, JobSpec, LocalTimes, SeededRandom, Work, spec
from tests.support.harness.instance import EmittedEvent, Instance
from tests.support.harness.network import (
    DELIVERED,
    REQUEST_KINDS,
    Delivery,
    SentBatch,
    SentRequest,
    lost_request,
    lost_response,
    transient_error,
)
from tests.support.harness.world import StoreClock, World

__all__ = [
    "DELIVERED",
    "REQUEST_KINDS",
    "START_MS",
    "Delivery",
    "EmittedEvent",
    "Instance",
    "JobSpec",
    "LocalTimes",
    "SeededRandom",
    "SentBatch",
    "SentRequest",
    "StoreClock",
    "Work",
    "World",
    "lost_request",
    "lost_response",
    "spec",
    "transient_error",
]
