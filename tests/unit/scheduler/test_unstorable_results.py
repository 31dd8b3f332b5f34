"""A result that cannot be stored is reported once, and the run still succeeds."""

import math
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest

from leaselib import At, MemoryStore, Scheduler
from leaselib.testing import Simulation


class Unreadable(dict):
    def items(self):
        raise RuntimeError("secret")


def warnings_in(caplog):
    return [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]


@pytest.mark.parametrize(
    ("result", "explanation"),
    [
        (datetime(2030, 1, 1, tzinfo=timezone.utc), "type datetime"),
        ({"file": Path("secret.csv")}, f"type {type(Path()).__name__}"),
        ({(1, 2): "secret"}, "not tuple"),
        ([math.nan], "float"),
        ("secret" * 5_000, "limited to 16384 bytes of JSON, got at least 30002"),
        (Unreadable(key=1), "Reading the Unreadable raised RuntimeError"),
    ],
    ids=["datetime", "nested", "key", "nan", "size", "raises"],
)
def test_job_in_code_warns_once_with_the_type_or_size_but_not_the_value(caplog, result, explanation):
    scheduler = Scheduler(MemoryStore())
    scheduler.every(10, name="sync")(lambda: result)
    with Simulation(scheduler) as simulation:
        simulation.advance(minutes=1)
        assert {(run.status, run.result) for run in simulation.store.runs("sync")} == {("success", None)}
    (warning,) = warnings_in(caplog)
    assert warning.startswith("Job 'sync' returned a value that cannot be stored")
    assert explanation in warning
    assert "secret" not in warning


def test_each_function_warns_once_for_all_its_one_offs_in_code(caplog):
    scheduler = Scheduler(MemoryStore())
    with Simulation(scheduler) as simulation:
        soon = At(simulation.now + timedelta(seconds=5))
        for user in range(5):
            scheduler.add(lambda: {"a set"}, soon, name=f"mail:{user}")
            scheduler.add(lambda: b"bytes", soon, name=f"text:{user}")
        simulation.advance(minutes=1)
    assert sorted(warning.partition(":")[0] for warning in warnings_in(caplog)) == ["Job 'mail", "Job 'text"]


def test_each_handler_warns_once_for_all_its_jobs(caplog):
    scheduler = Scheduler(MemoryStore())
    results = {"export": object(), "mail": object(), "count": 0, "ping": None}
    for handler, result in results.items():
        scheduler.handler(handler)(lambda result=result: result)
    with Simulation(scheduler) as simulation:
        for handler in results:
            for user in range(3):
                scheduler.put_job(f"{handler}:{user}", handler, At(simulation.now))
        simulation.advance(seconds=10)
    subjects = sorted(warning.partition(" returned")[0] for warning in warnings_in(caplog))
    assert subjects == ["Handler 'export'", "Handler 'mail'"]
