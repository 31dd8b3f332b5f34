"""During a deploy that changes a handler's arguments, "cannot run" is said only while it is true."""

from contextlib import ExitStack

import pytest

from leaselib import At, Every
from leaselib._leases.requests import UpdateJobMetadata
from tests.missing_work.cli.shop import Shop
from tests.support.records.stored_runs import state_of

pytestmark = pytest.mark.slow


@pytest.fixture(params=["one-off", "recurring"])
def shop(request, capsys):
    """Return a shop whose job is due, and has an argument that its handler lacks."""
    with ExitStack() as stack:
        shop = Shop(stack, capsys, 0, "stored")
        now = shop.simulation.now
        schedule = At(now) if request.param == "one-off" else Every(days=1, start=now)
        deploy(shop)
        shop.scheduler.put_job("job", "work", schedule, kwargs={"locale": "de"})
        roll_back(shop)
        shop.simulation.advance(10)
        assert "cannot run" in shop.command("status")
        yield shop


def deploy(shop):
    shop.scheduler.handler("work", replace=True)(lambda ctx, locale: shop._work(ctx.slot))


def roll_back(shop):
    shop.scheduler.handler("work", replace=True)(lambda ctx: None)


def write_late_note(shop):
    """Do what an old instance can do after a new one has started the job."""
    note = [state_of(shop.store, "job").facts.version, "It lacks an argument."]
    shop.store.send_batch([UpdateJobMetadata.of("job", {"unrunnable": note}, {})], 10)
    assert state_of(shop.store, "job").facts.unrunnable_cause


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize("has_late_note", [False, True])
def test_job_that_has_run_since_is_not_said_to_wait(shop, fails, has_late_note):
    shop.fails = lambda slot: fails and len(shop.calls) == 1
    deploy(shop)
    shop.simulation.advance(minutes=2)
    assert len(shop.calls) == 1
    assert state_of(shop.store, "job").facts.unrunnable_cause is None
    if has_late_note:
        write_late_note(shop)
    assert "cannot run" not in shop.command("status")
    assert "wait for" not in shop.repair()
    assert (len(shop.calls), shop.missing) == (1 + fails, 0)


def test_repair_after_a_rollback_ends_and_says_that_its_call_waits(shop):
    shop.fails = lambda slot: True
    deploy(shop)
    shop.simulation.advance(minutes=2)
    roll_back(shop)
    assert "wait for an instance" in shop.repair()
    assert "cannot run" in shop.command("status")
