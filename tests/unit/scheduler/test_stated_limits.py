"""An option has the range that the manual states, wherever it is given."""

from datetime import timedelta

import pytest

from leaselib import At, ConfigurationError, Scheduler
from leaselib.testing import Simulation

CENTURY = timedelta(days=36_500)


@pytest.mark.parametrize(
    "use",
    [
        lambda count: Scheduler("memory://", max_workers=count),
        lambda count: Scheduler("memory://").handler("mail", max_workers=count)(lambda: None),
    ],
    ids=["scheduler", "handler"],
)
def test_max_workers(use):
    use(4_096)
    with pytest.raises(ConfigurationError, match="at most 4096"):
        use(4_097)


def test_delay_of_enqueue(store):
    scheduler, before = Scheduler(store), store.now() - timedelta(seconds=5)  # The client estimates the store's time.
    job = scheduler.get_job(scheduler.enqueue("mail", delay=CENTURY))
    assert job.schedule.when >= before + CENTURY
    for delay in (-1, CENTURY + timedelta(seconds=1), "9999999 days", float("inf")):
        with pytest.raises(ConfigurationError, match=r"delay must be .* from 0 seconds to 100 years"):
            scheduler.enqueue("mail", delay=delay)


def test_delay_of_enqueue_cannot_pass_the_last_year():
    scheduler = Scheduler("memory://")
    with Simulation(scheduler, at=At("9998-06-01T00:00Z").when):
        with pytest.raises(ConfigurationError, match="before the year 9999"):
            scheduler.enqueue("mail", delay=CENTURY)
        assert list(scheduler.find_jobs()) == []
