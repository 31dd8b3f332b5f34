"""What does not reach Sentry, and which log records still do."""

import logging

import pytest
import sentry_sdk

from leaselib import Scheduler
from leaselib.integrations import sentry
from leaselib.testing import Simulation
from tests.support.runtime import RARELY


@pytest.fixture
def captured(monkeypatch):
    """The exceptions that were sent to Sentry by a successful and a failed run."""
    errors = []
    monkeypatch.setattr(sentry_sdk, "capture_exception", errors.append)
    scheduler = Scheduler("memory://", around=sentry.scope)
    scheduler.add(lambda: None, RARELY, name="fine")
    scheduler.add(lambda: 1 / 0, RARELY, name="broken")
    with Simulation(scheduler, raise_errors=False):
        scheduler.run_now("fine")
        scheduler.run_now("broken")
    return errors


def test_successful_run_is_not_reported(captured):
    assert [type(error) for error in captured] == [ZeroDivisionError]


@pytest.mark.parametrize(
    ("logger", "exception", "is_dropped"),
    [
        ("leaselib.scheduler", "captured", True),
        ("leaselib.scheduler", "other", False),
        ("leaselib.scheduler", "none", False),
        ("shop", "captured", False),
    ],
)
def test_only_our_own_record_of_a_captured_exception_is_dropped(captured, logger, exception, is_dropped):
    error = {"captured": captured[0], "other": KeyError(), "none": None}[exception]
    record = logging.makeLogRecord({"name": logger, "exc_info": error and (type(error), error, None)})
    assert (sentry._drop_logged_copy({}, {"log_record": record}) is None) is is_dropped
