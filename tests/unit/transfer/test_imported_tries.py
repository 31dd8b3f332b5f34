"""A one-off has one `ctx.slot` in all its tries and reruns, also in a store into which it has been imported."""

import pytest

from leaselib import At, Scheduler
from leaselib.testing import Simulation
from tests.support.operators.transfer import export, load


@pytest.mark.parametrize("reruns_before_the_export", [0, 1])
@pytest.mark.parametrize("tries", [1, 3])
def test_rerun_after_an_import_has_the_one_offs_slot(tries, reruns_before_the_export):
    scheduler, slots = Scheduler("memory://"), []

    @scheduler.handler(retry_on=OSError, tries=tries, retry_delay="1min")
    def charge(ctx):
        slots.append(ctx.slot)
        raise OSError

    with Simulation(scheduler, raise_errors=False) as old:
        time = old.store.now()
        scheduler.put_job("charge:1", "charge", At(time))
        old.advance(minutes=10)
        for _ in range(reruns_before_the_export):
            scheduler.rerun("charge:1")
            old.advance(minutes=10)
        text, now = export(old.store), old.store.now()
    calls_before = len(slots)
    with Simulation(scheduler, at=now, raise_errors=False) as new:
        load(new.store, text)
        new.advance(minutes=1)
        scheduler.rerun("charge:1")
        new.advance(minutes=1)
    assert len(slots) > calls_before >= tries
    assert set(slots) == {time}
