"""Jobs, handler behaviour and randomness for the harness's instances."""

import random
from dataclasses import dataclass
from typing import NamedTuple

from leaselib._jobs.config.options import JobOptions, job_options
from leaselib._util.clock import from_ms
from leaselib.schedules import Every, Schedule

START_MS = 1_699_999_200_000
"""Virtual time starts on the hour."""


class JobSpec(NamedTuple):
    """A job as a program registers it."""

    name: str
    schedule: Schedule
    options: JobOptions


def spec(name="job", every=60, **options):
    """Return a job with an interval in seconds. It has no jitter by default."""
    return JobSpec(name=name, schedule=Every(every), options=job_options({"jitter": 0, **options}))


@dataclass(frozen=True)
class Work:
    """A scripted handler that returns, or raises `error`, after `duration_ms`.

    It raises `abort_delay_ms` after being told to stop. With None it ignores the signal.
    """

    duration_ms: int = 0
    error: str | None = None
    abort_delay_ms: int | None = None


class SeededRandom:
    """A reproducible random source. If `share` is set, every draw lies at that fraction of its range."""

    def __init__(self, seed, share=None):
        self._random = random.Random(seed)
        self._seed = seed
        self._token_count = 0
        self.share = share

    def uniform(self, low, high):
        if self.share is None:
            return self._random.uniform(low, high)
        return low + self.share * (high - low)

    def token(self):
        self._token_count += 1
        return f"{self._seed}-{self._token_count}"


class LocalTimes(Every):
    """An interval in local time, according to time zone data in which the zone is `behind_ms` behind UTC."""

    def __init__(self, seconds, behind_ms):
        super().__init__(seconds)
        object.__setattr__(self, "behind_ms", behind_ms)

    def next_ms(self, after_ms):
        next_ms = super().next_ms(after_ms - self.behind_ms)
        return None if next_ms is None else next_ms + self.behind_ms

    def latest_ms(self, at_ms):
        return super().latest_ms(at_ms - self.behind_ms) + self.behind_ms

    def count_ms(self, first_ms, last_ms, limit):
        return super().count_ms(first_ms - self.behind_ms, last_ms - self.behind_ms, limit)

    def local(self, slot_ms):
        return f"{from_ms(slot_ms - self.behind_ms):%Y-%m-%dT%H:%M:%S} America/Vancouver"
