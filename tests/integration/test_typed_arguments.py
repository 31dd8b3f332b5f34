"""Typed arguments survive every path of a job's kwargs, on every store."""

import json
from datetime import timedelta
from urllib.parse import urlencode

import pytest

from leaselib import At, ConfigurationError, Every, MemoryStore, Scheduler, StoredJob
from leaselib._jobs.definitions.registry import definition_of_run
from leaselib._util.clock import to_ms
from tests.support.operators.dashboard import fetch
from tests.support.operators.dashboards import dashboard
from tests.support.operators.transfer import export, load
from tests.support.records.stored_runs import run, state_of
from tests.support.records.typed_arguments import AS_JSON, TYPED
from tests.support.stores.store_registry import ManualClock
from tests.support.waiting import until

DAY = timedelta(days=1)


def test_each_write_and_each_read_keeps_the_types(store):
    scheduler = Scheduler(store)
    tomorrow = At(store.now() + DAY)
    enqueued = scheduler.enqueue("bill", kwargs=TYPED)
    scheduler.put_jobs([StoredJob("many", "bill", tomorrow, kwargs=TYPED)])
    assert [scheduler.put_job("one", "bill", tomorrow, kwargs=kwargs) for kwargs in (AS_JSON, TYPED)] == [True, True]
    assert not scheduler.put_job("one", "bill", tomorrow, kwargs=TYPED)
    scheduler.reschedule("one", Every(days=2))
    jobs = list(scheduler.find_jobs())
    jobs += [read(name) for name in (enqueued, "many", "one") for read in (scheduler.get_job, scheduler.view)]
    assert [repr(job.kwargs) for job in jobs] == [repr(TYPED)] * 9


@pytest.mark.slow
def test_takeover_later_try_rerun_and_early_start_get_the_types(store, clock):
    scheduler = Scheduler(store, jitter=0, poll_interval=0.05)
    calls = []

    @scheduler.handler(retry_on=OSError, retry_delay=0.01)
    def bill(**kwargs):
        calls.append(repr(kwargs))
        kwargs["more"].clear()
        if len(calls) == 1:
            raise OSError

    def has_succeeded():
        clock.advance(0.05)
        return store.runs("crashed")[0].status == "success"

    store.put_job("crashed", "bill", At(store.now()), kwargs=TYPED)
    store.put_job("early", "bill", At(store.now() + DAY), kwargs=TYPED)
    run(store, "crashed", "running", lease_ms=1)
    clock.advance(1)
    with scheduler:
        until(has_succeeded, "the second try", 20)
        clock.advance(1)
        scheduler.rerun("crashed", store.runs("crashed")[0].slot)
        scheduler.run_now("early")
        until(lambda: len(calls) == 4, "the rerun and the early start", 20)
    assert calls == [repr(TYPED)] * 4


def test_export_and_import_keep_the_types_of_a_job_and_of_its_unfinished_run(store):
    clock = ManualClock(to_ms(store.now()))  # An import refuses runs from the future.
    source = MemoryStore(clock=clock)
    source.put_job("bill", "bill", At(source.now()), kwargs=TYPED)
    run(source, "bill", "released")
    edited = {**TYPED, "user": DAY}
    source.put_job("bill", "bill", Every(days=2), kwargs=edited)
    copy = MemoryStore(clock=clock)
    load(store, export(source))
    load(copy, export(store))
    assert repr(copy.get_job("bill").kwargs) == repr(edited)
    (record,) = state_of(copy, "bill").unfinished
    assert repr(definition_of_run(record).kwargs) == repr(TYPED)


def test_import_refuses_an_argument_that_does_not_fit_its_type():
    source, target = MemoryStore(), MemoryStore()
    source.put_job("bill", "bill", Every(days=2), kwargs=TYPED)
    with pytest.raises(ConfigurationError, match='"kwargs" do not fit their "types"'):
        load(target, export(source).replace("19.90", "cheap"))
    assert target.get_job("bill") is None


def test_dashboard_shows_and_finds_the_values_as_text():
    store = MemoryStore()
    store.put_job("bill:1", "bill", At(store.now() + DAY), kwargs=TYPED)
    app = dashboard(store, details=True)
    assert json.dumps(AS_JSON) in fetch(app, "/job?name=bill:1").text

    def finds(search):
        return 'href="job?name=bill' in fetch(app, f"/upcoming?{urlencode({'handler': 'bill', 'q': search})}").body

    for name in ("user", "price", "when"):
        assert finds(f"{name}={AS_JSON[name]}")
        assert finds(f"{name}={TYPED[name]}")
    assert not finds("price=19")
