"""Clusters in the harness whose job has lost slots, and the operator's repairs."""

import math

import pytest

from leaselib import Every, StoreError, overview
from leaselib._jobs.missing.work import MissingWork
from leaselib._operations.repair.execution import PlannedRepair
from leaselib._operations.repair.plan import plan_repair
from leaselib._operations.selection import Selection
from leaselib._util.clock import from_ms
from tests.support.harness import Work, World, spec
from tests.support.harness.core_scenarios import MINUTE_MS, SLOT_MS
from tests.support.operators.repairs import queue_missing
from tests.support.operators.transfer import export, load
from tests.support.records.stored_runs import state_of

both_kinds = pytest.mark.parametrize("kind", ["code", "stored"])


def start(world, kind, name, **options):
    instance = world.instance(*[spec(**options)] * (kind == "code"), name=name)
    instance.add_handler(function=lambda ctx: None, **options)  # With `ctx`, each slot needs its own call.
    return instance


def queue_reruns(world):
    """Queue a repair of all missing work, and return the number of new reruns."""
    return queue_missing(world.store, Selection(state="missing"), timeout=1)


def lost(world):
    return sorted(MissingWork(state_of(world.store, "job")).slots())


def after_downtime(kind, minutes, work=None, **options):
    """Return a world and a new instance. The slots from `SLOT_MS` on are lost, except for the last."""
    world = World()
    if kind == "stored":
        world.store.put_job("job", "send", Every(60))
    first = start(world, kind, "first")
    world.advance(5_000)
    first.kill()
    world.advance(minutes * MINUTE_MS)
    world.work = work or world.work
    a = start(world, kind, "a", **options)
    world.advance(5_000)
    return world, a


def rerun_of_a_lost_slot(kind, work):
    """Return a world and an instance that has just started the rerun of `SLOT_MS`."""
    world, a = after_downtime(kind, 2)
    world.work = lambda instance, attempt: work if instance is a else Work()
    assert queue_reruns(world) == 1
    world.advance(10_000)
    assert a.summary("start")[-1] == ("start", "manual")
    return world, a


def slot(number):
    return SLOT_MS + number * MINUTE_MS


class Incident:
    """A minutely job that has lost its first slots. Slots are numbered from 0, and those in `broken` fail."""

    def __init__(self, kind, lost_count, broken=(), **options):
        self.kind, self.options = kind, options
        self.broken = set(broken)
        self.reruns = []
        self.duration_ms = 10
        self.world, self.instance = after_downtime(kind, lost_count + 1, self._work, **options)

    def _work(self, instance, attempt):
        number = (attempt.record.original_ms - SLOT_MS) // MINUTE_MS
        if attempt.record.rerun_of_ms is not None:
            self.reruns.append(number)
        return Work(self.duration_ms, error=f"ValueError: {number}" if number in self.broken else None)

    @property
    def store(self):
        self.world.store._wait_for_instances = lambda seconds: self.world.advance(round(seconds * 1000))
        return self.world.store

    @property
    def view(self):
        return overview(self.store, ["job"])[0]

    def rerun(self, number=None):
        self.store.rerun("job", None if number is None else from_ms(slot(number)))
        self.world.advance(100)

    def queue(self):
        count = queue_reruns(self.world)
        self.world.advance(6_000)
        return count

    def follow(self, on_round=lambda result: None):
        plan = plan_repair(self.store._bind(1), Selection(state="missing"))
        repair = PlannedRepair(self.store._bind(1), plan, actor="ann", reason="")
        repair.run(math.inf, lambda: on_round(repair.result))
        return repair.result.done, repair.result.failed.total()

    def switch_stores(self):
        self.instance.kill()
        text = export(self.store)
        self.world.reset_store()
        load(self.store, text)
        assert load(self.store, text, force=True).errors.count == 0
        self.instance = start(self.world, self.kind, "new", **self.options)
        self.world.advance(5_000)

    def assert_nothing_needs_a_rerun(self):
        assert not plan_repair(self.store._bind(1), Selection(state="missing")).changes_anything
        with pytest.raises(StoreError, match="still needs a rerun"):
            self.rerun()
