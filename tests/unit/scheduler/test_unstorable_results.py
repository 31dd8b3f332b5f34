"""A result that cannot be stored is reported once. The run succeeds, but the next cannot read that result."""

import math
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from leaselib import At, ConfigurationError, MemoryStore, Scheduler
from leaselib.testing import FakeContext, Simulation
from tests.support.operators.transfer import export, load


class Unreadable(dict):
    def items(self):
        raise RuntimeError("secret")


def warnings_in(caplog):
    return [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]


@pytest.mark.parametrize(
    ("result", "explanation"),
    [
        (b"secret", "type bytes"),
        ({"file": Path("secret.csv")}, f"type {type(Path()).__name__}"),
        ({(1, 2): "secret"}, "not tuple"),
        ([math.nan], "float"),
        ("secret" * 15_000, "limited to 65536 bytes of JSON, got at least 90002"),
        (Unreadable(key=1), "Reading the Unreadable raised RuntimeError"),
    ],
    ids=["bytes", "nested", "key", "nan", "size", "raises"],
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


def return_set(ctx):
    return {ctx.slot}


def finish_and_return_cursor(ctx):
    ctx.finish(object())
    return 42


@pytest.mark.parametrize(("end", "cause"), [(return_set, "type set"), (finish_and_return_cursor, "ctx.finish()")])
def test_incremental_job_fails_instead_of_starting_over_until_it_handles_the_lost_result(end, cause):
    scheduler, positions, has_fallback = Scheduler(MemoryStore()), [], False

    @scheduler.every(60, name="sync")
    def sync(ctx):
        if has_fallback and ctx.previous.result_error:
            return 7
        positions.append(ctx.previous and ctx.previous.result)
        return None if has_fallback else end(ctx)

    with Simulation(scheduler, raise_errors=False) as simulation:
        simulation.advance(minutes=3)
        assert positions == [None]
        assert cause in simulation.store.runs("sync")[0].error
        has_fallback = True
        simulation.advance(minutes=2)
    assert positions == [None, 7]


def test_job_that_does_not_read_the_lost_result_keeps_succeeding():
    scheduler = Scheduler(MemoryStore())
    scheduler.every(60, name="sync")(lambda ctx: {ctx.previous and ctx.previous.slot, repr(ctx.previous)})
    with Simulation(scheduler) as simulation:
        simulation.advance(minutes=3)
        assert [run.status for run in simulation.store.runs("sync")] == ["success"] * 3


def test_lost_result_survives_an_export_without_a_new_field(store):
    scheduler = Scheduler(MemoryStore())
    scheduler.every(60, name="sync")(return_set)
    with Simulation(scheduler) as simulation:
        simulation.advance(minutes=1)
        (original,), text = simulation.store.runs("sync"), export(simulation.store)
    assert "result_error" not in text
    load(store, text)
    (imported,) = store.runs("sync")
    assert (imported.error, imported.result_error) == (None, original.result_error)
    assert "type set" in imported.result_error


def test_fake_context_raises_for_a_result_that_could_not_be_stored():
    ctx = FakeContext(previous=datetime(2001, 1, 1, tzinfo=UTC), previous_result={"a set"})
    with pytest.raises(ConfigurationError, match="could not be stored"):
        _ = ctx.previous.result
