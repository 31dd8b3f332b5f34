"""What does not reach Sentry, and which log records still do."""

import json
import logging
import socket

import pytest
import sentry_sdk

from leaselib import Scheduler
from leaselib.integrations import sentry
from leaselib.testing import Simulation
from tests.support.records.undecodable import ESCAPED_NAME, FAILING_HANDLERS, NAME
from tests.support.schedulers.runtime import RARELY
from tests.support.waiting import until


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


@pytest.mark.parametrize("handler", FAILING_HANDLERS)
def test_event_has_no_lone_surrogate(monkeypatch, handler):
    events = []
    client = sentry_sdk.Client(
        before_send=lambda event, _hint: events.append(event), default_integrations=False, server_name="web"
    )
    monkeypatch.setattr(sentry_sdk.get_global_scope(), "client", client)
    monkeypatch.setattr(socket, "gethostname", lambda: NAME)
    scheduler = Scheduler("memory://", around=sentry.scope, catch_up=0)
    scheduler.add(handler, RARELY, name="load")
    with scheduler:
        scheduler.run_now("load")
        (event,) = until(lambda: events, "the event")
    assert NAME not in json.dumps(event, ensure_ascii=False, default=str)
    assert json.dumps(ESCAPED_NAME).strip('"') in json.dumps(event["exception"])


def test_discarded_exception_is_not_reported(captured):
    captured.clear()
    scheduler = Scheduler("memory://", around=sentry.scope)
    scheduler.handler("parse", discard_on=ValueError)(lambda text: 1 / int(text))
    with Simulation(scheduler, raise_errors=False) as simulation:
        for text in ("invalid", "0"):
            scheduler.enqueue("parse", kwargs={"text": text})
        simulation.advance(minutes=1)
    assert [type(error) for error in captured] == [ZeroDivisionError]
