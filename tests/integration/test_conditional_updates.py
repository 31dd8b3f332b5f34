"""Every conditional update, with every rival writing between its read and its write.

The outcome must be the same as if the rival had come before the read or after the write. Each actor below is tried on
each kind of job, both as the one that is interrupted and as the rival. To cover a new update, add an actor or a history
that leads to it.
"""

import copy
import functools
import io
import itertools
import json
from collections import Counter
from datetime import timedelta
from typing import NamedTuple

import pytest

from leaselib import At, Every, LeaselibError, MemoryStore, StoreError
from leaselib._model import lost_slots, registry
from leaselib._model.requests import GetJobStates, UpdateJobMetadata
from leaselib._model.run_input import RunInput
from leaselib._monitoring.overdue import find_overdue
from leaselib._operations import manual_runs
from leaselib._operations.bulk import BulkActions
from leaselib._operations.selection import Selection
from leaselib._operations.transfer.importing import Importer
from leaselib._operations.transfer.reading import read_export
from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, Delivery, World, spec
from tests.support.store_registry import ManualClock
from tests.support.stored_runs import claim, queued_slots, run, state_of

JOB = "job"
MINUTELY = Every(minutes=1)


class RacedStore(MemoryStore):
    """Lets a rival act before a certain request. Its clock stands still while an actor is at work."""

    def __init__(self):
        self.clock = ManualClock(START_MS + 30_000)
        super().__init__(clock=self.clock)
        self.requests = []
        self.interruptions = {}
        self.unguarded = lambda _: False

    def copy(self):
        other = RacedStore()
        other.clock.advance((self.clock.wall_ms() - other.clock.wall_ms()) / 1000)
        other._data = copy.deepcopy(self._data)
        return other

    def execute(self, calls, timeout):
        return [self._execute_one(request, timeout) for request in calls]

    def _execute_one(self, request, timeout):
        if rival := self.interruptions.pop(len(self.requests), None):
            rival()
        self.requests.append(request)
        assert len(self.requests) < 1_000, f"An endless loop: {self.requests[-4:]}"
        if is_conditional(request):
            expected = {key: value for key, value in json.loads(request.expected).items() if not self.unguarded(key)}
            request = request._replace(expected=json.dumps(expected))
        return super().execute([request], timeout)[0]

    def _wait_for_instances(self, _):
        """Start the run that a caller waits for, or make the caller give up."""
        if not start_requested_run(self, is_queued=False):
            raise StoreError("The run does not start.")


def is_conditional(request):
    return isinstance(request, UpdateJobMetadata) and request.job == JOB and request.expected is not None


# An actor is a function of the store and its own name. It returns what its caller learns.


def start_instance(store, name, *specs):
    world = World(seed=name)
    world.store, world.now_ms = store, store.clock.wall_ms()
    world.inject(Delivery(back_ms=20))
    instance = world.polling_instance(*specs, name=name)
    if not specs:
        instance.add_handler()
    world.advance(2_000)
    return instance


def instance_with(*specs):
    def actor(store, name):
        skips = start_instance(store, name, *specs).events("skip")
        return sorted((event.slot_ms, event.count) for event in skips if event.reason == "missed")

    return actor


def remove_job(store, name):
    instance = start_instance(store, name, spec(catch_up=0))
    instance.remove()
    instance.world.advance(2_000)


def bulk(store, name):
    return BulkActions(store, actor=name, reason="", timeout=10)


def start_due_slot(store, _):
    due_ms = state_of(store, JOB).facts.due_ms
    return due_ms and claim(store, JOB).outcome


def start_requested_run(store, *, is_queued):
    state = state_of(store, JOB)
    requests = state.facts.run_requests.items()
    waiting = sorted((one, key) for key, one in requests if one.is_queued == is_queued and one.slot_ms is None)
    if state.unfinished or state.facts.is_removed or not waiting:
        return False
    request, request_id = waiting[0]
    slot_ms = max(store.clock.wall_ms(), state.newest.slot_ms + 1 if state.newest else 0)
    run_input = RunInput(request.rerun_of_ms).encode()
    run(store, JOB, slot_ms=slot_ms, reason="manual", sets_due=False, request_id=request_id, run_input=run_input)
    return True


def scan(store, _):
    """Scan twice, because a scan leaves a job that has changed to the next one."""
    return [report.slot_ms for _ in range(2) for report in find_overdue(store, lambda: True)]


def import_job(store, name):
    due = next_hour(store).when.isoformat()
    line = {"type": "stored-job", "name": JOB, "handler": "other", "schedule": "every 1 h", "retention": 60}
    text = json.dumps(line | {"since": due, "due": due})
    with read_export(io.BufferedReader(io.BytesIO(text.encode()))) as export:
        return Importer(store, actor=name, reason="", timeout=10).run(export).imported


def next_hour(store):
    return At(from_ms(store.clock.wall_ms() // 3_600_000 * 3_600_000) + timedelta(hours=1))


ACTORS = {
    "put": lambda store, name: store.put_job(JOB, "send", MINUTELY, kwargs={"by": name}),
    "put if missing": lambda store, name: store.put_job(JOB, "send", MINUTELY, kwargs={"by": name}, replace=False),
    "put a schedule": lambda store, _: store.put_job(JOB, "send", Every(minutes=7)),
    "put a time": lambda store, _: store.put_job(JOB, "send", next_hour(store)),
    "put paused": lambda store, _: store.put_job(JOB, "send", MINUTELY, paused=True),
    "delete": lambda store, _: store.delete_job(JOB),
    "pause": lambda store, name: store.pause(JOB, actor=name),
    "pause briefly": lambda store, name: store.pause(JOB, until="10m", actor=name),
    "pause all": lambda store, name: JOB in store.pause(until="1h", actor=name),
    "pause some": lambda store, name: bulk(store, name).pause(Selection(prefix=JOB), "2h").changed,
    "resume": lambda store, name: store.resume(JOB, actor=name),
    "resume all": lambda store, name: JOB in store.resume(bulk_only=True, actor=name),
    "reschedule": lambda store, name: store.reschedule(JOB, Every(minutes=5), actor=name),
    "run now": lambda store, name: store.run_now(JOB, actor=name).reason,
    "rerun": lambda store, name: store.rerun(JOB, actor=name).rerun_of,
    "rerun failed": lambda store, name: bulk(store, name).rerun(Selection(state="failed")).runs,
    "rerun lost": lambda store, name: bulk(store, name).rerun(Selection(state="lost")).runs,
    "dismiss": lambda store, name: store.dismiss(JOB, actor=name),
    "dismiss one": lambda store, name: store.dismiss(JOB, from_ms(START_MS + 120_000), actor=name),
    "cancel all": lambda store, name: len(store.cancel_all(actor=name)),
    "purge": lambda store, _: store.purge(JOB),
    "claim": start_due_slot,
    "claim rerun": lambda store, _: start_requested_run(store, is_queued=True),
    "worker": instance_with(),
    "instance": instance_with(spec(catch_up=0)),
    "deploy": instance_with(spec(every=45, catch_up=0)),
    "remove": remove_job,
    "run on start": instance_with(spec(catch_up=0, run_on_start=True)),
    "other deploy": instance_with(spec(every=50, catch_up=0)),
    "scan": scan,
    "import": import_job,
}


def stored(store):
    store.put_job(JOB, "send", MINUTELY, catch_up=0)


def one_off(store, **options):
    store.put_job(JOB, "send", At(store.now()), **options)


def in_code(store):
    start_instance(store, "first", spec(catch_up=0))


def deploy_without_the_job(store):
    old = start_instance(store, "old", spec(catch_up=0), spec("other", catch_up=0))
    store.clock.advance(1)
    start_instance(store, "new", spec("other", catch_up=0))
    old.stop()
    old.world.advance(2_000)


def hide(store):
    store.send_request(UpdateJobMetadata.of(JOB, registry.dropped({}, store.clock.wall_ms())))


def downtime(store):
    store.clock.advance(240)


def does(actor):
    return lambda store: ACTORS[actor](store, "first")


HISTORIES = {
    "unknown": [],
    "waiting": [does("put")],
    "overdue": [stored, downtime],
    "paused": [does("put"), does("pause briefly"), does("pause all")],
    "lost": [stored, downtime, does("worker")],
    "lost and overdue": [stored, downtime, does("worker"), downtime],
    "lost one-off": [lambda store: one_off(store, max_late=1, catch_up=0), downtime, does("worker")],
    "queued": [stored, downtime, does("worker"), does("rerun lost")],
    "one-off": [one_off],
    "failed one-off": [one_off, lambda store: run(store, JOB, "failed"), does("worker")],
    "in code": [in_code],
    "overdue in code": [in_code, downtime],
    "dropped": [deploy_without_the_job],
    "hidden": [in_code, hide],
}


def describe(store):
    """Return the job's state, without the tokens and exact times that depend on the order of the actors."""
    state = state_of(store, JOB)
    facts = state.facts
    now_ms = store.clock.wall_ms()
    pauses = facts.active_pause(now_ms), facts.own_pause(now_ms)
    return {
        "definition": state.metadata.get(registry.STORED_DEFINITION_KEY) or registry.schedule_in_code(state.metadata),
        "override": facts.override and facts.override.schedule,
        "pauses": [pause and (pause.actor, pause.until_ms and pause.until_ms // 1000) for pause in pauses],
        "due": facts.due_ms,
        "removed": facts.is_removed,
        "expires": facts.expires_ms is not None,
        "lost": sorted(lost_slots.newest_first(state)),
        "queued": sorted(queued_slots(store, JOB)),
        "followed": sorted(one.rerun_of_ms for one in facts.run_requests.values() if one.is_queued and one.slot_ms),
        "runs": Counter(one.rerun_of or one.reason == "manual" or one.slot for one in store.runs(JOB)),
    }


@functools.cache
def after(history):
    store = RacedStore()
    for step in HISTORIES[history]:
        step(store)
        store.clock.advance(0.001)
    return store


class Race(NamedTuple):
    history: str
    actor: str
    rival: str | None = None

    def play(self, position=None, unguarded=lambda _: False):
        """Let the rival act before the actor's request at a position. Return the outcome and the requests."""
        store = after(self.history).copy()
        results = {}

        def act(actor, name):
            store.clock.advance(0.001)
            try:
                results[name] = ACTORS[actor](store, name)
            except LeaselibError:
                results[name] = "refused"

        store.unguarded = unguarded
        store.interruptions = {position: lambda: act(self.rival, "rival")}
        act(self.actor, "actor")
        requests = list(store.requests)
        if store.interruptions.pop(position, None) and self.rival:
            act(self.rival, "rival")
        return describe(store) | results, requests


def windows(history, actor):
    """Yield the positions of each conditional update of an actor and of the read before it."""
    _, requests = Race(history, actor).play()
    read = 0
    for position, request in enumerate(requests):
        if isinstance(request, GetJobStates) and JOB in request.jobs:
            read = position
        elif is_conditional(request):
            yield read, position


def is_exempt(race):
    if race.actor == race.rival == "import":
        return True  # The rival would wait for the actor.
    if race.actor == "remove" and race.rival in ("instance", "run on start"):
        return True  # An instance that finds its registration writes nothing. It registers a removed job again.
    if race == Race("dropped", "scan", "reschedule"):
        return True  # Housekeeping does not try again, so the job stays listed until its next pass.
    # Two instances may bring a job back at once with different schedules. Either definition may then be the newest.
    return race.history in ("dropped", "hidden") and "deploy" in race.actor and race.rival in ("instance", "remove")


def anomalies(actor, unguarded=lambda _: False):
    """Yield each race whose outcome neither order explains, with the differences from both orders."""
    for history in HISTORIES:
        for (read, write), rival in itertools.product(windows(history, actor), ACTORS):
            race = Race(history, actor, rival)
            if is_exempt(race):
                continue
            raced, _ = race.play(write, unguarded)
            differences = []
            for position in (read, write + 1):
                ordered, _ = race.play(position)
                if ordered == raced:
                    break
                differences.append({key: (raced[key], ordered[key]) for key in raced if raced[key] != ordered[key]})
            else:
                yield race, differences


VARIANTS = ("put paused", "pause briefly", "pause some", "dismiss one", "other deploy", "remove", "run on start")
"""These mostly repeat the updates of other actors, so the default suite uses them only as rivals."""
UPDATERS = [
    pytest.param(actor, marks=[pytest.mark.long] * (actor in VARIANTS))
    for actor in ACTORS
    if not actor.startswith("claim")  # The store decides a claim in one step.
]


@pytest.fixture(autouse=True)
def _no_wait_for_registration(monkeypatch):
    monkeypatch.setattr(manual_runs, "REGISTRATION_DELAY_MS", 0)


@pytest.mark.parametrize("actor", UPDATERS)
def test_rival_in_between_acts_as_if_it_came_before_or_after(actor):
    assert list(anomalies(actor)) == []


@pytest.mark.parametrize("actor", UPDATERS)
def test_some_rival_shows_that_the_guard_is_needed(actor):
    assert any(anomalies(actor, unguarded=lambda _: True))
