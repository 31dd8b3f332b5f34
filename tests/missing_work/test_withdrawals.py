"""Once `cancel` or `delete_job` has returned, or its transaction has committed, no new call of that one-off begins.

A view withdraws or moves a reminder without knowing its state. Then the site restarts, and an operator repairs.
"""

import contextvars
from contextlib import contextmanager, suppress

import pytest
from flask import Flask
from flask_sqlalchemy import SQLAlchemy

from leaselib import At, Every, StoreError, UnknownJobError, overview
from leaselib._jobs.definitions import registry
from leaselib._jobs.one_offs.later_tries import RetryPolicy
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._operations.stored_jobs.put_planning import plan_delete
from leaselib._util.clock import from_ms
from leaselib.integrations.flask import Jobs
from tests.missing_work import reminder_site
from tests.missing_work.store_world import store_world
from tests.support.harness import Delivery, Work
from tests.support.harness.core_scenarios import fail_requests
from tests.support.harness.incidents import queue_reruns
from tests.support.records.stored_runs import state_of
from tests.support.stores.store_registry import each_store

FAILURE = Work(0, "OSError: no mail")
SLOW_FAILURE = Work(300, "OSError: no mail")  # It ends before a heartbeat can report a cancellation.
ENDLESS = Work(3_600_000, abort_delay_ms=0)
TRIES = RetryPolicy(tries=2, delay_ms=8_000)
NEW_TIME_MS = 60_000

WAITING = ["waiting", "paused", "in_a_backlog", "waiting_for_a_try"]
FAILING = ["failing", "failing_a_try", "failing_a_rerun"]
DEAD = ["dead_with_a_lease", "dead", "handed_over", "dead_in_a_rerun"]
ENDED = ["failed", "lost", "with_a_queued_rerun"]
STATES = [*WAITING, *FAILING, *DEAD, "dead_for_good", *ENDED]


class Site:
    """One reminder. Each method that is named after a state brings the reminder into that state."""

    def __init__(self, world):
        self.world = world
        self.time = At(from_ms(world.store_ms + 1_000))
        self.new_time = At(from_ms(world.store_ms + NEW_TIME_MS))
        self.script, self.calls, self.retry_policy = [], [], None
        self.options = {"lease": 6, "heartbeat": 1}
        world.work = self._work

    def _work(self, instance, attempt):
        self.calls.append("new" if attempt.job.schedule.describe() == self.new_time.describe() else "old")
        work = self.script.pop(0) if self.script else Work()
        if work.error and self.retry_policy:
            attempt.ending.retry_policy, attempt.ending.updates_tries = self.retry_policy, True
        return work

    def start(self):
        self.instance = self.world.instance(name=f"web-{len(self.world.instances)}")
        self.instance.add_handler(function=lambda ctx, to=None: None, **self.options)

    def put(self, **options):
        self.world.store.put_job("job", "send", self.time, **options)

    def call(self, work):
        """Let the next call begin."""
        self.script.append(work)
        while self.script:
            self.world.advance(100)

    def waiting(self):
        self.start()
        self.put()

    def paused(self):
        self.start()
        self.put(paused=True)
        self.world.advance(3_000)

    def in_a_backlog(self, **options):
        self.start()
        self.instance.kill()
        self.put(**options)
        self.world.advance(15_000)

    def failing(self):
        self.waiting()
        self.call(SLOW_FAILURE)

    def failing_a_try(self):
        self.retry_policy = TRIES
        self.failing()

    def waiting_for_a_try(self):
        self.failing_a_try()
        self.world.advance(1_000)

    def failed(self):
        self.failing()
        self.world.advance(1_000)

    def failing_a_rerun(self, work=SLOW_FAILURE):
        self.failed()
        assert queue_reruns(self.world) == 1
        self.call(work)

    def dead_in_a_rerun(self):
        self.failing_a_rerun(ENDLESS)
        self.instance.kill()

    def running(self):
        self.waiting()
        self.call(ENDLESS)

    def dead_with_a_lease(self):
        self.running()
        self.instance.kill()

    def dead(self):
        self.dead_with_a_lease()
        self.world.advance(7_000)

    def dead_for_good(self):
        self.options["max_attempts"] = 1
        self.dead()

    def handed_over(self):
        self.running()
        self.instance.stop()
        self.world.advance(100)

    def lost(self):
        self.in_a_backlog(max_late=1)
        self.start()
        self.world.advance(3_000)

    def with_a_queued_rerun(self):
        self.failed()
        self.world.store.pause("job")
        assert queue_reruns(self.world) == 1

    def enter(self, state):
        """Reach a state, and forget the calls and events on the way."""
        getattr(self, state)()
        self.calls.clear()
        for instance in self.world.instances.values():
            instance.emitted.clear()

    def restart_and_repair(self):
        with suppress(UnknownJobError):
            self.world.store.resume("job")
        self.world.advance(1_000)
        self.instance.kill()
        self.start()
        self.world.advance(12_000)
        queue_reruns(self.world)
        self.world.advance(6_000)

    def reach_new_time(self):
        self.world.advance(self.new_time.slot_ms + 2_000 - self.world.store_ms)

    @property
    def problems(self):
        """The events that would cause an alert."""
        events = [event for one in self.world.instances.values() for event in one.events("failed", "interrupted")]
        return [
            event.name
            for event in events
            if not (event.reason == "cancelled" or event.handed_over or "another try follows" in (event.error or ""))
        ]

    @property
    def is_listed(self):
        return any(job.failed or job.needs_rerun for job in overview(self.world.store) if not job.removed)


@pytest.fixture
def site(sut):
    with store_world(sut) as world:
        yield Site(world)


@contextmanager
def caller(store, ending):
    """Yield what a view calls: the store, or a scheduler inside a transaction that then ends in this way."""
    if ending is None:
        yield store
        return
    app = Flask(__name__)
    app.config.update(SQLALCHEMY_DATABASE_URI="sqlite://", LEASELIB_TEST_URL=store, LEASELIB_START=False)
    db = SQLAlchemy(app)
    Jobs(app)
    with app.app_context():
        db.session.execute(db.text("CREATE TABLE reminders (id)"))
        db.session.execute(db.text("INSERT INTO reminders VALUES (1)"))
        yield app.extensions["leaselib"]
        getattr(db.session, ending)()
        db.session.remove()
        db.engine.dispose()


on_each_store = each_store("memory", others=pytest.mark.slow, variants=False)
in_memory = pytest.mark.parametrize("store_name", ["memory"])
withdrawing = pytest.mark.parametrize("method", ["cancel", "delete_job"])


@in_memory
@pytest.mark.parametrize("state", STATES)
def test_reminder_that_nobody_withdraws_is_sent_once_more(site, state):
    site.enter(state)
    site.restart_and_repair()
    assert (site.calls, site.is_listed) == (["old"], False)


@on_each_store
@withdrawing
@pytest.mark.parametrize("ending", [None, "commit"])
@pytest.mark.parametrize("state", STATES)
def test_withdrawn_reminder_is_not_called_and_alerts_nobody(site, state, method, ending):
    site.enter(state)
    with caller(site.world.store, ending) as view:
        getattr(view, method)("job")
    site.restart_and_repair()
    assert (site.calls, site.problems) == ([], [])
    has_cancelled_run = method == "cancel" and state not in WAITING + ENDED  # It can be rerun by its slot.
    assert site.is_listed == has_cancelled_run


@each_store("memory", others=pytest.mark.slow, variants=False)
@pytest.mark.parametrize(("state", "method"), [("failing", "cancel"), ("dead", "delete_job"), ("failed", "cancel")])
def test_withdrawal_in_a_transaction_holds_on_each_store(site, state, method):
    """Run a part of the previous test on every commit."""
    test_withdrawn_reminder_is_not_called_and_alerts_nobody(site, state, method, "commit")


@in_memory
@withdrawing
@pytest.mark.parametrize("state", STATES)
def test_withdrawal_that_is_rolled_back_changes_nothing(site, state, method):
    site.enter(state)
    with caller(site.world.store, "rollback") as view:
        getattr(view, method)("job")
    site.restart_and_repair()
    assert site.calls == ["old"]


@in_memory
@pytest.mark.parametrize("ending", ["commit", "rollback"])
def test_cancel_in_a_transaction_stops_a_call_only_at_the_commit(site, ending):
    site.enter("running")
    with caller(site.world.store, ending) as view:
        assert [run.job for run in view.cancel("job")] == ["job"]
        site.world.advance(3_000)
        assert site.world.store.runs("job")[0].status == "running"
    site.world.advance(3_000)
    assert site.world.store.runs("job")[0].status == ("failed" if ending == "commit" else "running")


@in_memory
def test_reminder_that_a_transaction_cancels_and_puts_back_is_sent_although_it_has_crashed_meanwhile(site):
    site.enter("waiting")
    with caller(site.world.store, "commit") as view:
        view.cancel("job")
        view.put_job("job", "send", site.time)
        site.call(ENDLESS)
        site.instance.kill()
    site.calls.clear()
    site.restart_and_repair()
    assert site.calls == ["old"]


@in_memory
@withdrawing
def test_only_cancel_stops_a_call_in_progress(site, method):
    site.enter("running")
    getattr(site.world.store, method)("job")
    site.world.advance(3_000)
    assert site.world.store.runs("job")[0].status == ("failed" if method == "cancel" else "running")


@in_memory
@pytest.mark.parametrize("state", STATES)
def test_reminder_that_is_deleted_and_put_for_a_new_time_is_called_only_then(site, state):
    site.enter(state)
    site.world.store.delete_job("job")
    site.world.store.put_job("job", "send", site.new_time)
    site.restart_and_repair()
    assert (site.calls, site.problems, site.is_listed) == ([], [], False)
    site.reach_new_time()
    assert site.calls == ["new"]


@in_memory
@pytest.mark.parametrize("state", DEAD)
def test_deleted_reminder_stays_withdrawn_if_a_recurring_job_takes_its_name(site, state):
    site.enter(state)
    site.world.store.delete_job("job")
    site.world.store.put_job("job", "send", Every(days=1, start=from_ms(site.new_time.slot_ms)))
    site.restart_and_repair()
    assert (site.calls, site.problems) == ([], [])


@in_memory
@pytest.mark.parametrize("gap_ms", [0, 20_000])
@pytest.mark.parametrize("state", [*FAILING, *DEAD, "dead_for_good", "failed"])
def test_deleted_reminder_that_is_put_back_is_sent_once(site, state, gap_ms):
    site.enter(state)
    site.world.store.delete_job("job")
    site.start()
    site.world.advance(gap_ms)
    site.put()
    site.restart_and_repair()
    assert (site.calls, site.is_listed) == (["old"], False)


@in_memory
@pytest.mark.parametrize("state", [*FAILING, *DEAD, "failed"])
def test_deleted_reminder_that_is_put_back_with_other_arguments_is_called_only_with_those(site, state):
    site.enter(state)
    site.world.store.delete_job("job")
    site.put(kwargs={"to": "ann"})
    site.restart_and_repair()
    newest = site.world.store.runs("job")[0]
    assert (len(site.calls), newest.status, newest.attempt, site.is_listed) == (1, "success", 1, False)
    assert registry.definition_of_run(state_of(site.world.store, "job").newest).kwargs == {"to": "ann"}


@in_memory
@pytest.mark.parametrize("state", ["failing", "dead"])
def test_putting_a_cancelled_run_back_says_that_it_will_not_run(site, state, caplog):
    site.enter(state)
    site.world.store.cancel("job")
    site.put()
    assert "its run for that time was cancelled" in caplog.text


@on_each_store
@pytest.mark.parametrize("state", ["waiting", "waiting_for_a_try", "failing_a_try", "failing", "dead"])
def test_moved_reminder_is_reported_only_for_a_final_failure(site, state):
    site.enter(state)
    site.world.store.put_job("job", "send", site.new_time)
    site.restart_and_repair()
    assert (site.problems, site.is_listed) == ((["failed"], True) if state == "failing" else ([], False))
    site.reach_new_time()
    assert site.calls == (["old", "new"] if state == "dead" else ["new"])  # A run that has started is completed.


@in_memory
def test_cancellation_holds_although_a_failure_is_already_on_its_way(site):
    site.enter("failing")
    site.world.inject(Delivery(out_ms=600), "finish", times=1)
    site.world.advance(400)
    assert len(site.world.sent("finish")) == len(site.world.store.cancel("job")) == 1
    site.restart_and_repair()
    assert (site.calls, site.world.store.runs("job")[0].error) == ([], FAILURE.error)
    site.world.store.rerun("job", from_ms(site.time.slot_ms))
    assert site.calls == ["old"]


@in_memory
def test_cancel_drops_the_rerun_that_waits_behind_a_dead_run(site):
    site.enter("dead_for_good")
    site.world.store.send_request(UpdateJobMetadata.of("job", {"request:a": [9 * 10**12, None, site.time.slot_ms]}))
    site.world.store.cancel("job")
    site.restart_and_repair()
    assert site.calls == []


@in_memory
def test_deletion_is_planned_again_if_a_rerun_starts_meanwhile(site):
    site.enter("failed")
    queue_reruns(site.world)
    deletion = plan_delete(state_of(site.world.store, "job"), site.world.store_ms)
    site.call(ENDLESS)
    assert not site.world.store.send_request(UpdateJobMetadata.of("job", *deletion))


@in_memory
@pytest.mark.parametrize("is_deleted", [False, True])
def test_takeover_calls_nothing_until_it_has_read_the_job(site, is_deleted):
    site.enter("dead")
    if is_deleted:
        site.world.store.delete_job("job")
    error = StoreError("lock timeout", transient=True, job="job")
    fail_requests(site.world, error, lambda request: request.kind == "states" and not request.is_load)
    site.start()
    site.world.advance(20_000)
    assert site.world.store.runs("job")[0].attempt > 3  # These attempts do not count against `max_attempts`.
    assert site.calls == []
    site.world.restore()
    site.world.advance(5_000)
    assert (site.calls, site.problems) == ([] if is_deleted else ["old"], [])


# With real handlers and alerts


@pytest.fixture
def simulated():
    site = reminder_site.Site(max_attempts=2)
    with site.simulation:
        yield site


def call(is_own_handler, function, *arguments):
    """Call a function in the handler's context, or outside it, as a web request would."""
    context = contextvars.copy_context() if is_own_handler else contextvars.Context()
    context.run(function, *arguments)


@pytest.mark.parametrize("is_own_handler", [False, True])
def test_failed_try_of_a_moved_job_alerts_only_if_its_own_handler_has_moved_it(simulated, is_own_handler):
    def move_and_fail(ctx):
        call(is_own_handler, simulated.put, 60)
        reminder_site.fail(ctx)

    simulated.play(move_and_fail, minutes=10)
    assert bool(simulated.alerts) == simulated.needs_attention() == is_own_handler
    assert simulated.store.runs(reminder_site.JOB)[0].error.startswith("OSError: no mail today")
    simulated.simulation.advance(minutes=60)
    assert simulated.calls == [1, 60]


@pytest.mark.parametrize("is_own_handler", [False, True])
@pytest.mark.parametrize("is_last_attempt", [False, True])
def test_deleted_job_is_continued_or_reported_only_if_its_own_handler_has_deleted_it(
    simulated, is_own_handler, is_last_attempt
):
    def crash(ctx):
        simulated.simulation.kill()
        ctx.check()

    def delete_and_crash(ctx):
        call(is_own_handler, simulated.store.delete_job, ctx.job)
        crash(ctx)

    simulated.play(*[crash] * is_last_attempt, delete_and_crash, minutes=2)
    for _ in range(1 + is_last_attempt):
        simulated.simulation.start()
        simulated.simulation.advance(45)
    assert bool(simulated.sent) == (is_own_handler and not is_last_attempt)
    assert bool(simulated.alerts) == (is_own_handler and is_last_attempt)
