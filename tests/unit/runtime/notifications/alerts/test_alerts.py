"""What `on_problem` reports, what it leaves out, and how often it calls its functions."""

import logging
import os
import subprocess
import threading
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest import mock

import pytest
from flask import Flask, current_app

from leaselib import At, ConfigurationError, Event, Every, Scheduler, StoreError
from leaselib._engine.runtime.notifications.alerts import limits
from leaselib._engine.runtime.notifications.alerts import policy as alerts
from leaselib._engine.runtime.notifications.alerts.ledger import MAX_JOBS
from leaselib._engine.runtime.notifications.alerts.texts import Incident
from leaselib._engine.runtime.notifications.listeners import Listeners
from leaselib._util.clock import to_ms
from leaselib._util.suggestions import SUGGESTION, invoked_as
from leaselib.cli import run_command
from leaselib.integrations.flask import Jobs
from leaselib.stores import MemoryStore
from leaselib.testing import Simulation
from leaselib.testing._clock import VirtualClock
from tests.support.waiting import until

START = datetime(2026, 3, 1, 2, 59, tzinfo=UTC)


class Inbox:
    def __init__(self):
        self.subjects, self.texts = [], []

    def __call__(self, subject, text):
        self.texts.append(text)
        self.subjects.append(subject)


@pytest.fixture
def inbox():
    return Inbox()


@pytest.fixture
def scheduler(inbox):
    scheduler = Scheduler("memory://")
    assert scheduler.on_problem(inbox) is inbox
    return scheduler


def simulate(scheduler, **options):
    return Simulation(scheduler, at=START, raise_errors=False, **options)


def fail(message="no answer"):
    raise ConnectionError(message)


def test_each_simulation_reports_a_failure_with_its_traceback_and_the_repair(scheduler, inbox):
    scheduler.add(fail, Every(minutes=1), name="sync")
    for _ in range(2):
        with simulate(scheduler) as simulation:
            simulation.advance(minutes=3)
    assert inbox.subjects == ["sync failed (ConnectionError)"] * 2
    assert inbox.texts[0].startswith("The run of job 'sync' for 2026-03-01 03:00:00 UTC failed.")
    assert "--missing`" in inbox.texts[0]
    assert "raise ConnectionError(message)" in inbox.texts[0]
    assert not any(event.token in inbox.texts[1] for event in simulation.events if event.token)


def test_failed_extra_run_does_not_suggest_a_repair(scheduler, inbox):
    scheduler.add(fail, Every(days=1), name="sync")
    with simulate(scheduler):
        scheduler.run_now("sync")
    (text,) = inbox.texts
    assert "extra run" in text
    assert "--missing" not in text


@pytest.mark.parametrize("covers_missed", [False, True])
def test_failure_alert_says_whether_the_next_success_makes_up_for_the_run(scheduler, inbox, covers_missed):
    scheduler.add(fail, Every(minutes=1), name="sync", covers_missed=covers_missed)
    with simulate(scheduler) as simulation:
        simulation.advance(seconds=70)
    assert ("The job's next success makes up for this run." in inbox.texts[0]) is covers_missed


def test_stored_job_that_its_handler_cannot_accept_is_reported_as_overdue(scheduler, inbox):
    scheduler.handler("remind")(lambda: None)
    with simulate(scheduler) as simulation:
        simulation.store.put_job("remind:1", "remind", At(simulation.now), kwargs={"unknown": 1})
        simulation.advance(minutes=3)
    assert "remind has not started" in inbox.subjects


def test_lost_slots_are_reported_although_their_job_is_removed_meanwhile(scheduler, inbox, monkeypatch, caplog):
    scheduler.add(lambda ctx: None, Every(hours=1), name="report")
    with Simulation(scheduler, at=START) as simulation:
        simulation.advance(seconds=5)
        scheduler.stop()
        simulation.advance(hours=2)
        execute = simulation.store.execute

        def remove_during_the_write(requests, timeout):
            if "missed" in str(requests) and "report" in scheduler.jobs:
                scheduler.remove("report")
            return execute(requests, timeout)

        monkeypatch.setattr(simulation.store, "execute", remove_during_the_write)
        simulation.start()
        simulation.advance(seconds=30)
    assert "report" not in scheduler.jobs
    assert "lost, because no instance started the job in time" in caplog.text
    assert inbox.subjects == ["report has lost slots"]


def test_ctrl_c_in_an_extra_run_is_not_reported(scheduler, inbox):
    @scheduler.every(days=1)
    def sync():
        raise KeyboardInterrupt

    with simulate(scheduler) as simulation:
        with pytest.raises(KeyboardInterrupt):
            scheduler.run_now("sync")
        simulation.advance(seconds=5)
    assert "failed" in [event.name for event in simulation.events]
    assert inbox.subjects == []


def test_downtime_is_reported_only_for_work_that_is_missing(scheduler, inbox):
    scheduler.add(lambda: None, Every(hours=1), name="report")
    scheduler.add(lambda: None, Every(hours=1), name="sync", covers_missed=True)
    with simulate(scheduler) as simulation:
        simulation.advance(minutes=30)
        scheduler.stop()
        simulation.advance(hours=3)
        simulation.start()
        simulation.advance(minutes=5)
    assert inbox.subjects == ["report has lost slots"]
    assert "3 slots, the first at 2026-03-01 04:00:00 UTC" in inbox.texts[0]


@pytest.mark.parametrize(
    ("covers_missed", "minutes_down", "subjects"),
    [(False, 1, []), (True, 11, []), (False, 11, ["sync did not finish"])],
)
def test_deploy_is_reported_only_if_work_is_missing(scheduler, inbox, covers_missed, minutes_down, subjects):
    deploys = [scheduler.stop]

    @scheduler.every(minutes=10, covers_missed=covers_missed)
    def sync(ctx):
        if deploys:
            deploys.pop()()
        ctx.check()

    with simulate(scheduler) as simulation:
        simulation.advance(minutes=1 + minutes_down)
        simulation.start()
        simulation.advance(minutes=1)
    assert any(event.handed_over for event in simulation.events)
    assert all("for 2026-03-01 03:00:00 UTC did not finish" in text for text in inbox.texts)
    assert inbox.subjects == subjects


@pytest.mark.slow
def test_many_failures_cause_few_alerts(scheduler, inbox):
    scheduler.handler("remind")(fail)
    for number in range(30):
        scheduler.add(fail, Every(hours=1), name=f"job-{number}")
    with simulate(scheduler) as simulation:
        for number in range(30):
            scheduler.put_job(f"remind:{number}", "remind", At(simulation.now))
        simulation.advance(seconds=30)
        assert inbox.subjects == ["remind failed (ConnectionError)"]
        simulation.advance(minutes=1)
    assert inbox.subjects[10:] == ["More jobs have problems (failed)"]


def test_function_that_raises_affects_no_other_and_its_arguments_are_not_logged(scheduler, inbox, caplog):
    scheduler.on_problem(partial(lambda key, subject, text: fail(), "hunter2"))
    last = scheduler.on_problem(Inbox())
    scheduler.add(fail, Every(minutes=1), name="sync")
    with simulate(scheduler) as simulation:
        simulation.advance(seconds=150)
    assert inbox.subjects == last.subjects == ["sync failed (ConnectionError)"]
    unsent = [message for message in caplog.messages if "was not sent" in message]
    assert len(unsent) == 2
    assert "hunter2" not in unsent[0]


def test_log_names_the_file_of_a_decorated_function_that_raises(scheduler, caplog):
    @scheduler.on_problem
    @mock.patch.dict(os.environ, MAIL_SERVER="localhost")
    def send(subject, text):
        fail()

    scheduler.add(fail, Every(minutes=1), name="sync")
    with simulate(scheduler) as simulation:
        simulation.advance(seconds=90)
    unsent = [message for message in caplog.messages if "was not sent" in message]
    assert f"send ({__file__}, line " in unsent[0]


@pytest.mark.parametrize(
    "message",
    [
        "postgresql://shop:p@ss/hunter2@db/shop",
        "redis://:hunter2@cache",
        "postgresql://shop:1234/hunter2@db/shop",
        "https://shop:1234hunter2@api.example.com:8443/v1",
        '{"a":"http://api:8000/v1","b":"amqp://shop:hunter2@broker"}',
        "Max retries exceeded with url: /rates?base=EUR&api_key=hunter2",
        "host=db password='my hunter2'",
        "first\r\nsecond\x1b[2J\udcff",
    ],
)
def test_alert_has_no_credentials_or_control_characters(scheduler, inbox, message):
    @scheduler.every(minutes=1)
    def sync():
        raise type("Odd\nError", (Exception,), {})(message)

    with simulate(scheduler) as simulation:
        simulation.advance(minutes=1)
    assert inbox.subjects == [r"sync failed (Odd\nError)"]
    assert "hunter2" not in inbox.texts[0]
    assert inbox.texts[0].replace("\n", "").isprintable()


@pytest.mark.parametrize(
    "command",
    [
        ["mysql", "--password=k&hunter2"],
        ["mysql", "--password=my hunter2"],
        ["mysql", "--password=it's\"hunter2"],
        ["sh", "-c", "PGPASSWORD='hunter2' psql -c \"VACUUM\""],
        "connect(password=b'hunter2')",
    ],
    ids=["ampersand", "space", "mixed quotes", "escaped quotes", "bytes"],
)
def test_alert_and_history_hide_the_password_of_a_failed_command(scheduler, inbox, capsys, command):
    error = subprocess.CalledProcessError(3, command)

    @scheduler.every(minutes=1)
    def dump():
        raise error

    with simulate(scheduler) as simulation:
        simulation.advance(minutes=1)
        assert run_command(["runs", "dump", "03:00:00Z"], "sqlite:///jobs.db", simulation.store) == 0
    (text,) = inbox.texts
    assert "hunter2" not in text
    assert "password=***\n" in text.lower()
    assert "`leaselib rerun " in text
    assert "hunter2" not in capsys.readouterr().out


@pytest.mark.parametrize(
    "message",
    [
        "http://billing:8000/v1/customers/ann@example.com",
        "https://billing:8443?to=ann@example.com",
        "http://[::1]:8000/ann@example.com",
        '{"url":"redis://cache:6379","error":"declined","customer":"ann@example.com"}',
    ],
)
def test_error_without_a_secret_is_left_whole(scheduler, inbox, message):
    scheduler.add(partial(fail, message), Every(minutes=1), name="sync")
    with simulate(scheduler) as simulation:
        simulation.advance(minutes=1)
    assert f"\nConnectionError: {message}\n" in inbox.texts[0]


def test_suggested_command_has_the_real_job_name(inbox):
    timeline = Timeline(inbox)
    timeline.emit("lost", "timeout", "feed?key=eur")
    timeline.wait(1)
    assert " 'feed?key=eur'`" in inbox.texts[0]


async def send_async(subject, text):
    """An alert function whose body would never run."""


@pytest.mark.parametrize("function", [lambda event: None, lambda a, b, c: None, "failed", send_async, Inbox.__call__])
def test_unsuitable_function_is_refused(scheduler, function):
    for owner in (scheduler, Jobs()):
        with pytest.raises(ConfigurationError, match=r"\(subject, text\)|is async|not bound"):
            owner.on_problem(function)


def test_flask_alert_has_an_application_context_and_suggests_the_flask_command(inbox, tmp_path):
    app, jobs = Flask("shop"), Jobs()
    app.config["LEASELIB_URL"] = f"sqlite:///{tmp_path}/jobs.db"
    jobs.on_problem(lambda subject, text: inbox(current_app.name, text))
    jobs.every(0.1)(fail)
    jobs.init_app(app)
    with app.extensions["leaselib"]:
        until(lambda: inbox.subjects, "the alert")
    assert inbox.subjects == ["shop"]
    assert " leaselib rerun --missing`" in inbox.texts[0]


class Timeline:
    """Passes events to `Alerts`, on a clock of its own."""

    def __init__(self, inbox):
        self.clock = VirtualClock(to_ms(START))
        listeners = Listeners()
        listeners.add_alert(inbox)
        self.alerts = alerts.Alerts(listeners, MemoryStore(clock=self.clock), self.clock.boot_ms, self.clock.now_ms)

    def emit(self, name, reason=None, job=None, attempt=None):
        self.alerts.receive(Incident(Event(name, job, START, attempt, None, "web-1", START, reason)))

    def wait(self, seconds):
        end_ms = self.clock.now_ms + seconds * 1000
        while (due_ms := self.alerts.due_ms()) is not None and due_ms <= end_ms:
            self.clock.now_ms = max(self.clock.now_ms, due_ms)
            self.alerts.step()
        self.clock.now_ms = end_ms


@pytest.mark.parametrize(
    ("name", "reason", "subjects"),
    [
        ("failed", "cancelled", []),
        ("skip", "overlap", []),
        ("skip", "paused", []),
        ("skip", "busy", ["sync has lost slots"]),
        ("lost", "timeout", ["sync hangs"]),
        ("lost", "cancelled", ["sync hangs"]),
        ("lost", "refused", ["sync lost its lease"]),
        ("interrupted", "max_attempts", ["sync did not finish"]),
        ("blocked", None, ["sync is blocked by a long run"]),
        ("overdue", None, ["sync has not started"]),
        ("store_error", "malformed", ["The job store has a malformed job"]),
        ("store_error", "reset", ["The job store has lost data"]),
    ],
)
def test_subject_of_each_event(inbox, name, reason, subjects):
    timeline = Timeline(inbox)
    timeline.emit(name, reason, "sync")
    timeline.wait(10)
    assert inbox.subjects == subjects


def test_alert_about_a_lost_lease_says_that_the_run_may_be_held(inbox):
    timeline = Timeline(inbox)
    timeline.emit("lost", "refused", "sync")
    timeline.wait(10)
    (body,) = inbox.texts
    assert "unless the store has lost data and holds the run for `leaselib review" in body


@pytest.mark.parametrize(
    ("reason", "attempt", "subjects"), [("reset", None, ["The job store has lost data"]), ("unreachable", 1, [])]
)
def test_store_error_whose_end_is_never_reported_causes_no_hourly_alert(inbox, reason, attempt, subjects):
    timeline = Timeline(inbox)
    timeline.emit("store_error", reason, "sync", attempt)
    timeline.wait(4000)
    assert inbox.subjects == subjects


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("skip", "busy"),
        ("lost", "timeout"),
        ("lost", "refused"),
        ("interrupted", None),
        ("blocked", None),
        ("overdue", None),
    ],
)
def test_no_alert_suggests_a_command_for_a_memory_store(inbox, name, reason):
    timeline = Timeline(inbox)
    with invoked_as(MemoryStore()._client.invocation):
        for number in range(limits.MAX_TOPICS + 1):
            timeline.emit(name, reason, f"No. {number}")
        timeline.wait(10)
    assert inbox.texts
    assert "`" not in "".join(inbox.texts)


def test_failure_on_a_memory_store_advises_the_python_api(scheduler, inbox):
    scheduler.every(0.1)(fail)
    with scheduler:
        until(lambda: inbox.subjects, "the alert")
    assert "Fix the cause first. To redo the missing work, call scheduler.rerun()" in inbox.texts[0]
    assert "`" not in inbox.texts[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("later_jobs", "next_try_min", "restarts"), [(1, 1, False), (1, 1, True), (1, 600, False), (MAX_JOBS, 1, False)]
)
def test_delayed_alert_describes_a_job_that_still_fails(scheduler, inbox, later_jobs, next_try_min, restarts):
    def put(name, minutes, **kwargs):
        scheduler.put_job(name, "remind", At(simulation.now + timedelta(minutes=minutes)), kwargs=kwargs)

    @scheduler.handler("remind")
    def remind(ctx, is_first_try=True):
        if ctx.job == "hopeless":
            raise ConnectionError("redis://:hunter2@cache")
        if is_first_try:
            put(ctx.job, next_try_min, is_first_try=False)
            fail()

    with simulate(scheduler) as simulation:
        put("first", 1)
        put("hopeless", 10)
        for number in range(later_jobs):
            put(f"later:{number}", 20)
        simulation.advance(minutes=30)
        if restarts:
            scheduler.stop()
            simulation.start()
        simulation.advance(minutes=35)
    assert inbox.subjects == ["remind failed (ConnectionError)"] * 2
    assert inbox.texts[1].startswith("The run of job 'hopeless' for 2026-03-01 03:09:00 UTC failed.")
    assert 'raise ConnectionError("redis://' in inbox.texts[1]
    assert "in fail" not in inbox.texts[1]
    assert "hunter2" not in inbox.texts[1]


def test_frozen_call_that_returns_after_its_takeover_is_reported_in_a_simulation(scheduler, inbox, caplog):
    @scheduler.every(hours=1)
    def pay(ctx):
        if ctx.attempt > 1:
            fail()
        simulation.freeze(120)

    with simulate(scheduler, instances=2) as simulation:
        simulation.advance(minutes=4)
    assert inbox.subjects[-1] == "pay has returned late"
    for text in (inbox.texts[-1], caplog.text):
        assert "`leaselib dismiss URL pay 2026-03-01T03:00:00.000Z`" in text


def test_late_return_advises_deleting_a_one_off_whose_takeover_has_asked_for_a_later_try(scheduler, inbox):
    attempts = []

    @scheduler.handler("remind")
    def remind(ctx):
        attempts.append(ctx.attempt)
        with ctx.retry_later(on=ConnectionError, tries=2, delay="10min"):
            if ctx.attempt > 1:
                fail()
            simulation.freeze(120)

    with simulate(scheduler, instances=2) as simulation:
        scheduler.put_job("note", "remind", At(simulation.now))
        simulation.advance(minutes=3)
        assert "`leaselib delete URL note`" in inbox.texts[-1]
        scheduler.delete_job("note")
        simulation.advance(minutes=15)
    assert attempts == [1, 2]


@pytest.mark.slow
def test_twelve_reminders_that_give_up_need_one_alert_and_one_command(scheduler, inbox):
    sent = []

    @scheduler.handler("remind")
    def remind(ctx):
        with ctx.retry_later(on=ConnectionError, tries=2, delay="1min"):
            if mail_is_down:
                fail()
            sent.append(ctx.job)

    mail_is_down = True
    with simulate(scheduler) as simulation:
        for number in range(12):
            scheduler.put_job(f"note:{number}", "remind", At(simulation.now + timedelta(seconds=number)))
        simulation.advance(seconds=59)
        assert inbox.texts == []
        simulation.advance(seconds=20)
        (command,) = SUGGESTION.findall(inbox.texts[0])
        mail_is_down = False
        words = command.strip("`").replace("URL", "").split()[1:]
        assert run_command(words, "sqlite:///jobs.db", simulation.store) == 0
        simulation.advance(minutes=65)
    assert (len(inbox.texts), len(sent), len(set(sent))) == (1, 12, 12)


def test_hang_shows_its_stack_without_variables_and_its_late_return_is_reported(scheduler, inbox, caplog):
    answered = threading.Event()

    def ask_bank(card):
        answered.wait(60)

    @scheduler.every(days=3650, max_runtime=0.05, lease=1)
    def pay():
        ask_bank(card=str(1234 * 5678))

    with scheduler:
        scheduler.run_now("pay")
        until(lambda: "pay hangs" in inbox.subjects, "the alert")
        (run,) = scheduler.store.runs("pay")
        scheduler.store.finish("pay", run.slot, run.token, "failed")
        answered.set()
        until(lambda: "has returned on instance" in caplog.text, "the warning")
    text = inbox.texts[inbox.subjects.index("pay hangs")]
    assert f'(most recent call last):\n  File "{__file__}"' in text
    assert "in ask_bank\n    answered.wait(60)" in text
    assert ", in wait\n" in text.partition("in ask_bank")[2]  # The stack continues into `threading`.
    assert str(1234 * 5678) not in text
    assert inbox.subjects[-1] == "pay has returned late"


@pytest.mark.slow
@pytest.mark.parametrize("job", [None, "sync"])
@pytest.mark.parametrize(("seconds", "count"), [(59, 0), (60, 1), (3659, 1), (3660, 2)])
def test_outage_is_reported_after_a_minute_and_then_hourly(inbox, job, seconds, count):
    timeline = Timeline(inbox)
    timeline.emit("store_error", "unreachable", job)
    timeline.emit("store_error", "unreachable", "continuing", attempt=1)
    timeline.wait(seconds)
    timeline.emit("store_ok", job=job)
    timeline.wait(4000)
    assert inbox.subjects == ["The job store is unavailable"] * count


@pytest.mark.parametrize(("transient", "subject"), [(True, "is unavailable"), (False, "has an error")])
def test_instance_reports_a_store_error_even_if_it_is_not_logged(inbox, monkeypatch, caplog, transient, subject):
    class BrokenStore(MemoryStore):
        def execute(self, calls, timeout):
            return [StoreError("The server said no.", transient=transient)] * len(calls)

    caplog.set_level(logging.CRITICAL, "leaselib")
    if transient:
        monkeypatch.setattr(alerts, "LASTING_OUTAGE_MS", 50)
    scheduler = Scheduler(BrokenStore())
    scheduler.on_problem(inbox)
    scheduler.every(hours=1)(fail)
    with scheduler:
        until(lambda: inbox.subjects, "the alert")
    assert inbox.subjects == [f"The job store {subject}"]
    assert "The server said no." in inbox.texts[0]


@pytest.mark.slow
@pytest.mark.parametrize(("stop_timeout", "send_s", "is_sent"), [(30, 3, True), (0, 30, False)])
def test_stop_waits_for_a_slow_alert_or_warns(scheduler, inbox, caplog, stop_timeout, send_s, is_sent):
    has_ended, sent = threading.Event(), []
    scheduler.on_problem(lambda subject, text: sent.append(has_ended.wait(send_s)))
    scheduler.every(0.1)(fail)
    scheduler.start()
    until(lambda: inbox.subjects, "the first function's alert")
    scheduler.stop(stop_timeout)
    outcome = (bool(sent), "alerts may be lost" in caplog.text)
    has_ended.set()
    assert outcome == (is_sent, not is_sent)
