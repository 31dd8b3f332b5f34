"""Execute a day on virtual time through the public API, and print its journal as JSON.

Usage: python -m tests.simulation.workday.program SEED ACTION_INDEXES [STORE_URL [SERVER_CLOCK_FILE]]

The program imports leaselib only after virtual threads have been installed.
"""

import contextlib
import functools
import itertools
import json
import logging
import sys
import threading
import time
from collections import defaultdict
from dataclasses import asdict, replace
from datetime import datetime, timezone
from random import Random

from tests.simulation.workday.plan import CODE, HEARTBEAT_MS, LEASE_MS, make_plan
from tests.support import virtual_threads
from tests.support.deliberate_bug import install_deliberate_bug
from tests.support.virtual_stores import REAL_TIMEOUT_S, SharedStore
from tests.support.virtual_threads import KERNEL, START_S

START_MS = START_S * 1_000
HISTORY_SIZE = 10_000
CALM_MS = 70_000
"""The day ends this long after the last action and the last start of a job from a batch."""
MAX_DRAIN_MS = 2_000_000
INSTANCE_LATENCY_S = 0.02
CLIENT_LATENCY_S = 0.3
"""Clients are slow, so that runs often start between an edit's read and its write."""


def now_ms():
    return time.time_ns() // 1_000_000 - START_MS


def to_ms(instant):
    return None if instant is None else round(instant.timestamp() * 1_000) - START_MS


def from_ms(time_ms):
    return datetime.fromtimestamp((START_MS + time_ms) / 1_000, timezone.utc)


def sleep_ms(duration_ms):
    time.sleep(max(0, duration_ms) / 1_000)


def schedule_of(definition):
    from leaselib import At, Every

    if not definition.interval_ms:
        return At(from_ms(definition.start_ms))
    return Every(definition.interval_ms / 1_000, start=from_ms(definition.start_ms) if definition.start_ms else None)


def options_of(definition):
    return {} if definition.limit_ms is None else dict.fromkeys(("max_late", "catch_up"), definition.limit_ms / 1_000)


class Instance:
    """One process of a program."""

    def __init__(self, world, program, name):
        from leaselib import Scheduler
        from leaselib.events import EVENT_NAMES

        self.name = name
        self.jobs = {}
        self.crashed = False
        self._world = world
        self._scheduler = Scheduler(
            world.connect(name, INSTANCE_LATENCY_S, is_cut_off=lambda: self.crashed),
            max_workers=program.workers,
            lease=LEASE_MS / 1_000,
            heartbeat=HEARTBEAT_MS / 1_000,
            history_size=HISTORY_SIZE,
        )
        self._log("up", workers=program.workers, handlers=program.handlers)
        for job, definition in program.jobs.items():
            self.add(job, definition)
        for handler, max_workers in program.handlers.items():
            limit = {} if max_workers is None else {"max_workers": max_workers}
            self._scheduler.handler(handler, **limit)(self._handle)
        for event in EVENT_NAMES:
            self._scheduler.on(event, self._on_event)
        self._scheduler.start()

    def add(self, job, definition):
        self._log("add", job=job, definition=asdict(definition))
        self._scheduler.add(
            self._handle,
            schedule_of(definition),
            name=job,
            kwargs={"work_ms": definition.work_ms},
            replace=job in self.jobs,
            **options_of(definition),
        )
        self.jobs[job] = definition

    def remove(self, job):
        self._log("remove", job=job)
        self._scheduler.remove(job)
        del self.jobs[job]

    def stop(self):
        self._log("down")
        self._scheduler.stop()

    def crash(self):
        """Disconnect the instance permanently. To the rest of the cluster this is the same as a killed process."""
        self._log("down")
        self.crashed = True
        self._scheduler.stop(timeout=0)

    def _handle(self, ctx, work_ms, edition=None):
        source = ctx.job.partition(":")[0] if edition else CODE
        run = {"job": ctx.job, "slot_ms": to_ms(ctx.slot), "attempt": ctx.attempt, "reason": ctx.reason}
        call = self._log("call", source=source, edition=edition, ended_ms=None, **run)
        if ctx.job in self._world.batch_jobs:
            self._world.last_activity_ms = now_ms() + work_ms
        try:
            ctx.sleep(work_ms / 1_000)
        finally:
            call["ended_ms"] = now_ms()

    def _on_event(self, event):
        if event.name not in ("start", "success"):
            details = {"slot_ms": to_ms(event.slot), "reason": event.reason, "count": event.count, "error": event.error}
            self._log("event", name=event.name, job=event.job, **details)

    def _log(self, kind, **fields):
        return {} if self.crashed else self._world.log(kind, instance=self.name, **fields)


class World:
    """The store, the network and the journal."""

    def __init__(self, seed, store_arguments):
        self.journal = []
        self.outages = 0
        self.batch_jobs = set()
        self.last_activity_ms = 0
        self.shared = SharedStore(*store_arguments)
        self._seed = seed
        self._records = {}

    def log(self, kind, **fields):
        entry = {"kind": kind, "at_ms": now_ms(), **fields}
        self.journal.append(entry)
        return entry

    def connect(self, name, latency_s, is_cut_off=lambda: False):
        """Return a store whose requests cross the network."""
        rng = Random(f"{self._seed}-{name}")

        def transmit(requests, execute):
            from leaselib import StoreError

            if not (self.outages or is_cut_off()):
                time.sleep(rng.uniform(0, latency_s / 2))
                responses = execute(requests)
                self._observe(name, requests, responses)
                time.sleep(rng.uniform(0, latency_s / 2))
                if not (self.outages or is_cut_off()):
                    return responses
            return [StoreError("The store is unreachable.", transient=True) for _ in requests]

        return self.shared.connect(transmit)

    def _observe(self, sender, requests, responses):
        """Log the store's decisions on claims, and each change of a job's recorded skips."""
        for request, response in zip(requests, responses, strict=True):
            kind = type(request).__name__
            if isinstance(response, Exception):
                self.log("error", text=f"The store failed a {kind} of {sender}: {response}")
            elif kind == "ClaimRequest":
                claim = {"job": request.job, "slot_ms": request.slot_ms - START_MS, "reason": request.reason}
                self.log("claim", instance=sender, outcome=response.outcome, **claim)
                if response.outcome not in ("won", "running", "finished"):
                    self._observe_record(request.job)
            elif kind == "UpdateJobMetadata" and {"skipped", "lost"} & json.loads(request.changes).keys():
                self._observe_record(request.job)

    def _observe_record(self, job):
        with KERNEL.without_delays():
            metadata = self.shared.store.job_states([job], 0, timeout=REAL_TIMEOUT_S)[job].metadata
        lost = [[first - START_MS, last - START_MS, *rest] for first, last, *rest in metadata.get("lost", [])]
        skipped = metadata.get("skipped")
        record = {"lost": lost, "skipped": skipped and [skipped[0] - START_MS, *skipped[1:]]}
        if record != self._records.get(job):
            self._records[job] = record
            self.log("record", job=job, **record)

    def log_runs(self):
        self.shared.set_server_clock()
        for job in sorted({entry["job"] for entry in self.journal if entry["kind"] == "claim"}):
            for run in self.shared.store.runs(job, HISTORY_SIZE, timeout=REAL_TIMEOUT_S):
                self.log(
                    "run",
                    job=job,
                    slot_ms=to_ms(run.slot),
                    status=run.status,
                    error=run.error,
                    attempts=[[to_ms(attempt.started_at), to_ms(attempt.ended_at)] for attempt in run.attempts],
                    lease_end_ms=to_ms(run.lease_end),
                    ended_ms=to_ms(run.ended_at),
                )


class ErrorLog(logging.Handler):
    """Copy the exceptions that leaselib contains and logs into the journal."""

    def __init__(self, world):
        super().__init__(logging.ERROR)
        self._world = world

    def emit(self, record):
        if record.exc_info and "leaselib.errors" not in record.exc_info[0].__module__:
            self._world.log("error", text=self.format(record))


class Actions:
    """One method per kind of action. Each action has its own thread. Those of one program or job take turns."""

    def __init__(self, world, plan):
        self._world = world
        self._programs = {program.name: program for program in plan.programs}
        self._instances = defaultdict(list)
        self._turns = defaultdict(threading.Lock)
        self._numbers = itertools.count(1)
        self._client = world.connect("client", CLIENT_LATENCY_S)
        self._batch_client = world.connect("batch client", INSTANCE_LATENCY_S)
        for program in plan.programs:
            for _ in range(program.hosts):
                self._start_instance(program.name)

    def perform(self, action):
        with self._turns[action.program or action.job or next(self._numbers)]:
            self._world.log("action", text=str(action))
            getattr(self, action.kind)(action)

    def _start_instance(self, program):
        instance = Instance(self._world, self._programs[program], f"{program}-{next(self._numbers)}")
        self._instances[program].append(instance)

    def _call(self, method, function, **fields):
        """Log a client's call, and repeat it until the store responds."""
        from leaselib import StoreError

        call = self._world.log("client", method=method, ended_ms=None, **fields)
        while call["ended_ms"] is None:
            try:
                function()
                call["ended_ms"] = now_ms()
            except StoreError:
                sleep_ms(5_000)

    # The store

    def outage(self, action):
        self._world.log("outage", ended_ms=now_ms() + action.duration_ms)
        self._world.outages += 1
        sleep_ms(action.duration_ms)
        self._world.outages -= 1

    # Programs

    def crash(self, action):
        self._instances[action.program].pop(0).crash()
        sleep_ms(action.duration_ms)
        self._start_instance(action.program)

    def restart(self, action):
        self._instances[action.program].pop(0).stop()
        sleep_ms(action.duration_ms)
        self._start_instance(action.program)

    def crash_program(self, action):
        self.stop_program(action, Instance.crash)

    def stop_program(self, action, stop=Instance.stop):
        for instance in self._instances.pop(action.program):
            stop(instance)
        sleep_ms(action.duration_ms)
        for _ in range(self._programs[action.program].hosts):
            self._start_instance(action.program)

    def deploy(self, action):
        """Replace the instances one at a time, with a release in which one job has changed or is gone."""
        self._change_code(action)
        for _ in range(self._programs[action.program].hosts):
            self._start_instance(action.program)
            sleep_ms(3_000)
            self._instances[action.program].pop(0).stop()

    def replace(self, action):
        """Change a job with `replace=True`. That also affects the other schedulers of a process, so there is none."""
        holders = [one for instances in self._instances.values() for one in instances if action.job in one.jobs]
        if holders != self._instances[action.program][:1]:
            self.deploy(action)
            return
        self._change_code(action)
        holders[0].add(action.job, action.definition)

    def remove(self, action):
        holders = [instance for instance in self._instances[action.program] if action.job in instance.jobs]
        for instance in holders:
            instance.remove(action.job)
        sleep_ms(action.duration_ms)
        for instance in holders:
            instance.add(action.job, self._programs[action.program].jobs[action.job])

    def _change_code(self, action):
        program = self._programs[action.program]
        jobs = {**program.jobs, action.job: action.definition}
        self._programs[program.name] = replace(program, jobs={job: one for job, one in jobs.items() if one is not None})

    # Clients

    def put_job(self, action):
        self._put(self._client, action.job, self._starting_now(action.definition))

    def put_batch(self, action):
        definition = self._starting_now(action.definition)
        for number in range(action.count):
            self._world.batch_jobs.add(f"{action.job}{number}")
            self._put(self._batch_client, f"{action.job}{number}", definition)

    def _starting_now(self, definition):
        if definition.interval_ms and not definition.start_ms:
            return definition
        return replace(definition, start_ms=now_ms() + definition.start_ms)

    def _put(self, store, job, definition):
        edition = next(self._numbers)
        kwargs = {"work_ms": definition.work_ms, "edition": edition}
        arguments = (job, job.partition(":")[0], schedule_of(definition))
        put = functools.partial(store.put_job, *arguments, kwargs=kwargs, **options_of(definition))
        self._call("put_job", put, job=job, definition=asdict(definition), edition=edition)

    def delete_job(self, action):
        self._call("delete_job", lambda: self._client.delete_job(action.job), job=action.job)

    def pause(self, action, *, bulk=False):
        from leaselib import ConfigurationError

        with contextlib.suppress(ConfigurationError):  # The job may have been removed.
            self._call("pause", lambda: self._client.pause(action.job), job=action.job)
            sleep_ms(action.duration_ms)
            job = None if bulk else action.job
            self._call("resume", lambda: self._client.resume(job), job=job)

    def pause_until_bulk_resume(self, action):
        self.pause(action, bulk=True)

    def run_now(self, action):
        from leaselib import ConfigurationError, StoreError

        with contextlib.suppress(ConfigurationError, StoreError):
            self._client.run_now(action.job, wait=10)


def run_day(plan, store_arguments):
    world = World(plan.seed, store_arguments)
    logging.getLogger("leaselib").addHandler(ErrorLog(world))
    actions = Actions(world, plan)
    threads = []
    for action in plan.actions:
        sleep_ms(action.at_ms - now_ms())
        threads.append(threading.Thread(target=actions.perform, args=(action,)))
        threads[-1].start()
    for thread in threads:
        thread.join()
    actions_end_ms = now_ms()
    while now_ms() < min(max(actions_end_ms, world.last_activity_ms) + CALM_MS, actions_end_ms + MAX_DRAIN_MS):
        sleep_ms(5_000)
    world.log("end")
    world.log_runs()
    return world.journal


def main(seed, action_indexes, *store_arguments):
    virtual_threads.install(seed)
    install_deliberate_bug()
    KERNEL.delay_probability = 0  # The network's delays are enough, and switching threads is slow.
    journal = run_day(make_plan(int(seed)).keeping(json.loads(action_indexes)), store_arguments)
    print(json.dumps(journal))
    virtual_threads.exit_process()


if __name__ == "__main__":
    main(*sys.argv[1:])
