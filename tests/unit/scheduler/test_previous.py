"""`ctx.previous` is the last successful run before the slot."""

from datetime import UTC, datetime, timedelta

import pytest

from leaselib import ConfigurationError, Scheduler, StoreError
from leaselib.testing import FakeContext, Simulation

START = datetime(2027, 1, 4, 0, 30, tzinfo=UTC)


def hourly(handler, **options):
    scheduler = Scheduler("memory://", **options)
    scheduler.every(hours=1, name="export")(handler)
    return scheduler, Simulation(scheduler, at=START, raise_errors=False)


@pytest.mark.slow
@pytest.mark.parametrize(
    "history_size",
    [
        0,
        1,
        3,
        100,
    ],
)
def test_last_success_survives_trimming_even_if_no_run_has_asked_for_it(history_size):
    seen = []

    def export(ctx):
        if 3 <= ctx.slot.hour < 22:
            raise ConnectionError
        if ctx.slot.hour >= 22:
            seen.append((ctx.previous.slot.hour, ctx.previous.result))
        return ctx.slot.hour * 10

    _, simulation = hourly(export, history_size=history_size)
    with simulation:
        simulation.advance(hours=23)
    assert seen == [(2, 20), (22, 220)]


def test_reruns_do_not_count_and_see_the_run_before_their_own_slot():
    seen = []
    scheduler, simulation = hourly(lambda ctx: seen.append((ctx.slot.hour, ctx.previous and ctx.previous.slot)))
    with simulation:
        simulation.advance(hours=3)
        scheduler.rerun("export", START.replace(hour=2, minute=0))
        simulation.advance(hours=1)
    slots = {hour: START.replace(hour=hour, minute=0) for hour in (1, 2, 3)}
    assert seen == [(1, None), (2, slots[1]), (3, slots[2]), (2, slots[1]), (4, slots[3])]


def test_store_is_read_only_on_demand_and_a_brief_outage_is_retried(monkeypatch):
    seen = []
    reads = []

    def export(ctx):
        if ctx.slot.hour == 2:
            seen.extend([ctx.previous.slot.hour, ctx.previous.slot.hour])

    def unreliable_runs(*arguments):
        reads.append(arguments)
        if len(reads) == 1:
            raise StoreError("Connection reset.", transient=True)
        return type(simulation.store).runs(simulation.store, *arguments)

    _, simulation = hourly(export)
    with simulation:
        monkeypatch.setattr(simulation.store, "runs", unreliable_runs)
        simulation.advance(hours=3)
    assert (seen, len(reads)) == ([1, 1], 2)


def test_fake_context():
    assert FakeContext().previous is None
    previous = FakeContext(slot=START, previous=START - timedelta(days=1), previous_result={"id": 7}).previous
    assert (previous.slot, previous.status, previous.result) == (START - timedelta(days=1), "success", {"id": 7})
    assert FakeContext(slot=START, previous=previous).previous is previous
    with pytest.raises(ConfigurationError, match="before slot"):
        FakeContext(slot=START, previous=START)
