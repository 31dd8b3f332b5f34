"""An instance that may be the dead runner's own restart gets no precedence, unless the run would otherwise be lost."""

import pytest

from leaselib import Every
from leaselib._util.clock import to_ms
from tests.support.harness import START_MS, Work, World, spec
from tests.support.plugins.tiers import slow_except

HOUR_MS = 3_600_000
both_kinds = pytest.mark.parametrize("kind", ["code", "stored"])


class Site:
    """The run of a job's first slot is in progress on `runner`, and never ends by itself."""

    def __init__(self, kind, *, others, every=3_600, seed=1):
        self.world = world = World(seed)
        self._kind, self._every = kind, every
        self.slot_ms = START_MS + every * 1_000
        world.work = lambda instance, attempt: Work(HOUR_MS)
        world.advance(every * 1_000 - 20_000)
        if kind == "stored":
            world.store.put_job("job", "send", Every(every))
        self.runner = self.start("runner")
        world.advance(22_000)
        self.others = [self.start(f"other-{number}") for number in range(others)]

    def start(self, name):
        jobs = [spec(every=self._every, catch_up=0)] if self._kind == "code" else []
        instance = self.world.instance(*jobs, name=name, share=None)
        instance.add_handler()
        return instance

    @property
    def run(self):
        return self.world.run(self.slot_ms)

    def advance_past_the_lease(self, by_ms):
        self.world.advance(to_ms(self.run.lease_end) - self.world.store_ms + by_ms)


@both_kinds
@pytest.mark.slow
def test_restart_wins_no_more_takeovers_than_its_share(kind):
    winners = []
    for seed in range(12):
        site = Site(kind, others=4, seed=seed)
        site.world.advance(10_000 + 137 * seed)
        site.runner.kill()
        site.world.advance(1_000)
        site.start("restart")
        site.advance_past_the_lease(11_000)
        assert site.run.attempt == 2
        winners.append(site.run.runner)
    assert winners.count("restart") <= 6


@both_kinds
def test_lone_restart_takes_over_as_soon_as_the_lease_ends(kind):
    site = Site(kind, others=0)
    site.runner.kill()
    site.world.advance(1_000)
    site.start("restart")
    site.advance_past_the_lease(10)
    assert (site.run.attempt, site.run.runner) == (2, "restart")


@both_kinds
@pytest.mark.parametrize("seed", slow_except(range(4), 0))
def test_restart_of_all_instances_resumes_the_run_before_the_next_slot(kind, seed):
    site = Site(kind, others=2, every=60, seed=seed)
    site.world.advance(26_000)
    for instance in (site.runner, *site.others):
        instance.kill()
    site.world.advance(1_000 + 700 * seed)
    site.start("restart")
    assert 0 < site.slot_ms + 60_000 - to_ms(site.run.lease_end) <= 5_000
    site.advance_past_the_lease(15_000)
    assert (site.run.status, site.run.attempt) == ("running", 2)


def test_restart_of_all_instances_resumes_a_stored_job_with_the_next_poll_if_its_next_slot_is_far():
    site = Site("stored", others=1, every=120)
    site.world.advance(5_000)
    for instance in (site.runner, *site.others):
        instance.kill()
    site.world.advance(1_000)
    site.start("restart")
    site.advance_past_the_lease(1_300)
    assert (site.run.attempt, site.run.runner) == (2, "restart")


def test_restart_does_not_go_first_if_the_lease_outlasts_the_next_slot():
    site = Site("code", others=1, every=60)
    site.world.advance(40_000)
    site.runner.kill()
    site.world.advance(1_000)
    site.start("restart")
    site.advance_past_the_lease(10)
    assert (site.run.attempt, site.run.runner) == (2, "other-0")
