"""A `World` with one job, in which all times and slots are seconds after the job's first slot."""

from leaselib import Every
from leaselib._jobs.config.options import job_options
from leaselib._util.clock import from_ms, to_ms
from tests.support.harness import START_MS, JobSpec, Work, World

LEASE = 30
HEARTBEAT = 5
HOUR = 3_600
_ZERO_MS = START_MS + 1_000


def date_of(time):
    return from_ms(_ZERO_MS + round(time * 1000))


def _time_of(time_ms):
    return (time_ms - _ZERO_MS) / 1000


class OneJob:
    """A job and its instances. By default, it is hourly, and its handler runs until it is told to stop.

    Attributes:
        work: What the handler does in the attempts that start from now on.
    """

    def __init__(self, *, is_stored):
        self.world = World()
        self.world.work = lambda instance, attempt: self.work
        self.work = Work(10**9, abort_delay_ms=0)
        self._is_stored = is_stored
        self._schedule = self._options = None

    # Actions

    def define(self, every=HOUR, *, first_slot=0, end=None, **options):
        """Set the schedule, and the options of the instances that start from now on."""
        self._schedule = Every(every, start=date_of(first_slot), end=None if end is None else date_of(end))
        self._options = {"jitter": 0, **options}
        if self._is_stored:
            self.world.store.put_job("job", "send", self._schedule)

    def start_instance(self, *, share=0.5, threads=4, after=()):
        """Start an instance. Its random delays lie at `share` of their range, or anywhere if that is None.

        It adds the job after the other jobs in `after`.
        """
        jobs = [] if self._is_stored else [JobSpec("job", self._schedule, job_options(self._options))]
        name = f"i{len(self.world.instances)}"
        instance = self.world.instance(*after, *jobs, name=name, workers=threads, share=share)
        if self._is_stored:
            instance.add_handler(function=lambda ctx: None, **self._options)
        return instance

    def start_first_run(self, every=HOUR, *, backups=0, **options):
        """Define the job, let an instance start its first slot at 0 s, and return that runner.

        The backups draw the longest possible delays.
        """
        self.define(every, **options)
        runner = self.start_instance(share=0.0)
        for _ in range(backups):
            self.start_instance(share=1.0)
        self.advance_to(0)
        assert self.runner() is runner
        return runner

    def end_lease_at(self, time, fault):
        """Kill or stop the runner of slot 0, so that its lease ends at a time. For a kill, use a multiple of 5 s."""
        runner = self.runner()
        if fault == "kill":
            self.advance_to(time - LEASE)
        else:
            self.advance_to(time)
            runner.stop()
            self.advance(0)
        runner.kill()
        assert self.lease_end() == time

    def advance(self, seconds):
        self.world.advance(round(seconds * 1000))

    def advance_to(self, time):
        assert time >= self.now
        self.advance(time - self.now)

    # Observations

    @property
    def now(self):
        return _time_of(self.world.now_ms)

    def run(self, slot=0):
        return self.world.store.get("job", date_of(slot))

    def runner(self, slot=0):
        return self.world.instances[self.run(slot).runner]

    def lease_end(self):
        return _time_of(to_ms(self.run().lease_end))

    def events(self, name):
        """Return the time and the event for each of the job's events of one kind, from all instances, in order."""
        found = []
        for instance in self.world.instances.values():
            for at_ms, event in instance.emitted:
                if (event.job, event.name) == ("job", name):
                    found.append((_time_of(at_ms), event))
        return sorted(found, key=lambda entry: entry[0])

    def starts(self):
        """Return the slot and the reason of each attempt, in the order of their starts."""
        return [(_time_of(event.slot_ms), event.reason) for _, event in self.events("start")]

    def start_times(self):
        return [time for time, _ in self.events("start")]

    def overlaps(self):
        """Return the slots that any instance has skipped as an overlap."""
        return sorted({_time_of(event.slot_ms) for _, event in self.events("skip") if event.reason == "overlap"})

    def expect_takeover(self):
        """Assert that exactly one next attempt of slot 0 starts, within two heartbeats after the lease has ended."""
        attempt, lease_end = self.run().attempt, self.lease_end()
        self.advance_to(lease_end + 2 * HEARTBEAT)
        times = [time for time, event in self.events("start") if event.attempt == attempt + 1]
        assert len(times) == 1
        assert times[0] >= lease_end
