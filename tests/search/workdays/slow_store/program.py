"""Execute a day with a slow store. Its arguments and output are those of `tests.search.workdays.program`."""

import contextlib
import itertools
import json
import logging
import sys
import threading

from tests.search.workdays.program import ErrorLog, HandlerError
from tests.search.workdays.slow_store.network import SlowWorld
from tests.search.workdays.slow_store.plan import DAY_MS, make_slow_store_plan
from tests.search.workdays.world import now_ms, sleep_ms, to_ms
from tests.support.clocks import virtual_threads
from tests.support.clocks.virtual_threads import KERNEL
from tests.support.plugins.deliberate_bug import install_deliberate_bug


class Site:
    """The application's instances, and one method for each kind of action."""

    def __init__(self, world):
        self._world = world
        (self._program,) = world.plan.programs
        self._numbers = itertools.count(1)
        self._schedulers = {}
        self._killed = set()
        self._runners = {}
        for job, definition in self._program.jobs.items():
            world.log("schedule", job=job, interval_ms=definition.interval_ms, start_ms=definition.start_ms)
        for _ in range(self._program.hosts):
            self._start()

    def perform(self, action):
        self._world.log("action", text=str(action), job=action.job)
        getattr(self, action.kind)(action)

    def _start(self):
        from leaselib import Scheduler

        name = f"web-{next(self._numbers)}"

        def log(kind, **fields):
            if name not in self._killed:
                self._world.log(kind, instance=name, **fields)

        def handle(ctx, work_ms):
            self._runners[ctx.job] = name
            log("start", job=ctx.job, slot_ms=to_ms(ctx.slot), token=ctx.token)
            if ctx.job in self._world.broken_jobs:
                log("failure", job=ctx.job)
                raise HandlerError
            ctx.sleep(work_ms / 1_000)

        def log_event(event):
            log("event", name=event.name, job=event.job, reason=event.reason, error=event.error)

        store = self._world.connect_slowly(name, is_cut_off=lambda: name in self._killed)
        scheduler = Scheduler(store, max_workers=self._program.workers)
        for job, definition in self._program.jobs.items():
            scheduler.add(handle, self._world.schedule_of(definition), name=job, kwargs={"work_ms": definition.work_ms})
        for handler in self._program.handlers:
            scheduler.handler(handler)(handle)
        for event in ("skip", "lost", "interrupted", "store_error", "store_ok"):
            scheduler.on(event, log_event)
        scheduler.on_problem(lambda subject, text: log("alert", subject=subject, error=text))
        self._schedulers[name] = scheduler
        scheduler.start()

    def _stop(self, name, timeout=None):
        if scheduler := self._schedulers.pop(name, None):
            self._world.log("stop", instance=name, is_killed=name in self._killed)
            scheduler.stop(timeout)

    def slow_down(self, spell):
        self._world.spell = spell
        sleep_ms(spell.duration_ms)
        self._world.spell = None

    def put_job(self, action):
        """Put a job from a client that is not slowed down."""
        definition = action.definition
        handler, schedule = action.job.partition(":")[0], self._world.schedule_of(definition)
        with contextlib.closing(self._world.connect("client", 0)) as store:
            store.put_job(action.job, handler, schedule, kwargs={"work_ms": definition.work_ms})
        self._world.log("schedule", job=action.job, interval_ms=definition.interval_ms, start_ms=definition.start_ms)

    def break_job(self, action):
        self._world.broken_jobs.add(action.job)

    def kill_runner(self, action):
        name = self._runners.get(action.job)
        if name in self._schedulers:
            self._killed.add(name)
            threading.Thread(target=self._stop, args=(name, 0)).start()
            sleep_ms(action.duration_ms)
            self._start()

    def deploy(self, action):
        for name in list(self._schedulers):
            if name in self._schedulers:
                self._start()
                self._stop(name)


def run_day(plan, store_arguments):
    world = SlowWorld(plan, store_arguments)
    logging.getLogger("leaselib").addHandler(ErrorLog(world))
    site = Site(world)
    for action in plan.actions:
        sleep_ms(action.at_ms - now_ms())
        threading.Thread(target=site.perform, args=(action,)).start()
    sleep_ms(DAY_MS - now_ms())
    world.log("end")
    world.log_runs()
    return world.journal


def main(seed, action_indexes, *store_arguments):
    virtual_threads.install(seed)
    install_deliberate_bug()
    KERNEL.delay_probability = 0
    print(json.dumps(run_day(make_slow_store_plan(int(seed)).keeping(json.loads(action_indexes)), store_arguments)))
    virtual_threads.exit_process()


if __name__ == "__main__":
    main(*sys.argv[1:])
