"""What Django documents for a task backend. `test_django_units.py` runs this in its own process."""

import asyncio
import json
import logging
import pickle
import sys
import threading
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import MappingProxyType, SimpleNamespace
from unittest import mock

import django
import pytest
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.tasks import default_task_backend, signals, task, task_backends
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist, TaskResultMismatch
from django.test import override_settings
from django.utils import timezone
from django.utils.datastructures import MultiValueDict
from django.utils.json import normalize_json

from leaselib import At, ConfigurationError, StoreError
from leaselib._engine.core import build_job
from leaselib._engine.runtime.notifications.listeners import Listeners
from leaselib._jobs.config.options import OPTION_NAMES
from leaselib.testing import Simulation
from tests.support.waiting import until

BACKEND = "leaselib.integrations.django.backend.TaskBackend"
settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}},
    INSTALLED_APPS=["leaselib.integrations.django"],
    LEASELIB={"URL": "sqlite:///jobs.db", "JITTER": 0},
    TASKS={
        "default": {"BACKEND": BACKEND, "QUEUES": ["default", "mail"], "OPTIONS": {"retry_on": OSError, "tries": 3}},
        "patient": {"BACKEND": BACKEND, "OPTIONS": {"RETRY_ON": Exception, "TRIES": 4}},
    },
)
django.setup()

from leaselib.integrations.django import scheduler  # noqa: E402
from leaselib.integrations.django._tasks import handlers  # noqa: E402
from leaselib.integrations.django.backend import TaskBackend  # noqa: E402

calls = []


class Order:
    class DoesNotExist(Exception):
        pass


ERRORS = {
    "plain": KeyError("no file"),
    "temporary": ConnectionError("refused"),
    "nested": Order.DoesNotExist(),
    "misleading": ValueError("first line\nos.system: second line" + "x" * 100_000),
    "group": ExceptionGroup("several", [KeyError()]),
    "exit": SystemExit(3),
    "clean exit": SystemExit(0),
    "bare exit": SystemExit(),
    "not imported": type("Error", (Exception,), {"__module__": "this"})(),
    "named like another class": type("Thread", (Exception,), {"__module__": "threading"})(),
}
HUGE = {
    "range": range(10**12),
    "repeated": [{"key": ["x" * 1000] * 1000}] * 50_000,
    "keys": [{"x" * 10**6: 0}] * 50_000,
}
UNSTORABLE = {"object": object(), "datetime": datetime.now(UTC), "large": "x" * 1_000_000, "nan": float("nan"), **HUGE}


@task
def echo(*args, **kwargs):
    calls.append(args)
    return args, kwargs


@task
def fail(kind):
    calls.append(kind)
    raise ERRORS[kind].with_traceback(None)


@task
def return_unstorable(kind):
    calls.append(kind)
    return UNSTORABLE[kind]


@task(takes_context=True)
async def describe(context):
    await asyncio.sleep(0)
    return context.task_result.id, context.task_result.status, context.attempt


@task(takes_context=True)
def succeed_at_third_attempt(context):
    if context.attempt < 3:
        raise ConnectionError(f"attempt {context.attempt}")
    return len(context.task_result.errors)


@task(takes_context=True)
def crash(context, times):
    if context.attempt <= times:
        calls[0]()
    return context.attempt


@pytest.fixture
def sent():
    """Each signal's name and status, the status in the store at that time, and the exception that is being handled."""
    sent = []
    names = {getattr(signals, f"task_{name}"): name for name in ("enqueued", "started", "finished")}

    def receive(sender, signal, task_result, **_):
        assert sender is TaskBackend
        stored = task_result.task.get_result(task_result.id)
        sent.append((names[signal], task_result.status, stored.status, type(sys.exception()).__name__))

    for signal in names:
        signal.connect(receive)
    yield sent
    for signal in names:
        signal.disconnect(receive)


@pytest.fixture
def simulation():
    calls.clear()
    with Simulation(scheduler, raise_errors=False) as simulation:
        yield simulation


def after(simulation, result, **time):
    simulation.advance(**time or {"hours": 1})
    result.refresh()
    return result


def test_features_are_declared():
    backend = default_task_backend
    assert (backend.supports_defer, backend.supports_async_task, backend.supports_get_result) == (True, True, True)
    with pytest.raises(InvalidTask, match="priority"):
        echo.using(priority=1)


def test_result_before_and_after_the_run(simulation):
    result = echo.using(queue_name="mail").enqueue((1, b"two"), ctx={3: None}, task=4, args=5)
    stored = echo.get_result(result.id)
    assert stored == result
    assert (stored.status, stored.started_at, stored.attempts, stored.task.queue_name) == ("READY", None, 0, "mail")
    after(simulation, result)
    assert result.return_value == [[[1, "two"]], {"ctx": {"3": None}, "task": 4, "args": 5}]
    assert (result.errors, result.worker_ids) == ([], ["instance-1"])
    assert result.started_at == result.last_attempted_at <= result.finished_at


def test_task_that_enqueues_itself_is_recognized_despite_its_times(simulation):
    def enqueue(*args):
        simulation.advance(seconds=1)
        with mock.patch.object(scheduler, "_start_after_request") as start:
            echo.enqueue(*args)
        return start.call_args.args[0].definition

    running = build_job(scheduler._internals.application.handlers, "job", enqueue(1).encode(), "version")
    assert (running.makes_same_call(enqueue(1)), running.makes_same_call(enqueue(2))) == (True, False)


def test_large_argument_and_return_value(simulation):
    text = "x" * 60_000
    assert after(simulation, echo.enqueue(text)).return_value == [[text], {}]


@pytest.mark.parametrize(
    "value",
    [(1, [b"a", range(2)]), {b"key": 1, 2: None}, MappingProxyType({"a": (1.5,)}), MultiValueDict({"a": [1, 2]})],
)
def test_arguments_are_converted_as_by_django(simulation, value):
    expected = [json.loads(json.dumps(normalize_json(value)))]
    assert after(simulation, echo.enqueue(value)).return_value == [expected, {}]


def test_result_without_errors_takes_one_round_trip(simulation):
    result = after(simulation, echo.enqueue())
    with mock.patch.object(scheduler.store, "send_batch", wraps=scheduler.store.send_batch) as send_batch:
        assert echo.get_result(result.id).attempts == 1
    assert send_batch.call_count == 1


def test_async_task_gets_its_context(simulation):
    result = asyncio.run(describe.aenqueue())
    simulation.advance(seconds=1)
    assert asyncio.run(describe.aget_result(result.id)).return_value == [result.id, "RUNNING", 1]


@pytest.mark.parametrize("use_tz", [True, False])
def test_run_after_and_the_times_are_the_projects(use_tz):
    with override_settings(USE_TZ=use_tz), Simulation(scheduler, fake_time=True) as simulation:
        now = timezone.now()
        later = now + timedelta(hours=1)
        result = echo.using(run_after=later).enqueue()
        assert after(simulation, result, minutes=59).status == "READY"
        assert after(simulation, result, minutes=2).status == "SUCCESSFUL"
        assert (result.enqueued_at, result.started_at, result.finished_at) == (now, later, later)
        assert echo.get_result(result.id).task.run_after == later


@pytest.mark.parametrize("length", [1, 160, 180])
def test_id_is_short_whatever_the_path(simulation, length):
    def function():
        return 7

    function.__qualname__ = "f" * length
    result = task(function).enqueue()
    assert len(result.id) < 64
    assert after(simulation, result).return_value == 7


def test_only_the_id_of_a_task_finds_a_result(simulation):
    result = echo.enqueue()
    job = next(scheduler.find_jobs()).name
    assert job == f"{echo.module_path}:{result.id[-32:]}"
    for other in ("", "-", "\0", "\ud800", None, 7, job, result.id[:-1], result.id + "\n", result.id * 1000):
        with pytest.raises(TaskResultDoesNotExist):
            echo.get_result(other)
    with pytest.raises(TaskResultMismatch):
        fail.get_result(result.id)
    with pytest.raises(TaskResultDoesNotExist):
        task_backends["patient"].get_result(result.id)
    after(simulation, result)
    scheduler.delete_job(job)
    with pytest.raises(TaskResultDoesNotExist):
        result.refresh()


@pytest.mark.parametrize(("value", "error"), [(datetime.now(UTC), TypeError), ("x" * 1_000_000, ConfigurationError)])
def test_argument_that_cannot_be_stored_is_refused(simulation, sent, value, error):
    with pytest.raises(error):
        echo.enqueue(value)
    assert list(scheduler.find_jobs()) == sent == []


@pytest.mark.parametrize("kind", HUGE)
def test_huge_argument_is_refused_before_it_is_converted(simulation, kind):
    with pytest.raises(ConfigurationError, match="limited to 65536 bytes"):
        echo.enqueue(HUGE[kind])
    with pytest.raises(ConfigurationError, match="limited to 65536 bytes"):
        echo.enqueue(value=HUGE[kind])


def test_missing_result_raises_the_class_of_the_backport_too(simulation):
    backport = SimpleNamespace(TaskResultDoesNotExist=type("TaskResultDoesNotExist", (Exception,), {}))
    with mock.patch.dict(sys.modules, {"django_tasks.exceptions": backport}):
        for expected in (TaskResultDoesNotExist, backport.TaskResultDoesNotExist):
            with pytest.raises(expected, match="unknown"):
                echo.get_result("unknown")


@pytest.mark.parametrize(
    ("queues", "reported"), [(["bulk", "default"], "default"), (["post", "bulk"], "bulk"), ([], "mail")]
)
def test_tasks_outlive_their_queue(simulation, queues, reported):
    finished = after(simulation, echo.using(queue_name="mail").enqueue())
    waiting = echo.using(queue_name="mail").enqueue()
    with override_settings(TASKS={"default": {"BACKEND": BACKEND, "QUEUES": queues}}):
        for result in (finished, waiting):
            assert after(simulation, result).status == "SUCCESSFUL"
            assert echo.get_result(result.id).task.queue_name == reported


def in_blank_queue():
    return "done"


def test_task_with_an_empty_queue_name_runs_in_the_default_queue(simulation):
    with override_settings(TASKS={"default": {"BACKEND": BACKEND, "QUEUES": []}}):
        blank = task(in_blank_queue, queue_name="")
        assert after(simulation, blank.enqueue()).return_value == "done"


def test_delayed_task_outlives_the_switch_to_time_zones(simulation):
    with override_settings(USE_TZ=False):
        result = echo.using(run_after=timezone.make_naive(simulation.now + timedelta(minutes=5))).enqueue()
    assert after(simulation, result).status == "SUCCESSFUL"


@pytest.mark.parametrize("kind", ["plain", "nested", "misleading", "group", "exit", "clean exit", "bare exit"])
def test_error_has_its_class_and_traceback(simulation, kind):
    result = pickle.loads(pickle.dumps(after(simulation, fail.enqueue(kind))))
    (error,) = result.errors
    assert result.status == "FAILED"
    assert error.exception_class is type(ERRORS[kind])
    assert "in fail" in error.traceback


def test_class_of_an_error_is_not_imported(simulation):
    (error,) = after(simulation, fail.enqueue("not imported")).errors
    assert error.exception_class_path == "this.Error"
    with pytest.raises(ValueError, match="Import its module first"):
        _ = error.exception_class
    assert "this" not in sys.modules


def test_class_of_an_error_is_always_an_exception(simulation):
    (error,) = after(simulation, fail.enqueue("named like another class")).errors
    with pytest.raises(ValueError, match=r"not imported an exception 'threading\.Thread'"):
        _ = error.exception_class


@pytest.mark.parametrize("kind", UNSTORABLE)
def test_return_value_that_cannot_be_stored_fails_the_result_but_repeats_nothing(simulation, sent, kind):
    result = after(simulation, return_unstorable.using(backend="patient").enqueue(kind))
    (error,) = result.errors
    assert error.exception_class is (TypeError if kind in ("object", "datetime") else ConfigurationError)
    assert "has done its work" in error.traceback
    assert sent[-1] == ("finished", "FAILED", "FAILED", error.exception_class.__name__)
    assert calls == [kind]
    assert not scheduler.view(next(scheduler.find_jobs()).name).needs_rerun


def test_tries_are_attempts_of_one_result(simulation, sent):
    result = after(simulation, succeed_at_third_attempt.enqueue(), seconds=1)
    assert (result.status, result.attempts, len(result.errors), result.finished_at) == ("READY", 1, 1, None)
    assert after(simulation, result).return_value == 2
    assert [error.traceback[-9:] for error in result.errors] == ["attempt 1", "attempt 2"]
    assert result.last_attempted_at - result.started_at == timedelta(minutes=3)
    assert [name for name, *_ in sent] == ["enqueued", "started", "started", "started", "finished"]


def test_later_try_waits_through_an_outage(simulation):
    result = after(simulation, succeed_at_third_attempt.enqueue(), seconds=1)
    send, outage = simulation.store.send_request, [StoreError("down", transient=True)] * 2

    def send_after_outage(request, *arguments):
        if type(request).__name__ == "ListRuns" and outage:
            raise outage.pop()
        return send(request, *arguments)

    with mock.patch.object(simulation.store, "send_request", send_after_outage):
        assert after(simulation, result).return_value == 2
    assert not outage


def test_rerun_of_a_failed_task_continues_its_result(simulation):
    result = after(simulation, fail.enqueue("plain"))
    job = next(scheduler.find_jobs()).name
    scheduler.rerun(job, scheduler.view(job).last.slot)
    assert (after(simulation, result).status, result.attempts, len(result.errors)) == ("FAILED", 2, 2)


@pytest.mark.parametrize(("crashes", "status"), [(1, "SUCCESSFUL"), (99, "FAILED")])
def test_takeovers_are_attempts(simulation, sent, crashes, status):
    calls.append(simulation.kill)
    result = crash.enqueue(crashes)
    for _ in range(5):
        after(simulation, result, minutes=2)
        simulation.start()
    assert (result.status, len(result.errors)) == (status, status == "FAILED")
    assert result.attempts == len(set(result.worker_ids)) > 1
    assert [entry[:3] for entry in sent if entry[0] == "finished"] == [("finished", status, status)]


def test_task_that_is_too_late_to_start_has_failed():
    entry = {"BACKEND": BACKEND, "OPTIONS": {"max_late": 10}}
    with override_settings(TASKS={"default": entry}), Simulation(scheduler, instances=0) as simulation:
        result = after(simulation, echo.enqueue())
        simulation.start()
        assert (after(simulation, result).status, result.attempts, len(result.errors)) == ("FAILED", 0, 1)


def test_options_apply_by_backend_and_by_task(simulation):
    assert after(simulation, fail.enqueue("temporary")).attempts == 3
    assert after(simulation, fail.using(backend="patient").enqueue("plain")).attempts == 4
    options = {"retry_on": OSError, "tries": 2, fail.module_path: {"tries": 5}}
    with override_settings(TASKS={"default": {"BACKEND": BACKEND, "OPTIONS": options}}):
        assert after(simulation, fail.enqueue("temporary")).attempts == 5
        assert after(simulation, succeed_at_third_attempt.enqueue()).attempts == 2


def test_discarded_task_fails_without_an_error_in_the_log(simulation, caplog):
    options = {"retry_on": OSError, "DISCARD_ON": ConnectionError}
    with override_settings(TASKS={"default": {"BACKEND": BACKEND, "OPTIONS": options}}):
        result = after(simulation, fail.enqueue("temporary"))
        assert (result.status, result.attempts, result.errors[0].exception_class) == ("FAILED", 1, ConnectionError)
        assert "ERROR" not in [record.levelname for record in caplog.records]
        after(simulation, fail.enqueue("plain"))
        assert ("django.tasks", "ERROR") in [(record.name, record.levelname) for record in caplog.records]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"max_runtme": 5}, "max_runtime"),
        ({"replace": True}, "replace"),
        ([], "a list"),
        ({"a.b": 5}, "'a.b'"),
        ({1: 2}, "str keys"),
    ],
)
def test_invalid_options_name_the_setting(options, message):
    with (
        override_settings(TASKS={"default": {"BACKEND": BACKEND, "OPTIONS": options}}),
        pytest.raises(ImproperlyConfigured, match=rf"TASKS\['default'\]\['OPTIONS'\].*{message}"),
    ):
        echo.enqueue()


@pytest.mark.parametrize("empty", [None, "", " ", "None"])
def test_every_option_may_be_empty(simulation, empty):
    options = dict.fromkeys((*OPTION_NAMES, "RATE", "concurrency", "retention", "retry_on", "tries"), empty)
    for given in (options, {echo.module_path: options}, {echo.module_path: None}, None):
        with override_settings(TASKS={"default": {"BACKEND": BACKEND, "OPTIONS": given}}):
            assert after(simulation, echo.enqueue()).status == "SUCCESSFUL"


@pytest.mark.parametrize(("own", "attempts"), [("", 5), (None, 1)])
def test_none_overrides_a_shared_option_but_an_empty_string_does_not(simulation, own, attempts):
    options = {"retry_on": OSError, fail.module_path: {"RETRY_ON": own}}
    with override_settings(TASKS={"default": {"BACKEND": BACKEND, "OPTIONS": options}}):
        assert after(simulation, fail.enqueue("temporary")).attempts == attempts


@pytest.mark.parametrize(
    ("key", "value"), [("RATE", "1/s"), ("concurrency", 1), ("max_runtime", 5), ("options", {}), ("shop.tasks.a", {})]
)
def test_option_outside_the_options_is_refused(key, value):
    with pytest.raises(ImproperlyConfigured, match=f"'{key}' outside its 'OPTIONS'"):
        TaskBackend("default", {"BACKEND": BACKEND, key: value})


def test_keys_of_other_backends_are_ignored():
    assert TaskBackend("default", {"ENQUEUE_ON_COMMIT": True, "QUEUES": {"mail": 1}}).queues == {"mail"}


anonymous = [lambda: None]


def test_lambda_is_refused():
    with pytest.raises(InvalidTask, match="lambda"):
        task(anonymous[0])


def test_task_follows_the_transaction(simulation):
    with transaction.atomic():
        kept = echo.enqueue("kept")
        with transaction.atomic():
            dropped = echo.enqueue("dropped")
            transaction.set_rollback(True)
        assert after(simulation, kept).status == "READY"
    assert after(simulation, kept).status == "SUCCESSFUL"
    assert calls == [("kept",)]
    with pytest.raises(TaskResultDoesNotExist):
        dropped.refresh()


def test_receiver_that_raises_does_not_fail_the_task(simulation):
    def receive(**_):
        raise RuntimeError

    signals.task_started.connect(receive)
    signals.task_finished.connect(receive)
    try:
        assert after(simulation, echo.enqueue()).status == "SUCCESSFUL"
    finally:
        signals.task_started.disconnect(receive)
        signals.task_finished.disconnect(receive)


@pytest.mark.parametrize(
    ("function", "status", "error"), [(echo, "SUCCESSFUL", "NoneType"), (fail, "FAILED", "KeyError")]
)
def test_signals_agree_with_the_store(sent, caplog, function, status, error):
    function.enqueue("plain")
    with scheduler:
        until(lambda: len(sent) == 3, "three signals")
    assert sent == [
        ("enqueued", "READY", "READY", "NoneType"),
        ("started", "RUNNING", "RUNNING", "NoneType"),
        ("finished", status, status, error),
    ]
    logged = [record for record in caplog.records if (record.name, record.levelno) == ("django.tasks", logging.ERROR)]
    assert [record.exc_info[0] for record in logged] == ([KeyError] if function is fail else [])


def test_slow_listener_sends_one_signal_for_all_tries(sent):
    has_ended, call = threading.Event(), Listeners.call

    def call_late(*arguments):
        has_ended.wait(30)
        call(*arguments)

    entry = {"BACKEND": BACKEND, "OPTIONS": {"retry_on": OSError, "tries": 2, "retry_delay": 0.01}}
    with override_settings(TASKS={"default": entry}), mock.patch.object(Listeners, "call", call_late):
        result = fail.enqueue("temporary")
        with scheduler:
            until(lambda: fail.get_result(result.id).is_finished, "the last try")
            has_ended.set()
            until(lambda: sent[-1][0] == "finished", "the signal")
    assert [name for name, *_ in sent] == ["enqueued", "started", "started", "finished"]


@pytest.mark.parametrize(
    ("name", "is_purged", "count"), [("failed", False, 1), ("failed", True, 0), ("interrupted", False, 0)]
)
def test_late_event_sends_a_signal_only_for_a_stored_run_that_it_has_ended(simulation, sent, name, is_purged, count):
    after(simulation, fail.enqueue("plain"))
    (job,) = scheduler.find_jobs()
    event = mock.Mock(job=job.name, handler=job.handler, slot=scheduler.view(job.name).last.slot)
    event.name = name
    if is_purged:
        scheduler.store.purge(job.name)
    sent.clear()
    handlers._on_end_of_attempt(event)
    assert len(sent) == count


def test_success_is_signalled_even_if_its_attempt_was_dropped_from_memory(simulation, sent):
    with mock.patch.object(handlers, "QUEUE_SIZE", 0), mock.patch.dict(handlers._attempts, clear=True):
        after(simulation, echo.enqueue())
    assert sent[-1] == ("finished", "SUCCESSFUL", "SUCCESSFUL", "NoneType")


def test_jobs_that_are_no_tasks_or_are_gone_send_no_signal(simulation, sent):
    for handler in ("plain", echo.module_path):
        event = mock.Mock(job="gone", handler=handler)
        event.name = "success"
        handlers._on_end_of_attempt(event)
    assert sent == []


@pytest.mark.parametrize("function", [echo, return_unstorable])
def test_task_fails_if_its_commit_does(simulation, sent, function):
    @contextmanager
    def failing_commit():
        yield
        raise LookupError("no commit")

    with override_settings(TASKS={"default": {"BACKEND": BACKEND, "OPTIONS": {"around": failing_commit}}}):
        (error,) = after(simulation, function.enqueue("object")).errors
    assert error.exception_class is LookupError
    assert "no commit" in error.traceback
    assert sent[-1][:3] == ("finished", "FAILED", "FAILED")


def test_discard_lowers_only_the_level_of_errors(simulation, caplog):
    def receive(**_):
        logging.getLogger("django.tasks").warning("From a receiver")

    signals.task_finished.connect(receive)
    try:
        with override_settings(TASKS={"default": {"BACKEND": BACKEND, "OPTIONS": {"discard_on": KeyError}}}):
            after(simulation, fail.enqueue("plain"))
    finally:
        signals.task_finished.disconnect(receive)
    assert ("django.tasks", logging.WARNING, "From a receiver") in caplog.record_tuples


def test_task_that_is_defined_again_replaces_its_handler(simulation):
    for value in ("old", "new"):

        def function(value=value):
            return value

        function.__qualname__ = "reloaded"
        assert after(simulation, task(function).enqueue()).return_value == value


def test_job_that_was_given_another_handler_has_no_result(simulation):
    result = echo.enqueue()
    scheduler.put_job(next(scheduler.find_jobs()).name, "other", At("2100-01-01T00:00Z"))
    with pytest.raises(TaskResultDoesNotExist):
        result.refresh()


def test_unreadable_job_is_an_error_and_no_missing_result(simulation):
    result = echo.enqueue()
    unreadable = replace(scheduler.view(next(scheduler.find_jobs()).name), error="Its record is malformed.")
    with (
        mock.patch.object(handlers, "read_outcome", return_value=unreadable),
        pytest.raises(StoreError, match="malformed"),
    ):
        result.refresh()
