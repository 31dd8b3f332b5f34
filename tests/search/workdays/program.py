"""Execute a day on virtual time through the public API, and print its journal as JSON.

Usage: python -m tests.search.workdays.program SEED ACTION_INDEXES [STORE_URL [SERVER_CLOCK_FILE]]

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

from tests.search.workdays.census import DropWarnings, take_census
from tests.search.workdays.clients import Clients
from tests.search.workdays.evening import repair_everything
from tests.search.workdays.plan import (
    CENSUS_INTERVAL_MS,
    CODE,
    DEFINING_ACTIONS,
    FIRST_LIST_SEED,
    HEARTBEAT_MS,
    LEASE_MS,
    MAX_LAG_MS,
    make_plan,
)
from tests.search.workdays.world import World, now_ms, options_of, sleep_ms, to_ms
from tests.support.clocks import virtual_threads
from tests.support.clocks.virtual_threads import KERNEL
from tests.support.plugins.deliberate_bug import install_deliberate_bug

CALM_MS = 70_000
"""The evening begins this long after the last action and the last start of a job from a batch."""
MAX_DRAIN_MS = 2_000_000
INSTANCE_LATENCY_S = 0.02
EVENING_WORK_MS = 50
MAX_REJECTION_BACKOFF_MS = 30_000
MAX_WAIT_FOR_CALL_MS = 25_000
MAX_WAIT_FOR_TAKEOVER_MS = LEASE_MS + 3 * HEARTBEAT_MS


class HandlerError(Exception):
    """The failure of a handler, which is part of the day."""


def work(ctx, work_ms, style):
    """Spend time as a handler does that is `abortable`, also saves a `checkpoint`, or is a `plain` function.

    A `watchful` one returns as soon as it sees the abort signal. The result is then the abort's reason.
    """
    if style == "watchful":
        return ctx.abort_reason if ctx.signal.wait(work_ms / 1_000) else None
    if style == "checkpoint":
        ctx.checkpoint(ctx.attempt)
    if style == "plain":
        sleep_ms(work_ms)
    else:
        ctx.sleep(work_ms / 1_000)
    return None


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
            history_size=world.plan.history_size,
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
        run |= {"token": ctx.token, "has_returned": False, "left_early": None}
        call = self._log("call", source=source, edition=edition, seen_slot_ms=to_ms(ctx.slot), ended_ms=None, **run)
        if ctx.job in self._world.batch_jobs:
            self._world.last_activity_ms = now_ms() + work_ms
        plan = self._world.plan
        rng = Random(f"{plan.seed}-{ctx.job}-{slot_ms}")
        fails = rng.random() < plan.failure_rate and ctx.job not in self._world.fixed_jobs
        fails |= ctx.job in self._world.broken_jobs
        style = rng.choice(plan.styles)
        try:
            if ctx.job in self._world.hangs_ms:  # Only a watchful handler looks at the signal afterwards.
                sleep_ms(self._world.hangs_ms.pop(ctx.job))
                work_ms, style = 0, style if style == "watchful" else "plain"
            call["left_early"] = work(ctx, EVENING_WORK_MS if self._world.is_evening else work_ms, style)
        finally:
            call["ended_ms"] = now_ms()
        if call["left_early"]:
            return
        if fails and not self._world.is_evening:
            raise HandlerError
        call["has_returned"] = not self.crashed  # A killed process would not have come this far.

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

    Each action has its own thread. Those of one program, and those that define one job, run one at a time.
    """

    def __init__(self, world, clients):
        self._world = world
        self._programs = {program.name: program for program in world.plan.programs}
        self._instances = defaultdict(list)
        self._action_locks = defaultdict(threading.Lock)
        self._numbers = itertools.count(1)
        self._clients = clients
        for program in world.plan.programs:
            for _ in range(program.hosts):
                self._start_instance(program.name)

    def perform(self, action):
        job = action.job if action.kind in DEFINING_ACTIONS else None
        with self._action_locks[action.program or job or object()]:
            if action.during:
                self._wait_for_call(action.during)
            self._world.log("action", text=str(action))
            getattr(self if hasattr(self, action.kind) else self._clients, action.kind)(action)

    def _wait_for_call(self, job, wait_ms=MAX_WAIT_FOR_CALL_MS):
        """Return the job's next `call` entry, or None if it does not come in time."""
        journal = self._world.journal
        for _ in range(wait_ms // 200):
            seen = len(journal)
            sleep_ms(200)
            for entry in journal[seen:]:
                if entry["kind"] == "call" and entry["job"] == job:
                    return entry
        return None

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
    rejection = partialmethod(outage, lag_ms=MAX_REJECTION_BACKOFF_MS)

    def outage_after_claim(self, action):
        """Begin an outage when a claim has won, so that its instance does not learn of the lease."""
        has_won = threading.Event()
        self._world.on_win[action.during] = has_won.set
        has_won.wait(MAX_WAIT_FOR_CALL_MS / 1_000)
        self.outage(replace(action, kind="outage"))

    def switch_stores(self, action):
        """Stop the only instance and the clients, move the jobs as the manual says, and start again."""
        self._instances[action.program].pop().stop()
        while any(attempt["ended_ms"] > now_ms() for attempt in self._world.attempts.values()):
            sleep_ms(500)  # A run that has outlasted the stop would be exported as failed.
        self._clients.export_and_import()
        sleep_ms(action.duration_ms)
        self._start_instance(action.program)

    # Programs

    def break_job(self, action):
        self._world.broken_jobs.add(action.job)
        sleep_ms(action.duration_ms)
        self._world.broken_jobs.discard(action.job)

    def break_now_and_then(self, action):
        for _ in range(action.count):
            self.break_job(action)
            sleep_ms(action.duration_ms)

    def hang(self, action):
        self._world.hangs_ms[action.job] = action.duration_ms

    def freeze(self, action):
        name = self._instances[action.program][0].name
        self._world.log("outage", instance=name, ended_ms=now_ms() + action.duration_ms)
        KERNEL.freeze(name, action.duration_ms / 1_000)
        sleep_ms(action.duration_ms)

    def crash(self, action):
        self._instances[action.program].pop(0).crash()
        sleep_ms(action.duration_ms)
        self._start_instance(action.program)

    def crash_loop(self, action):
        """Kill the instance that next calls a job, and each of its restarts that takes the run over."""
        rng = Random(f"{self._world.plan.seed}-{action.at_ms}")
        instances = self._instances[action.program]
        call = self._wait_for_call(action.job)
        while call is not None:
            sleep_ms(rng.randrange(500, 5_000))
            runner = next(instance for instance in instances if instance.name == call["instance"])
            self._world.log("crash_in_loop", job=action.job, slot_ms=call["slot_ms"], instance=runner.name)
            instances.remove(runner)
            runner.crash()
            sleep_ms(action.duration_ms)
            self._start_instance(action.program)
            call = self._wait_for_call(action.job, MAX_WAIT_FOR_TAKEOVER_MS)
            if call is not None and call["instance"] != instances[-1].name:
                return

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

    def stop_and_deploy(self, action):
        self._change_code(action)
        self.stop_program(action)

    def replace(self, action):
        """Change a job with `replace=True`. That also affects the other schedulers of a process, so there is none."""
        holders = [one for instances in self._instances.values() for one in instances if action.job in one.jobs]
        if holders != self._instances[action.program][:1]:
            self.deploy(action)
            return
        self._change_code(action)
        holders[0].add(action.job, action.definition)

    def add(self, action):
        self._change_code(action)
        for instance in self._instances[action.program]:
            instance.add(action.job, action.definition)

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


def take_censuses(world):
    while not world.is_evening:
        take_census(world)
        sleep_ms(CENSUS_INTERVAL_MS)


def run_day(plan, store_arguments):
    world = World(plan, store_arguments)
    logging.getLogger("leaselib").addHandler(ErrorLog(world))
    logging.getLogger("leaselib").addHandler(DropWarnings(world))
    clients = Clients(world)
    actions = Actions(world, clients)
    if plan.seed >= FIRST_LIST_SEED:
        threading.Thread(target=take_censuses, args=(world,)).start()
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
    repair_everything(world, clients)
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
