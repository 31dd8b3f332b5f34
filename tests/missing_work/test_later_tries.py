"""`ctx.retry_later()`, as a user sees it. The reminder has no "sent" flag, which would hide a repetition."""

import asyncio
import contextlib
from dataclasses import dataclass
from datetime import timedelta
from unittest import mock

import flask
import pytest
from opentelemetry.sdk.trace import TracerProvider

from leaselib import At, ConfigurationError, Every, MemoryStore, Scheduler, StoreError, overview
from leaselib._jobs.one_offs.later_tries import RetryPolicy, waiting_try
from leaselib._util.clock import to_ms
from leaselib.integrations.flask import Jobs
from leaselib.integrations.opentelemetry import span
from leaselib.testing import FakeContext, Simulation
from tests.missing_work.reminder_site import JOB, MINUTE, Site, fail, is_finish, is_next_try
from tests.support.operators.transfer import export, load
from tests.support.records.stored_runs import state_of
from tests.support.stores.store_registry import ManualClock


@pytest.fixture
def site():
    site = Site()
    with site.simulation:
        yield site


def unreachable():
    return StoreError("The store is unreachable.", transient=True)


@pytest.mark.parametrize("options", [{}, {"retention": 0, "history_size": 0}, {"overlap": "allow"}, {"max_late": 5}])
def test_outage_that_ends_in_time_needs_no_attention(site, options):
    site.play(fail, fail, minutes=15, **options)
    assert waiting_try(state_of(site.store, JOB))[2:] == (3, 3)
    assert state_of(site.store, JOB).facts.expires_ms is None
    assert not site.needs_attention()
    assert not site.put(**options)
    site.repair()
    assert (site.calls, site.sent, site.alerts) == ([1, 11, 31], ["tea"], [])


def test_last_try_alerts_and_each_repair_makes_one_call(site):
    site.play(fail, fail, fail, fail)
    assert (site.calls, site.alerts, site.runs()) == ([1, 11, 31], [31], [("failed", 1)] * 3)
    assert site.store.runs(JOB)[0].error == "OSError: no mail today (gave up after try 3)"
    for _ in range(2):
        assert site.needs_attention()
        site.repair()
    site.repair()
    assert (site.calls[3:], site.sent, site.needs_attention()) == ([100, 200], ["tea"], False)


CHANGES = {
    "same put": (Site.put, [1, 11, 31]),
    "new arguments": (lambda site: site.put(text="coffee"), [1, 11, 31]),
    "new time": (lambda site: site.put(40), [1, 40, 50, 70]),
    "time of the next try": (lambda site: site.put(11), [1, 11, 21, 41]),
    "deletion": (lambda site: site.store.delete_job(JOB), [1]),
    "pause": (lambda site: site.store.pause(JOB, until=site.start + 50 * MINUTE), [1, 50, 70]),
    "cancellation": (lambda site: site.store.cancel(JOB), [1]),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", CHANGES)
@pytest.mark.parametrize("moment", ["in the handler", "before the write", "after the write", "before the finish"])
def test_change_has_the_same_effect_at_each_moment(site, name, moment):
    change, calls = CHANGES[name]
    if moment == "in the handler":
        site.steps.append(lambda ctx: (change(site), fail(ctx)))
    elif moment == "after the write":
        site.intercept(is_next_try, lambda execute: (execute(), change(site))[0])
    else:
        site.intercept(is_next_try if "write" in moment else is_finish, lambda execute: (change(site), execute())[1])
    site.play(*[fail] * 9)
    assert site.calls == calls


def test_new_arguments_apply_to_a_waiting_try(site):
    site.play(fail, minutes=5)
    site.play(text="coffee")
    assert (site.calls, site.sent) == ([1, 11], ["coffee"])


def test_job_that_is_deleted_and_put_again_during_its_run_is_tried_again(site):
    site.play(lambda ctx: (site.store.delete_job(JOB), site.put(), fail(ctx)))
    assert (site.calls, site.sent) == ([1, 11], ["tea"])


@pytest.mark.slow
@pytest.mark.parametrize("failed_tries", [1, 2])
@pytest.mark.parametrize("edits", ["move back", "delete back", "delete move back", "delete back delete back"])
def test_waiting_job_that_gets_its_first_time_back_is_sent_once(site, caplog, failed_tries, edits):
    site.play(*[fail] * failed_tries, minutes=8 * failed_tries)
    actions = {"move": lambda: site.put(60), "delete": lambda: site.store.delete_job(JOB), "back": site.put}
    for edit in edits.split():
        actions[edit]()
    site.simulation.advance(minutes=100)
    assert (site.sent, site.needs_attention()) == (["tea"], False)
    assert "will not run" not in caplog.text


def test_repair_leaves_out_a_try_that_was_cancelled_just_before_it_failed(site):
    site.play(lambda ctx: (site.store.cancel(JOB), fail(ctx)))
    site.repair()
    assert (site.calls, site.alerts) == ([1], [])


def test_failed_try_stays_listed_if_the_waiting_job_becomes_recurring(site):
    site.play(fail, minutes=5)
    site.scheduler.handler("weekly")(lambda ctx, text: site.sent.append(text))
    site.store.put_job(JOB, "weekly", Every(days=7, start=site.start + timedelta(days=7)), kwargs={"text": "tea"})
    assert overview(site.store)[0].failed
    site.repair()
    assert site.sent == ["tea"]


def test_waiting_job_that_gets_a_new_time_needs_no_attention(site):
    site.play(fail, minutes=5)
    site.put(40)
    assert not site.needs_attention()
    site.simulation.advance(minutes=40)
    assert (site.calls, site.sent) == ([1, 40], ["tea"])


def test_purge_leaves_the_waiting_try(site):
    site.play(fail, fail, fail, minutes=5)
    site.store.purge(JOB)
    site.play()
    assert (site.calls, site.alerts) == ([1, 11, 31], [31])


def test_hand_over_is_no_try(site):
    site.simulation.start()
    site.play(lambda ctx: (site.scheduler.stop(), fail(ctx)), fail, fail)
    assert (site.runs(), site.sent) == ([("failed", 2), ("failed", 1), ("success", 1)], ["tea"])


def test_lost_response_counts_the_try_once(site):
    site.intercept(is_next_try, lambda execute: (execute(), unreachable())[1])
    site.play(fail, fail)
    assert (site.calls, site.sent, site.alerts) == ([1, 11, 31], ["tea"], [])


def test_try_that_the_store_refuses_is_reported_and_listed(site, caplog):
    site.intercept(is_next_try, lambda _: StoreError("No permission.", job=JOB))
    site.play(fail)
    assert (site.calls, site.alerts, site.needs_attention()) == ([1], [1], True)
    assert "Cannot update the tries of job 'remind:1'. No permission." in caplog.text


def kill_at_the_write(site, **options):
    """Kill the instance while its update is on its way, and return a function that delivers it."""
    held = []
    site.intercept(is_next_try, lambda execute: (held.append(execute), unreachable())[1])
    site.play(fail, minutes=1, **options)
    site.simulation.kill()
    return held[0]


@pytest.mark.parametrize("arrival", ["before the takeover", "during the takeover", "after the takeover"])
def test_reminder_is_sent_once_whenever_the_write_of_a_killed_instance_arrives(site, arrival):
    deliver = kill_at_the_write(site)
    if arrival == "before the takeover":
        assert deliver()
    elif arrival == "during the takeover":
        site.steps.append(lambda _: deliver())
    site.simulation.start()
    site.simulation.advance(minutes=5)
    assert not deliver()
    site.repair()
    assert (len(site.calls), site.sent, site.alerts, site.needs_attention()) == (2, ["tea"], [], False)


@pytest.mark.parametrize("arrives_first", [True, False])
@pytest.mark.parametrize("dead_for_s", [1, 60])
def test_no_try_follows_a_dead_run_that_is_cancelled(site, arrives_first, dead_for_s):
    deliver = kill_at_the_write(site)
    site.simulation.advance(dead_for_s)
    if arrives_first:
        deliver()
    site.store.cancel(JOB)
    deliver()
    site.simulation.start()
    site.repair()
    assert (site.calls, site.needs_attention()) == ([1], True)


def test_try_follows_a_dead_run_without_attempts_left(site):
    kill_at_the_write(site, max_attempts=1)()
    site.simulation.start()
    site.repair()
    assert (site.runs(), site.needs_attention()) == ([("interrupted", 1), ("success", 1)], False)


def test_count_survives_a_long_downtime(site):
    site.play(fail, fail, fail, minutes=5)
    site.simulation.kill()
    site.simulation.advance(minutes=595)
    site.simulation.start()
    site.play()
    assert (site.calls, site.sent) == ([1, 600, 620], [])


@pytest.mark.parametrize("remedy", [Site.repair, lambda site: site.command("run", JOB, "--detach")])
def test_try_that_is_too_late_is_listed_until_one_call_succeeds(site, remedy):
    site.play(fail, minutes=5, max_late=60)
    site.simulation.kill()
    site.simulation.advance(hours=1)
    site.simulation.start()
    site.simulation.advance(minutes=1)
    assert (site.sent, site.needs_attention()) == ([], True)
    remedy(site)
    site.repair()
    assert (site.sent, site.needs_attention()) == (["tea"], False)


@pytest.mark.parametrize("is_killed", [False, True])
def test_import_continues_the_tries(site, is_killed, tmp_path):
    if is_killed:
        kill_at_the_write(site)()
    site.play(fail, minutes=5)
    file = str(tmp_path / "jobs.jsonl")
    site.command("export", "--output", file)
    new = Site()
    with new.simulation:
        new.simulation.kill()
        new.simulation.advance(minutes=7)
        assert [new.command("import", file) for _ in range(2)] == [0, 0]
        assert not new.needs_attention()
        new.simulation.start()
        new.play(fail, fail)
    assert (new.calls, new.alerts) == ([11, 31], [31])


def test_try_that_was_running_during_the_export_is_imported_as_failed(site):
    exports = []
    site.play(fail, lambda ctx: exports.append(export(site.store)), minutes=15)
    new = MemoryStore(clock=ManualClock(to_ms(site.simulation.now)))
    load(new, exports[0])
    assert [job.name for job in new.find_jobs(state="failed")] == [JOB]


@pytest.mark.parametrize(("on", "sent"), [(Exception, ["tea"]), (OSError, [])])
def test_timeout_is_tried_again_if_its_exception_matches(site, on, sent):
    site.on = on
    site.play(lambda ctx: ctx.sleep(60), max_runtime=10)
    assert site.sent == sent


@dataclass(frozen=True)
class FrozenError(Exception):
    code: int


def raise_in_block(ctx, error, **options):
    with ctx.retry_later(**{"on": (OSError, FrozenError), "tries": 2, **options}):
        raise error


def wraps(ctx):
    try:
        raise_in_block(ctx, OSError())
    except OSError as error:
        raise RuntimeError from error


def catches(ctx):
    with contextlib.suppress(OSError):
        raise_in_block(ctx, OSError())


def nests(ctx):
    with ctx.retry_later(on=Exception, tries=4):
        raise_in_block(ctx, OSError())


@pytest.mark.parametrize(
    ("body", "statuses"),
    [
        pytest.param(lambda ctx: raise_in_block(ctx, FrozenError(1)), ["failed"] * 2, id="frozen"),
        pytest.param(lambda ctx: raise_in_block(ctx, KeyError()), ["failed"], id="other class"),
        pytest.param(lambda ctx: raise_in_block(ctx, OSError(), tries=1), ["failed"], id="one try"),
        pytest.param(lambda ctx: raise_in_block(ctx, OSError(), delay=0.001), ["failed"] * 2, id="shortest delay"),
        pytest.param(lambda ctx: (catches(ctx), fail(ctx)), ["failed"], id="fails after the block"),
        (wraps, ["failed"] * 2),
        (nests, ["failed"] * 2),
        (catches, ["success"]),
    ],
)
def test_try_follows_only_if_the_exception_of_a_block_ends_the_handler(site, body, statuses):
    site.scheduler.handler("other")(lambda ctx, text: body(ctx))
    site.play(handler="other")
    assert [status for status, _ in site.runs()] == statuses


@pytest.mark.parametrize("setup", ["extension", "around"])
def test_failing_flask_teardown_costs_no_try(setup, caplog):
    app = flask.Flask(__name__)
    app.config["LEASELIB_URL"] = "memory://"
    Jobs(app)
    scheduler = app.extensions["leaselib"] if setup == "extension" else Scheduler("memory://", around=app.app_context)
    app.teardown_appcontext(lambda error: error and 1 / 0)
    scheduler.handler("remind")(lambda ctx: raise_in_block(ctx, OSError("no mail today")))
    with Simulation(scheduler, raise_errors=False) as simulation:
        scheduler.put_job(JOB, "remind", At(simulation.now))
        simulation.advance(minutes=2)
        assert [run.error for run in simulation.store.runs(JOB)] == [
            "OSError: no mail today (gave up after try 2)",
            "OSError: no mail today (another try follows)",
        ]
    assert caplog.text.count("ZeroDivisionError") == 2


def test_subclass_of_flasks_context_is_entered_and_left(site):
    steps = []

    class TenantContext(flask.ctx.AppContext):
        def __enter__(self):
            steps.append("enter")
            return super().__enter__()

        def __exit__(self, *error):
            steps.append("exit")
            return super().__exit__(*error)

    app = flask.Flask(__name__)
    site.scheduler.handler("other", around=lambda: TenantContext(app))(lambda text: steps.append("call"))
    site.play(handler="other")
    assert steps == ["enter", "call", "exit"]


def test_single_around_can_raise_a_frozen_error(site):
    class Translating(contextlib.nullcontext):
        def __exit__(self, kind, error, traceback):
            raise FrozenError(1) from error

    site.scheduler.handler("other", around=lambda: Translating())(lambda text: 1 / 0)
    site.play(handler="other")
    assert [run.error.partition(":")[0] for run in site.store.runs(JOB)] == ["FrozenError"]


def test_failing_span_processor_changes_no_outcome(site, monkeypatch):
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(mock.Mock(**{"on_end.side_effect": ConnectionError}))
    monkeypatch.setattr("opentelemetry.trace.get_tracer", provider.get_tracer)
    site.scheduler.handler("other", around=span)(site.remind)
    site.play(fail, handler="other", minutes=15)
    assert site.runs() == [("failed", 1), ("success", 1)]


def test_around_of_the_application_can_make_an_error_final(site):
    @contextlib.contextmanager
    def no_second_login():
        try:
            yield
        except OSError:
            raise RuntimeError("More tries would lock the account.") from None

    site.scheduler.handler("other", around=no_second_login)(site.remind)
    site.play(fail, handler="other", minutes=15)
    assert site.runs() == [("failed", 1)]


def test_timeout_of_a_coroutine_is_tried_again_if_the_block_is_around_its_runner(site):
    @site.scheduler.handler("other")
    def remind(ctx, text):
        with ctx.retry_later(on=asyncio.TimeoutError, tries=2):
            asyncio.run(asyncio.wait_for(asyncio.Event().wait(), timeout=0))

    site.play(handler="other", minutes=3)
    assert site.runs() == [("failed", 1)] * 2


def test_handler_that_puts_itself_again_still_works(site):
    """This is the recipe of release 0.9."""

    @site.scheduler.handler("earlier")
    def remind(text, tries=0):
        try:
            site.calls.append(site.minute)
            if site.steps:
                site.steps.pop(0)(None)
        except OSError as error:
            if tries + 1 >= 3:
                raise RuntimeError(f"Gave up after 3 tries: {error}") from error
            if site.scheduler.get_job(JOB) is not None:
                when = At(site.scheduler.store.now() + 2**tries * MINUTE)
                site.scheduler.put_job(JOB, "earlier", when, kwargs={"text": text, "tries": tries + 1})
            raise
        site.sent.append(text)

    site.play(fail, fail, fail, handler="earlier")
    site.repair()
    assert (site.calls, site.sent, site.needs_attention()) == ([1, 2, 4, 100], ["tea"], False)


def test_other_jobs_than_stored_one_offs_are_refused_before_the_work(site):
    site.scheduler.put_job(JOB, "remind", Every(60), kwargs={"text": "tea"})
    site.scheduler.add(site.remind, At(site.start + MINUTE), name="code", kwargs={"text": "tea"})
    site.simulation.advance(minutes=2)
    assert "is a recurring job. Use ctx.retrying()" in site.store.runs(JOB)[0].error
    assert "is defined in code. Use ctx.retrying()" in site.store.runs("code")[0].error
    assert site.calls == []


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(("on", value) for value in (None, (), OSError(), "OSError", KeyboardInterrupt, (OSError, int))),
        *(("tries", value) for value in (0, 2.5, True, None)),
        *(("delay", value) for value in (0, -1, "soon", float("nan"), 1e30, None)),
    ],
)
def test_invalid_argument_is_named(name, value):
    with pytest.raises(ConfigurationError, match=f"^{name} must be"):
        FakeContext().retry_later(**{"on": OSError, name: value})


def test_forgotten_with_is_reported(caplog):
    FakeContext().retry_later(on=OSError)
    assert "without `with`" in caplog.text


@pytest.mark.parametrize("attempt", [1, 2])
def test_fake_context_passes_the_exception_on(attempt, caplog):
    with pytest.raises(FrozenError):
        raise_in_block(FakeContext(attempt=attempt), FrozenError(1))
    assert not caplog.text


@pytest.mark.parametrize(("delay_h", "number", "wait_h"), [(1, 1, 1), (1, 5, 16), (1, 10**9, 24), (48, 3, 48)])
def test_delay_doubles_until_it_reaches_a_day(delay_h, number, wait_h):
    assert RetryPolicy(10**9, delay_h * 3_600_000).delay_after_ms(number) == wait_h * 3_600_000


def test_takeover_that_fails_with_another_error_is_not_said_to_have_used_up_its_tries(site):
    def reject(ctx):
        raise ValueError("no such address")

    kill_at_the_write(site)
    site.steps.append(reject)
    site.simulation.start()
    site.simulation.advance(minutes=5)
    assert site.runs() == [("failed", 2)]
    assert site.store.runs(JOB)[0].error == "ValueError: no such address"


def test_try_that_fails_after_its_job_was_purged_only_loses_its_run(site):
    reasons = []
    site.scheduler.on("lost", lambda event: reasons.append(event.reason))
    site.play(lambda ctx: (site.store.purge(JOB, force=True), fail(ctx)), minutes=2)
    assert (reasons, site.calls) == (["refused"], [1])
