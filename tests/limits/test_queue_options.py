"""How a program declares queues, and which of them an instance runs."""

import threading

import pytest

from leaselib import At, ConfigurationError, Every, MemoryStore, Scheduler
from leaselib._jobs.config.queues import chosen_queues
from leaselib._jobs.fleet.members import queues_of
from leaselib._leases.formats.presence import QueueReport
from leaselib.testing import Simulation
from tests.support.waiting import until

QUEUES = {"mail": {"concurrency": 2, "rate": "1/min"}, "exports": {}}


def nothing():
    pass


def new_scheduler():
    return Scheduler("memory://", queues=QUEUES)


@pytest.mark.parametrize(
    ("queues", "complaint"),
    [
        (["mail"], "dict of dicts"),
        ({"mail": 4}, "dict of dicts"),
        ({"": {}}, "queue must be"),
        ({"mail": {"concurency": 4}}, "concurrency"),
        ({"mail": {"concurrency": 0}}, "concurrency"),
        ({"mail": {"rate": "fast"}}, "rate must be"),
    ],
)
def test_invalid_declaration_is_refused(queues, complaint):
    with pytest.raises(ConfigurationError, match=complaint):
        Scheduler("memory://", queues=queues)


@pytest.mark.parametrize(
    ("register", "complaint"),
    [
        (lambda one: one.handler(queue="export")(nothing), "not declared.*Did you mean 'exports'"),
        (lambda one: one.every(5, queue="export")(nothing), "not declared.*Did you mean 'exports'"),
        (lambda one: one.every(5, queue="mail")(nothing), "apply only to handlers"),
        (lambda one: one.handler(queue="mail", rate="1/s")(nothing), "cannot have their own"),
        (lambda one: one.handler(queue="mail", concurrency=1)(nothing), "cannot have their own"),
        (lambda one: one.enqueue("send", queue="mail"), "Pass it to @scheduler.handler"),
        (lambda one: one.put_job("job", "send", Every(5), queue="mail"), "queue"),
    ],
)
def test_queue_that_would_have_no_effect_is_refused(register, complaint):
    scheduler = new_scheduler()
    scheduler.handler("send")(nothing)
    with pytest.raises(ConfigurationError, match=complaint):
        register(scheduler)


def test_handlers_take_turns_within_the_rate_of_their_queue_and_others_are_not_limited():
    scheduler, calls = new_scheduler(), []
    for name, queue in (("news", "mail"), ("reset", "mail"), ("export", "exports")):
        scheduler.handler(name, queue=queue)(lambda name=name: calls.append(name))
    with Simulation(scheduler) as simulation:
        for name in ("news", "reset", "export") * 5:
            scheduler.enqueue(name)
        simulation.advance(minutes=3, seconds=30)
    assert sorted(calls) == ["export"] * 5 + ["news"] * 2 + ["reset"] * 2


class RecordingScheduler(Scheduler):
    calls: list[str]


@pytest.fixture
def start():
    """Return a function that starts a scheduler as a worker command with these queues would."""
    store, schedulers = MemoryStore(), []

    def start(*queues):
        scheduler = RecordingScheduler(store, queues=QUEUES, jitter=0, poll_interval=0.02)
        scheduler.calls = []
        for queue in ("default", "exports"):
            scheduler.handler(f"{queue}_handler", queue=queue)(lambda queue=queue: scheduler.calls.append(queue))
            scheduler.add(nothing, At("2090-01-01 00:00Z"), name=f"{queue}_job", queue=queue)
        schedulers.append(scheduler)
        chosen_queues.update(queues)
        try:
            return scheduler.start()
        finally:
            chosen_queues.clear()

    yield start
    for scheduler in schedulers:
        scheduler.stop()


@pytest.mark.slow
@pytest.mark.parametrize("queues", [(), ("exports",), ("mail", "exports")])
def test_job_waits_for_an_instance_with_its_queue(start, queues):
    small = start("default")
    small.enqueue("exports_handler")
    small.enqueue("default_handler")
    until(lambda: small.calls, "the job of the default queue")
    big = start(*queues)
    until(lambda: big.calls, "the export")
    assert (small.calls, big.calls) == (["default"], ["exports"])


@pytest.mark.parametrize(("queue", "outcome"), [("default", "would never run"), ("exports", "rang")])
def test_handler_can_set_a_timer_only_in_a_queue_of_its_process(start, queue, outcome):
    worker, outcomes = start("exports"), []
    worker.on("failed", lambda event: outcomes.append(event.error))

    def set_timer():
        worker.add(lambda: outcomes.append("rang"), At(worker.store.now()), name="timer", queue=queue, jitter=0)

    worker.add(set_timer, At(worker.store.now()), queue="exports", jitter=0)
    assert outcome in until(lambda: outcomes, "the timer or its refusal")[0]


@pytest.mark.slow
def test_instance_reports_what_it_leaves_to_others_and_run_now_names_the_queue(start):
    small = start("default")
    (instance,) = until(small.store.instances, "the presence report")
    assert (instance.handlers, instance.job_count) == (("default_handler",), 1)
    assert queues_of(instance)["exports"] == QueueReport(False, ("exports_handler",), ("exports_job",))
    with pytest.raises(ConfigurationError, match=r"No instance runs the queue exports.*--queues=exports"):
        small.run_now("exports_job")


@pytest.mark.slow
def test_run_now_starts_the_job_on_an_instance_with_its_queue(start):
    small, big, has_run = start("default"), start("exports"), threading.Event()
    big.on("success", lambda event: has_run.set())
    until(lambda: small.store.instances_with_job("exports_job"), "the job's registration")
    assert small.run_now("exports_job") == "won"
    assert has_run.wait(10)
