"""Results and checkpoints have the types of arguments, and may be as large."""

import json
from dataclasses import replace
from decimal import Decimal
from functools import partial
from urllib.parse import urlencode

import pytest

from leaselib import At, ConfigurationError, MemoryStore, Scheduler, StoredJob
from leaselib._leases.formats import checkpoints
from leaselib._leases.formats.checkpoints import (
    decode_payload,
    decode_value,
    encode_checkpoint,
    encode_payload,
    encode_result,
)
from leaselib._monitoring.large_values import OMITTED
from leaselib._monitoring.overview import read_views
from leaselib.cli import main
from leaselib.testing import FakeContext, Simulation
from tests.support.operators.dashboard import fetch
from tests.support.operators.dashboards import dashboard
from tests.support.records.typed_arguments import AS_JSON, TYPED
from tests.support.waiting import until

LOOKALIKE = ["leaselib:typed", "decimal", "1.5"]
LARGE = '"é' * 16_000
VALUES = {"typed": TYPED, "scalar": Decimal("1.10"), "lookalike": LOOKALIKE, "large": LARGE}


@pytest.mark.parametrize("value", VALUES.values(), ids=VALUES)
def test_round_trip(value):
    payload = decode_payload(encode_payload(progress=None, result=encode_result(value)))
    context = FakeContext(resume=value)
    context.checkpoint(value)
    assert payload.result_error is None
    assert repr([payload.result, context.resume, *context.checkpoints]) == repr([value] * 3)


def test_keys_of_a_typed_result_become_strings_as_in_a_plain_one():
    result = {1: Decimal(1), "1": "text", None: Decimal(2), False: [Decimal(3)]}
    assert decode_value(encode_result(result)) == {"1": "text", "null": Decimal(2), "false": [Decimal(3)]}


@pytest.mark.parametrize(("name", "key"), [("typed", "value"), ("lookalike", "value"), ("large", "result")])
def test_only_a_typed_result_has_the_key_that_readers_unpack(name, key):
    stored = json.loads(encode_payload(progress=None, result=encode_result(VALUES[name])))
    assert stored.keys() == {"leaselib:payload", key}


def test_values_of_earlier_releases_stay_plain():
    assert decode_payload(json.dumps({"leaselib:payload": 1, "result": LOOKALIKE})).result == LOOKALIKE
    assert encode_checkpoint(AS_JSON) == json.dumps(AS_JSON, separators=(",", ":"))


def test_unknown_type_is_reported_and_hides_no_run():
    stored = ["leaselib:typed", "fraction", "1/3"]
    assert "later release" in decode_payload(json.dumps({"leaselib:payload": 1, "value": stored})).result_error
    assert checkpoints.checkpoint_to_show(json.dumps(stored)) == stored


def test_long_decimals_are_counted_before_the_rest_is_read():
    with pytest.raises(ConfigurationError, match="limited to 65536 bytes"):
        encode_checkpoint([*[Decimal("1" * 10_000)] * 7, object()])


@pytest.mark.slow
def test_each_store_keeps_large_typed_values(store):
    scheduler, value = Scheduler(store, jitter=0, poll_interval=0.05), [TYPED, LARGE]
    scheduler.handler("echo")(lambda value: value)
    with scheduler:
        name = scheduler.enqueue("echo", kwargs={"value": value})
        until(lambda: scheduler.view(name).state == "success", "the run")
        assert repr(scheduler.view(name).result) == repr(value)


def test_takeover_and_next_run_get_the_types():
    scheduler, seen = Scheduler(MemoryStore()), []
    with Simulation(scheduler) as simulation:

        @scheduler.every(hours=1)
        def sync(ctx):
            if ctx.previous is None and ctx.attempt == 1:
                ctx.checkpoint(TYPED, flush=True)
                simulation.kill()
            seen.append(ctx.previous.result if ctx.previous else ctx.resume)
            return TYPED

        scheduler.run_now("sync")
        simulation.start()
        simulation.advance(hours=2)
    assert repr(seen[:2]) == repr([TYPED] * 2)


@pytest.mark.slow
def test_screens_export_and_import(tmp_path, capsys):
    old, new, file = f"sqlite:///{tmp_path}/old.db", f"sqlite:///{tmp_path}/new.db", str(tmp_path / "jobs.jsonl")
    scheduler = Scheduler(old, jitter=0, poll_interval=0.05)
    scheduler.handler("echo")(lambda ctx: VALUES[ctx.job])
    slot = scheduler.store.now().replace(microsecond=0)
    scheduler.put_jobs((name, "echo", At(slot)) for name in VALUES)
    with scheduler:
        until(lambda: all(scheduler.view(name).state == "success" for name in VALUES), "the runs")
    scheduler.store.claim("handed over", slot, "token", "runner")
    scheduler.store.release("handed over", slot, "token", encode_checkpoint(TYPED))

    assert main(["export", old, "--output", file]) == main(["import", new, file]) == main(["import", new, file]) == 0
    store = Scheduler(new).store
    assert repr({name: store.runs(name)[0].result for name in VALUES}) == repr(VALUES)
    assert repr(store.runs("handed over")[0].checkpoint) == repr(TYPED)
    for job, field in (("typed", "result"), ("handed over", "checkpoint")):
        capsys.readouterr()
        main(["runs", new, job, "--json"])
        assert json.loads(capsys.readouterr().out)["runs"][0][field] == AS_JSON
        main(["runs", new, job, "--attempts"])
        assert f"{field}: {json.dumps(AS_JSON)}" in capsys.readouterr().out
        assert AS_JSON["user"] in fetch(dashboard(store), "/job?" + urlencode({"name": job})).text


def test_summary_leaves_out_only_large_values():
    scheduler, names = Scheduler(MemoryStore()), ["large", "typed"]
    scheduler.handler("echo")(lambda value: value)
    with Simulation(scheduler) as simulation:
        scheduler.put_jobs(StoredJob(name, "echo", At(simulation.now), {"value": VALUES[name]}) for name in names)
        simulation.advance(10)
        read = partial(read_views, scheduler.store._bind(), names, None, None, with_failed_slots=True)
        whole, (large, typed) = read(), read(large_value_budget=0)
    assert (large.kwargs, large.result, large.last.result_error) == ({"...": OMITTED}, OMITTED, None)
    assert [replace(large, kwargs=whole[0].kwargs, last=replace(large.last, result=LARGE)), typed] == whole
