"""Execute a day on virtual time through the public API, and print its journal as JSON.

Usage: python -m tests.simulation.workday.program SEED ACTION_INDEXES [STORE_URL [SERVER_CLOCK_FILE]]

The program imports leaselib only after virtual threads have been installed.
"""

import contextlib
import io
import itertools
import json
import logging
import sys
import threading
from collections import defaultdict
from dataclasses import asdict, replace
from functools import partialmethod
from random import Random

from tests.simulation.workday.clients import Clients
from tests.simulation.workday.plan import CODE, DEFINING_ACTIONS, HEARTBEAT_MS, LEASE_MS, MAX_LAG_MS, make_plan
from tests.simulation.workday.world import HISTORY_SIZE, World, now_ms, options_of, sleep_ms, to_ms
from tests.support import virtual_threads
from tests.support.deliberate_bug import install_deliberate_bug
from tests.support.virtual_threads import KERNEL

CALM_MS = 70_000
"""The day ends this long after the last action and the last start of a job from a batch."""
MAX_DRAIN_MS = 2_000_000
INSTANCE_LATENCY_S = 0.02
FAILURE_RATE = 0.2


class HandlerError(Exception):
    """The failure of a handler, which is part of the day."""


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
        with KERNEL.as_process(name):
            self._scheduler.start()

    def add(self, job, definition):
        self._log("add", job=job, definition=asdict(definition))
        self._scheduler.add(
            self._handle,
            self._world.schedule_of(definition),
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
        slot_ms = self._world.attempts[ctx.token]["slot_ms"]  # For a rerun, `ctx.slot` is the original slot.
        run = {"job": ctx.job, "slot_ms": slot_ms, "attempt": ctx.attempt, "reason": ctx.reason}
        call = self._log("call", source=source, edition=edition, seen_slot_ms=to_ms(ctx.slot), ended_ms=None, **run)
        if ctx.job in self._world.batch_jobs:
            self._world.last_activity_ms = now_ms() + work_ms
        try:
            ctx.sleep(work_ms / 1_000)
        finally:
            call["ended_ms"] = now_ms()
        if Random(f"{self._world.seed}-{ctx.job}-{slot_ms}").random() < FAILURE_RATE:
            raise HandlerError

    def _on_event(self, event):
        if event.name not in ("start", "success", "failed"):
            details = {"slot_ms": to_ms(event.slot), "reason": event.reason, "count": event.count, "error": event.error}
            self._log("event", name=event.name, job=event.job, **details)

    def _log(self, kind, **fields):
        return {} if self.crashed else self._world.log(kind, instance=self.name, **fields)


class ErrorLog(logging.Handler):
    """Copy the exceptions that leaselib contains and logs into the journal."""

    def __init__(self, world):
        super().__init__(logging.ERROR)
        self._world = world

    def emit(self, record):
        if record.exc_info and record.exc_info[0].__module__ not in ("leaselib.errors", __name__):
            self._world.log("error", text=self.format(record))


class Actions:
    """One method per kind of action, apart from those of `Clients`.

    Each action has its own thread. Those of one program, and those that define one job, take turns.
    """

    def __init__(self, world, plan):
        self._world = world
        self._programs = {program.name: program for program in plan.programs}
        self._instances = defaultdict(list)
        self._turns = defaultdict(threading.Lock)
        self._numbers = itertools.count(1)
        self._clients = Clients(world)
        for program in plan.programs:
            for _ in range(program.hosts):
                self._start_instance(program.name)

    def perform(self, action):
        job = action.job if action.kind in DEFINING_ACTIONS else None
        with self._turns[action.program or job or object()]:
            self._world.log("action", text=str(action))
            getattr(self if hasattr(self, action.kind) else self._clients, action.kind)(action)

    def _start_instance(self, program):
        instance = Instance(self._world, self._programs[program], f"{program}-{next(self._numbers)}")
        self._instances[program].append(instance)

    # The store

    def outage(self, action, lag_ms=0):
        self._world.log("outage", instance=None, ended_ms=now_ms() + action.duration_ms + lag_ms)
        self._world.faults[action.kind] += 1
        sleep_ms(action.duration_ms)
        self._world.faults[action.kind] -= 1

    lose_responses = outage
    duplicate = hold = partialmethod(outage, lag_ms=MAX_LAG_MS)

    # Programs

    def freeze(self, action):
        name = self._instances[action.program][0].name
        self._world.log("outage", instance=name, ended_ms=now_ms() + action.duration_ms)
        KERNEL.freeze(name, action.duration_ms / 1_000)
        sleep_ms(action.duration_ms)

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
    with contextlib.redirect_stdout(io.StringIO()):  # Operators run commands.
        journal = run_day(make_plan(int(seed)).keeping(json.loads(action_indexes)), store_arguments)
    print(json.dumps(journal))
    virtual_threads.exit_process()


if __name__ == "__main__":
    main(*sys.argv[1:])
