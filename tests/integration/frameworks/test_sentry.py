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


SECRETS_PROGRAM = """
import contextlib, json, queue, secrets, sqlite3, sys

import sentry_sdk
from sentry_sdk.transport import Transport

from leaselib import Every, Scheduler

events = queue.Queue()

class Recorder(Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            events.put(event)

class BrokenDriver(sqlite3.Connection):
    def cursor(self):
        return super().cursor(BrokenCursor)

class BrokenCursor(sqlite3.Cursor):
    def execute(self, statement, parameters=()):
        if token in str(parameters):
            raise sqlite3.OperationalError("disk I/O error")
        return super().execute(statement, parameters)

def send_reset(user, token):
    raise ConnectionRefusedError

def view(call, user, token):
    try:
        call()
    except Exception:
        sentry_sdk.capture_exception()

def report():
    errors = events.get(timeout=30)["exception"]["values"]
    frames = [frame for error in errors for frame in error["stacktrace"]["frames"]]
    for frame in frames:
        frame.get("vars", {}).pop("token", None)  # A filter can find the secret under its own name.
    leaks = [frame["function"] for frame in frames if token in str(frame)]
    users = [str(frame["vars"]["user"]) for frame in frames if "user" in frame.get("vars", {})]
    print(json.dumps({"leaks": leaks, "users": users}))

sentry_sdk.init(transport=Recorder(), auto_enabling_integrations=False)
has_integration = sys.argv[1] == "integration"
if has_integration:
    from leaselib.integrations.sentry import scope
else:
    @contextlib.contextmanager
    def scope():
        try:
            yield
        except Exception:
            sentry_sdk.capture_exception()
token = secrets.token_hex()
kwargs = {"user": 42, "token": token}
scheduler = Scheduler(f"sqlite:///{sys.argv[2]}", around=scope, catch_up=0, jitter=0)
scheduler.handler(send_reset)
scheduler.add(send_reset, Every(days=3650), name="in_code", args=[42, token])
with scheduler:
    scheduler.run_now("in_code")
    report()
    scheduler.enqueue(send_reset, kwargs=kwargs)
    report()
if has_integration:
    broken = sqlite3.connect(sys.argv[2], factory=BrokenDriver)
    for call in (
        lambda: scheduler.enqueue(send_reset, kwargs=kwargs, delay="soon"),
        lambda: scheduler.put_jobs([{"name": "", "handler": "send_reset", "schedule": Every(60), "kwargs": kwargs}]),
        lambda: scheduler.put_job("reset", "send_reset", Every(60), kwargs=kwargs, connection=broken),
    ):
        view(call, 42, token)
        report()
"""


@pytest.mark.slow
@pytest.mark.parametrize(("configuration", "event_count"), [("integration", 5), ("own-around", 2)])
def test_arguments_appear_only_in_the_frames_of_the_application(configuration, event_count, tmp_path):
    command = [sys.executable, "-c", SECRETS_PROGRAM, configuration, str(tmp_path / "jobs.db")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr
    assert [json.loads(line) for line in done.stdout.splitlines()] == [{"leaks": [], "users": ["42"]}] * event_count
