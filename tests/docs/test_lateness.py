"""The times in the table of `catch_up`, `max_late` and `jitter` are right. A `Simulation` would apply no jitter."""

import re

import pytest

from leaselib import Every
from leaselib._engine.core import InstanceSettings, Timing, WorkerCapacity
from leaselib._jobs.config.options import job_options
from leaselib._util.clock import from_ms, to_ms
from tests.docs import pages
from tests.support.harness import START_MS, JobSpec, Work, World
from tests.support.harness.core_scenarios import MINUTE_MS

SLOT_MS = START_MS + 10 * MINUTE_MS
"""Stands for the table's 02:00."""
MARGIN_MS = 5_000
ROWS = re.findall(r"(?m)^\| (.+) \| (02:.+) \| (.+) \| (.+) \|$", pages.read("configuration.md"))


def time_ms(cell):
    """Convert a time of the table to the world's clock."""
    hour, minute, second = map(int, re.match(r"(\d\d):(\d\d)(?::(\d\d))?", cell).groups("0"))
    if cell.endswith("the next day"):
        hour += 24
    return SLOT_MS + ((hour - 2) * 60 + minute) * MINUTE_MS + second * 1000


class Site(World):
    """A site whose daily job has the options in a cell of the table."""

    def __init__(self, cell):
        super().__init__()
        options = eval(f"dict({''.join(pages.code_spans(cell))})")
        self.job = JobSpec("job", Every(days=1, start=from_ms(SLOT_MS)), job_options(options))

    def start(self, name):
        """Start an instance that has one thread, and waits out nearly all of each jitter."""
        timing = Timing(poll_interval_ms=10_000).with_poll_interval(MINUTE_MS)
        settings = InstanceSettings(name, WorkerCapacity(1), timing, info={"since": self.store_ms})
        return self.instance(self.job, name=name, workers=settings, share=0.99)

    def advance_to(self, time_ms):
        self.advance(time_ms - self.now_ms)

    def outcome(self):
        """Wait beyond every `max_late`, and return whether the slot has run and whether it is listed as lost."""
        self.advance(25 * MINUTE_MS)
        return self.run(SLOT_MS) is not None, "lost" in self.metadata()


just_before_and_after = pytest.mark.parametrize(
    ("offset_ms", "outcome"), [(-MARGIN_MS, (True, False)), (MARGIN_MS, (False, True))], ids=["before", "after"]
)


def test_every_row_is_checked():
    assert [options.strip("`") for options, *_ in ROWS] == ["The defaults", *pages.table("configuration.md", "Options")]


@pytest.mark.parametrize(("options", "limit"), [(options, limit) for options, limit, _, _ in ROWS])
def test_normal_start(options, limit):
    site = Site(options)
    site.start("a")
    assert site.outcome() == (True, False)
    assert to_ms(site.run(SLOT_MS).started_at) - SLOT_MS == pytest.approx(time_ms(limit) - SLOT_MS, rel=0.02)


@pytest.mark.slow
@just_before_and_after
@pytest.mark.parametrize(("options", "limit"), [(options, limit) for options, _, limit, _ in ROWS])
def test_wait_for_a_thread(options, limit, offset_ms, outcome):
    site = Site(options)
    free_ms = time_ms(limit) + offset_ms
    site.work = lambda instance, attempt: Work(free_ms - site.now_ms) if attempt.record.job == "long" else Work()
    before_the_slot = Every(weeks=1, start=from_ms(SLOT_MS - MINUTE_MS))
    site.start("a").add(JobSpec("long", before_the_slot, job_options({"lease": 3600, "heartbeat": 600})))
    site.advance_to(free_ms)
    assert site.outcome() == outcome


@pytest.mark.slow
@just_before_and_after
@pytest.mark.parametrize(("options", "limit"), [(options, limit) for options, _, _, limit in ROWS])
def test_start_after_downtime(options, limit, offset_ms, outcome):
    site = Site(options)
    old = site.start("old")
    site.advance(MINUTE_MS)
    old.kill()
    site.advance_to(time_ms(limit) + offset_ms)
    site.start("new")
    assert site.outcome() == outcome
