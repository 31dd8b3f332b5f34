"""Shared values and requests for the tests of pauses, overrides, cancellation, results and entries."""

import json
from typing import Any

from leaselib._leases.requests import (
    GetJobStates,
    UpdateJobMetadata,
)
from tests.contract.store_driver import JOB, StoreDriver

ACTOR = "ann"
REASON = 'a "quoted" ünicode\nreason'


def send(driver: StoreDriver, request: Any) -> Any:
    return driver.store.send_request(request, 10)


def update_metadata(driver: StoreDriver, **changes: Any) -> None:
    assert send(driver, UpdateJobMetadata(JOB, json.dumps(changes))) is True


def operator_metadata(driver: StoreDriver) -> dict[str, Any]:
    """Return the job's metadata without the keys that claims maintain."""
    (state,) = send(driver, GetJobStates((JOB,)))
    return {name: value for name, value in state.metadata.items() if name in ("paused", "schedule", "unknown_key")}
