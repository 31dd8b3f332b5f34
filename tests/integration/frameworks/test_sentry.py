"""The events that real runs send to an in-process Sentry transport.

Each scenario has its own process, because `sentry_sdk.init()` patches threading and logging for good.
"""

import json
import subprocess
import sys

import pytest

pytestmark = pytest.mark.system

PROGRAM = """
import json, logging, queue, sys
from dataclasses import dataclass
from datetime import datetime, timezone

import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.transport import Transport

from leaselib import Aborted, At, Scheduler
from leaselib.integrations.sentry import scope

events = []

class Recorder(Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            events.append(event)

integrations = [LoggingIntegration(event_level=logging.ERROR)] if sys.argv[1] == "log-events" else []
sentry_sdk.init(transport=Recorder(), integrations=integrations, auto_enabling_integrations=False)
sentry_sdk.Scope.get_global_scope().set_tag("service", "shop")
scheduler = Scheduler("memory://", around=scope, max_workers=1, catch_up=0, jitter=0, poll_interval=0.05)
ended = queue.Queue()
scheduler.on("failed", ended.put)

@scheduler.every(days=3650)
def first():
    sentry_sdk.set_tag("customer", "42")
    sentry_sdk.set_user({"id": "42"})
    sentry_sdk.add_breadcrumb(message="charging")
    raise KeyError("first")

@dataclass(frozen=True)
class FrozenError(Exception):
    code: int

@scheduler.handler("remind")
def remind():
    sentry_sdk.add_breadcrumb(message="reminding")
    raise FrozenError(402)

@scheduler.every(days=3650)
def waiting(ctx):
    ended.put("started")
    ctx.sleep(60)

with scheduler:
    scheduler.run_now("first")
    ended.get(timeout=30)
    scheduler.put_job("remind-7", "remind", At(datetime.now(timezone.utc)))
    assert ended.get(timeout=30).error == "FrozenError: 402"
    scheduler.run_now("waiting")
    ended.get(timeout=30)
print(json.dumps(events, default=str))
"""


@pytest.mark.slow
@pytest.mark.parametrize("configuration", ["defaults", "log-events"])
def test_each_failure_is_reported_once_with_only_its_own_data(configuration):
    done = subprocess.run([sys.executable, "-c", PROGRAM, configuration], capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr
    first, second = json.loads(done.stdout)  # The hand-over of the third job is not an error.

    assert first["exception"]["values"][0]["type"] == "KeyError"
    assert first["tags"] == {"service": "shop", "leaselib.job": "first", "customer": "42"}
    assert (first["transaction"], first["contexts"]["leaselib"]["reason"]) == ("first", "manual")

    assert second["exception"]["values"][0]["type"] == "FrozenError"
    assert second["tags"] == {"service": "shop", "leaselib.job": "remind-7"}
    assert second["transaction"] == "remind"
    assert "user" not in second
    assert [crumb["message"] for crumb in second["breadcrumbs"]["values"]] == ["reminding"]
    assert second["contexts"]["trace"]["trace_id"] != first["contexts"]["trace"]["trace_id"]
