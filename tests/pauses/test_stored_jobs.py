"""Pauses of stored jobs and of their handlers, through the public interface."""

from datetime import UTC, datetime, timedelta

import pytest

from leaselib import At, Every, MemoryStore, Scheduler, overview
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.requests import PutEntry
from leaselib.testing import Simulation

START = datetime(2030, 1, 1, tzinfo=UTC)
SOON = At(START + timedelta(minutes=1))


def test_job_that_is_created_paused_waits_for_its_resume():
    scheduler = Scheduler("memory://")
    scheduler.handler("send")(lambda: None)
    with Simulation(scheduler, at=START) as simulation:
        scheduler.put_job("job", "send", At(START), paused=True)
        simulation.advance(hours=2)
        assert simulation.store.runs("job") == []
        scheduler.resume("job")
        simulation.advance()
        assert [job.name for job in scheduler.find_jobs(state="finished")] == ["job"]


@pytest.mark.parametrize(("handler", "message"), [("send", None), ("sned", "Did you mean 'send'")])
def test_handler_pause_warns_if_it_may_have_no_effect(caplog, handler, message):
    store = MemoryStore()
    report = InstanceInfo("api-1", "0.1.0", 4, 0, group="group", handlers=("send",))
    store.send_request(PutEntry(EntryKind.INSTANCES, report.entry_name, report.encode()))
    store.pause(handler=handler)
    assert [message in logged for logged in caplog.messages] == ([] if message is None else [True])


@pytest.mark.parametrize("pause_count", [1, 2])
@pytest.mark.parametrize("target", [{"handler": "mail"}, {"job": "stored"}, {"job": "in code"}, {}])
def test_slots_that_were_missed_before_a_pause_are_lost(target, pause_count):
    job = target.get("job", "stored")
    scheduler = Scheduler("memory://")
    scheduler.handler("mail")(lambda: None)
    scheduler.add(lambda: None, Every(minutes=10), name="in code")
    with Simulation(scheduler, at=START) as simulation:
        scheduler.put_job("stored", "mail", Every(minutes=10))
        simulation.advance(minutes=11)
        simulation.kill()
        simulation.advance(minutes=34)
        simulation.store.pause(**target)
        simulation.advance(minutes=20)
        if pause_count == 2:
            simulation.store.pause(**target, until="1h")
        simulation.store.resume(**target)
        simulation.start()
        simulation.advance(seconds=10)
        (view,) = overview(simulation.store, [job])
    assert [(lost.reason, lost.first - START, lost.count) for lost in view.lost] == [
        ("missed", timedelta(minutes=20), 3 if target else 5)  # A pause of all jobs only extends the downtime.
    ]


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["resume", "until"])
def test_paused_handler_delays_its_one_offs_and_skips_its_recurring_slots(ending):
    scheduler = Scheduler("memory://")
    runs = []
    for handler in ("mail", "sms"):
        scheduler.handler(handler)(lambda ctx: runs.append((ctx.job, (simulation.now - START).seconds // 60)))
    with Simulation(scheduler, at=START) as simulation:
        scheduler.put_jobs([("before", "mail", SOON), ("recurring", "mail", Every(minutes=4))])
        simulation.advance()
        simulation.store.pause(handler="mail", until=timedelta(minutes=10) if ending == "until" else None)
        scheduler.put_jobs([("after", "mail", SOON), ("other", "sms", SOON)])
        simulation.advance(minutes=10)
        if ending == "resume":
            simulation.store.resume(handler="mail")
        simulation.advance(minutes=3)
    assert sorted(runs) == [("after", 10), ("before", 10), ("other", 1), ("recurring", 12)]


def test_resume_with_bulk_only_keeps_a_pause_of_one_job():
    scheduler = Scheduler("memory://")
    for name in ("own", "bulk"):
        scheduler.put_job(name, "send", Every(hours=1))
    scheduler.pause("own")
    scheduler.pause()
    scheduler.resume(bulk_only=True)
    assert [scheduler.get_job(name).paused for name in ("own", "bulk")] == [True, False]
