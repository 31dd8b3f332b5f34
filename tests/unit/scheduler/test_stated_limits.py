"""An option has the range that the manual states, wherever it is given."""

from datetime import timedelta

import pytest

from leaselib import ConfigurationError, Scheduler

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
