"""A bad day on which every repair is `rerun --missing`, and is judged against the plan that it prints.

It adds a function without `ctx`, late returns, interrupted extra runs, slow reruns and a second operator. The functions
count their own work, whatever the store records.
"""

import json
from collections import Counter, defaultdict
from contextlib import closing, contextmanager
from pathlib import Path
from unittest import mock

from leaselib import Every, MemoryStore, SQLiteStore, open_store, overview
from tests.missing_work.bad_days.bad_day import INTERVAL, MAX_REPAIR_ROUNDS, Application, Day
from tests.support.clocks.frozen_clock import freeze_clock
from tests.support.clocks.virtual_stores import REAL_TIMEOUT_S

DIGEST_SCHEDULE = Every(3 * INTERVAL)


class ApplicationWithDigest(Application):
    def __init__(self, *, stored):
        super().__init__(stored=stored)
        self.before_report = lambda ctx: None
        if stored:
            self.scheduler.handler("digest", around=[])(self.digest)
        else:
            self.scheduler.add(self.digest, DIGEST_SCHEDULE, around=[])
        self.digests = []

    def put_recurring_jobs(self):
        super().put_recurring_jobs()
        if self._stored:
            self.scheduler.put_job("digest", "digest", DIGEST_SCHEDULE)

    def digest(self):
        if self.is_broken:
            raise ConnectionError("The service is down.")
        self.digests.append(DIGEST_SCHEDULE.latest(self.scheduler.store.now()))

    def report(self, ctx):
        self.before_report(ctx)
        super().report(ctx)


class PlannedDay(Day):
    """`seen` counts the situations that the day has reached."""

    application = ApplicationWithDigest

    def __init__(self, seed):
        super().__init__(seed)
        self.seen = Counter()
        self._problems = defaultdict(list)
        self._mishap = None
        self._results = None
        self._rerun_slots = set()
        self.app.before_report = self._before_report

    @contextmanager
    def on_store(self, url, clock_file=None):
        """Let a real store, on the simulation's clock, answer all requests."""
        clock = self.simulation._clock
        store = (
            open_store(url)
            if clock_file
            else SQLiteStore(url.removeprefix("sqlite:///"), clock=clock, synchronous="NORMAL")
        )

        def execute(_, requests, timeout):
            if clock_file:
                freeze_clock(Path(clock_file), clock.wall_ms())
            return connection.execute(requests, REAL_TIMEOUT_S)

        with (
            closing(store),
            closing(store._open_connection()) as connection,
            mock.patch.object(MemoryStore, "execute", execute),
        ):
            yield store

    def steps(self):
        return [*super().steps(), self.downtime, self.late_return, self.interrupted_extra_run]

    def late_return(self):
        self._mishap = self._outlast_a_cancellation
        self.simulation.advance(INTERVAL)
        self._mishap = None

    def interrupted_extra_run(self):
        self._mishap = self._crash
        self.command("run", "report", "--detach")
        if self._mishap is None:
            self.simulation.start()
        self._mishap = None
        self.simulation.advance(INTERVAL)

    def _outlast_a_cancellation(self, ctx):
        self.seen["late return"] += 1
        store = self.simulation.store
        self.app.cancelled.add((ctx.job, ctx.slot))
        (run,) = store.cancel("report")
        self.simulation.advance(seconds=70)
        store.cancel("report", run.slot)  # This closes the expired run, as a backup would.

    def _crash(self, ctx):
        self.seen["interrupted extra run"] += 1
        self.simulation.kill()

    def downtime(self):
        for instance in self.simulation._cluster.running_instances():
            self.simulation.kill(instance.runner)
        self.simulation.advance(minutes=self.random.uniform(1, 12))
        for _ in range(self._instance_count):
            self.simulation.start()

    def _before_report(self, ctx):
        mishap, self._mishap = self._mishap, None
        if mishap is not None:
            mishap(ctx)
        elif self._results is not None and ctx.reason == "manual":
            is_cancelled = (ctx.job, ctx.slot) in self.app.cancelled and ctx.slot not in self._rerun_slots
            if is_cancelled or Every(INTERVAL).latest(ctx.slot) != ctx.slot:
                self._problems["cancelled or extra run repeated"].append(ctx.slot)
            self._rerun_slots.add(ctx.slot)  # If this rerun is cancelled, the slot stays missing.
            if self.random.random() < 0.1:
                self._outlast_a_cancellation(ctx)
            else:
                self.simulation.advance(seconds=self.random.choice([0, 0, 25]))

    def _repair(self):
        result = self.app.flask.test_cli_runner().invoke(
            args=["leaselib", "rerun", "--missing", "--json"], catch_exceptions=False
        )
        print(f"{self.simulation.now:%H:%M:%S} $ rerun --missing\n{result.output}")
        self._results.append(json.loads(result.stdout))

    def early_repair(self):
        """Repair, perhaps beside a second operator. Check the calls against the plans, and return their number."""
        store, events = self.simulation.store, self.simulation.events
        wait, first_event = store._wait_for_reruns, len(events)
        lets_rival_in = iter([False] * self.random.randrange(4) + [True])

        def wait_or_let_a_rival_in(seconds):
            if next(lets_rival_in, False):
                self.seen["two repairs"] += 1
                self._repair()
            wait(seconds)

        self._results = results = []
        with mock.patch.object(store, "_wait_for_reruns", wait_or_let_a_rival_in):
            self._repair()
        self._results = None
        starts = [event for event in events[first_event:] if (event.name, event.reason) == ("start", "manual")]
        calls = Counter(event.job.partition(":")[0] for event in starts)
        announced = Counter()
        for result in results:
            for row in result["plan"]:
                announced[row["handler"] or row["job"]] += row["calls"]
                self.seen[row["rule"]] += 1
            self.seen["displaced"] += len(result["overlapped"])
        self._problems["call outside the plan"] += (calls - announced).items()
        return calls.total()

    def follow_advice(self):
        """Repair until nothing is left, and name the cancelled slots. A repeat may redo only what was displaced."""
        began = self.simulation.now
        self.early_repair()
        for _ in range(MAX_REPAIR_ROUNDS):
            earlier = set(self.app.reports)
            calls = self.early_repair()
            displaced = [slot for slot in set(self.app.reports) & self._rerun_slots - earlier if slot >= began]
            if calls > len(displaced):
                self._problems["second repair made other calls"].append(calls)
            if not calls:
                break
        for slot in self._listed_cancellations():
            self.command("rerun", "report", slot.isoformat())
        return "leaselib rerun" not in self.command("status")

    def _listed_cancellations(self):
        (view,) = overview(self.simulation.store, ["report"])
        slots = sorted(slot for job, slot in self.app.cancelled if job == "report")
        return [
            slot
            for slot in slots
            if slot in view.failed_slots or any(one.first <= slot <= one.last for one in view.lost)
        ]

    def _count_work(self):
        repeated = [slot for slot, count in Counter(self.app.digests).items() if count > 1]
        return super()._count_work() | self._problems | {"digest repeated": repeated}
