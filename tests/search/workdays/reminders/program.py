"""Execute a day of reminders on virtual time. Its arguments and output are those of `tests.search.workdays.program`."""

import contextlib
import io
import itertools
import json
import logging
import sys
import threading
from collections import Counter, defaultdict

from tests.search.workdays.clients import Clients
from tests.search.workdays.plan import HEARTBEAT_MS, LEASE_MS, Definition
from tests.search.workdays.program import CALM_MS, INSTANCE_LATENCY_S, ErrorLog, HandlerError
from tests.search.workdays.reminders.plan import DAY_MS, DELAY_MS, TRIES, make_reminder_plan
from tests.search.workdays.world import World, from_ms, now_ms, sleep_ms, wait_until
from tests.support.clocks import virtual_threads
from tests.support.clocks.virtual_threads import KERNEL
from tests.support.plugins.deliberate_bug import install_deliberate_bug


class ReminderWorld(World):
    """Starts the actions that wait for a moment in the life of a job."""

    def __init__(self, plan, store_arguments):
        super().__init__(plan, store_arguments)
        self.waiting = defaultdict(list)

    def reach(self, moment, job):
        for thread in self.waiting.pop((moment, job), ()):
            thread.start()

    def _observe_update(self, sender, request):
        if json.loads(request.changes).get("retry"):
            self.reach("next_try", request.job)


class Site:
    """The application's instances, and one method for each kind of action."""

    def __init__(self, world):
        self._world = world
        self._numbers = itertools.count(1)
        self._schedulers = {}
        self._killed = set()
        self._runners = {}
        self._times_ms = {}
        self._failures_left = Counter()
        self._calls = Counter()
        self._saved = set()
        self._saving = set()
        self._cancelled = set()
        self._clients = Clients(world)
        for _ in range(world.plan.programs[0].hosts):
            self._start()

    def perform(self, action):
        self._world.log("action", text=str(action), job=action.job)
        with KERNEL.as_process(None):  # An instance may have started this thread, which must not freeze with it.
            getattr(self, action.kind)(action)

    def _start(self):
        from leaselib import Scheduler

        world, name = self._world, f"web-{next(self._numbers)}"
        store = world.connect(name, INSTANCE_LATENCY_S, is_cut_off=lambda: name in self._killed)
        workers = world.plan.programs[0].workers
        scheduler = Scheduler(store, max_workers=workers, lease=LEASE_MS / 1_000, heartbeat=HEARTBEAT_MS / 1_000)
        scheduler.handler("remind")(lambda ctx, time_ms, text: self._handle(name, ctx, time_ms))
        scheduler.on_problem(lambda subject, text: world.log("alert", subject=subject, error=text))
        with KERNEL.as_process(name):
            scheduler.start()
        self._schedulers[name] = scheduler

    def _handle(self, instance, ctx, time_ms):
        world = self._world
        world.log("try", job=ctx.job, token=ctx.token, time_ms=time_ms)
        world.last_activity_ms = now_ms()
        self._runners[ctx.job] = instance
        self._calls[ctx.job] += 1
        world.reach(f"call {self._calls[ctx.job]}", ctx.job)
        with ctx.retry_later(on=HandlerError, tries=TRIES, delay=DELAY_MS / 1_000):
            if self._failures_left[ctx.job] > 0 and not world.is_evening:
                self._failures_left[ctx.job] -= 1
                ctx.sleep(0.3)
                world.reach("failure", ctx.job)
                sleep_ms(1)
                raise HandlerError(f"<{ctx.job} {ctx._handle.record.slot_ms}>")  # All tries have one `ctx.slot`.
            ctx.sleep(1)
            world.log("sent", job=ctx.job, token=ctx.token, time_ms=time_ms)
            world.reach("sent", ctx.job)
            sleep_ms(1)

    # Edits

    def _call(self, kind, job, function, **fields):
        """Repeat a client's call until the store responds, and then log its result."""
        from leaselib import StoreError, UnknownJobError

        if kind == "cancel":
            self._cancelled.add(job)
        with contextlib.closing(self._world.connect(f"view-{next(self._numbers)}", INSTANCE_LATENCY_S)) as store:
            while True:
                try:
                    return self._world.log(kind, job=job, result=function(store), **fields)
                except UnknownJobError:
                    # Cancelling can delete a one-off, and another client may be between its deletion and its put.
                    if job not in self._cancelled | self._saved:
                        raise
                    return self._world.log(kind, job=job, result=0, **fields)
                except StoreError:
                    sleep_ms(1_000)

    def remind(self, action):
        self._failures_left[action.job] = action.count
        self.new_time(action)

    def new_time(self, action):
        self._times_ms[action.job] = now_ms() + 2_000 + action.duration_ms
        self.same_put(action)

    def same_put(self, action, text="tea"):
        self._put("edit", action.job, self._times_ms[action.job], text)

    def _put(self, kind, job, time_ms, text="tea"):
        schedule, kwargs = self._world.schedule_of(Definition(0, time_ms)), {"time_ms": time_ms, "text": text}
        self._call(kind, job, lambda store: store.put_job(job, "remind", schedule, kwargs=kwargs), time_ms=time_ms)

    def new_text(self, action):
        self.same_put(action, "coffee")

    def delete(self, action):
        self._call("edit", action.job, lambda store: store.delete_job(action.job), time_ms=None)

    def cancel(self, action):
        self._call("cancel", action.job, lambda store: len(store.cancel(action.job)))

    def pause(self, action):
        self._call("pause", action.job, lambda store: store.pause(action.job, until=f"{action.duration_ms + 999}ms"))

    def repair(self, action=None):
        self._clients.command("rerun", "--handler", "remind", "--missing", "--yes", "--detach")

    # Commands that name a reminder's own time

    def _own_time(self, action):
        sleep_ms(action.duration_ms)
        while action.job in self._saving:  # Between its deletion and its put, the job is unknown.
            sleep_ms(100)
        return from_ms(self._times_ms[action.job])

    def dismiss_by_time(self, action):
        time = self._own_time(action)
        self._call("dismissal", action.job, lambda store: store.dismiss(action.job, time))

    def cancel_by_time(self, action):
        time = self._own_time(action)
        self._call("cancel", action.job, lambda store: len(store.cancel(action.job, time)))

    def rerun_by_time(self, action):
        self._clients.command("rerun", action.job, self._own_time(action).isoformat(), "--missing", "--detach")

    # Edits that leave a sent reminder as it was

    def delete_and_put(self, action):
        sleep_ms(action.duration_ms)
        self._save(action.job)

    def _save(self, job):
        self._saved.add(job)
        self._saving.add(job)
        self._call("save", job, lambda store: store.delete_job(job))
        self._put("save", job, self._times_ms[job])
        self._saving.discard(job)

    def postpone_and_undo(self, action):
        sleep_ms(action.duration_ms)
        self._saved.add(action.job)
        for delay_ms in (10 * DAY_MS, 0):
            self._put("save", action.job, self._times_ms[action.job] + delay_ms)

    def switch_stores(self, action):
        """Move the jobs while nothing is running, and save the sent reminders in the new store."""
        hosts = len(self._schedulers)
        while self._schedulers:
            self._schedulers.popitem()[1].stop()
        self._clients.export_and_import()
        for job in sorted(self._saved):
            self._save(job)
        for _ in range(hosts):
            self._start()

    # Faults

    def outage(self, action):
        self._world.faults[action.kind] += 1
        sleep_ms(action.duration_ms)
        self._world.faults[action.kind] -= 1

    rejection = lose_responses = hold = duplicate = outage

    def freeze_runner(self, action):
        KERNEL.freeze(self._runners[action.job], action.duration_ms / 1_000)

    def kill_runner(self, action):
        self._killed.add(self._runners[action.job])
        self.stop_runner(action)

    def stop_runner(self, action):
        self._restart([self._runners[action.job]], action.duration_ms)

    def downtime(self, action):
        self._killed.update(self._schedulers)
        self._restart(list(self._schedulers), action.duration_ms)

    def deploy(self, action):
        for name in list(self._schedulers):
            self._restart([name], 500)

    def _restart(self, names, downtime_ms):
        leaving = {name: self._schedulers.pop(name) for name in names if name in self._schedulers}
        for name, scheduler in leaving.items():
            scheduler.stop(timeout=0 if name in self._killed else 5)
        sleep_ms(downtime_ms)
        for _ in leaving:
            self._start()


def run_day(plan, store_arguments):
    from leaselib import overview

    def log_when_calm(kind):
        world.last_activity_ms = now_ms()
        wait_until(lambda: now_ms() > world.last_activity_ms + CALM_MS and not any(one.is_alive() for one in threads))
        with contextlib.closing(world.connect("operator", 0)) as store:
            world.log(kind, listed=[job.name for job in overview(store) if job.failed or job.failed_slots or job.lost])

    world = ReminderWorld(plan, store_arguments)
    logging.getLogger("leaselib").addHandler(ErrorLog(world))
    site = Site(world)
    threads = [threading.Thread(target=site.perform, args=(action,)) for action in plan.actions]
    for action, thread in zip(plan.actions, threads, strict=True):
        sleep_ms(action.at_ms - now_ms())
        if action.during:
            world.waiting[action.during, action.job].append(thread)
        else:
            thread.start()
    log_when_calm("evening")
    world.is_evening = True
    for thread in world.waiting.pop(("evening", None), ()):
        thread.start()
        thread.join()
    site.repair()
    log_when_calm("end")
    world.log_runs()
    return world.journal


def main(seed, action_indexes, *store_arguments):
    virtual_threads.install(seed)
    install_deliberate_bug()
    KERNEL.delay_probability = 0
    with contextlib.redirect_stdout(io.StringIO()):
        journal = run_day(make_reminder_plan(int(seed)).keeping(json.loads(action_indexes)), store_arguments)
    print(json.dumps(journal))
    virtual_threads.exit_process()


if __name__ == "__main__":
    main(*sys.argv[1:])
