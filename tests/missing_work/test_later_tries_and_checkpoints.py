"""A later try knows its number, and continues from the checkpoint of the try before it."""

import re
from contextvars import Context
from datetime import timedelta
from uuid import UUID

import pytest

from leaselib import At, Scheduler, StoreError
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._monitoring.large_values import read_without_large_values
from leaselib.cli import run_command
from leaselib.testing import FakeContext, Simulation
from tests.missing_work.reminder_site import JOB, Site, fail, is_finish
from tests.support.operators.transfer import export, load
from tests.support.records.stored_runs import state_of
from tests.support.waiting import until

RESUMES = "The next try continues from the checkpoint."
TRY_STARTS_AFRESH = "The next try starts afresh"
RERUN_STARTS_AFRESH = "A rerun starts afresh"


class Newsletter(Site):
    """Records the number and the checkpoint with which each call begins."""

    def __init__(self, **options):
        super().__init__(**options)
        self.starts, self.slots, self.texts = [], [], []
        self.scheduler.handler("other")(self.remind)
        self.scheduler.on_problem(lambda subject, text: self.texts.append(" ".join(text.split())))

    def remind(self, ctx, text):
        self.starts.append((ctx.try_number, ctx.resume))
        self.slots.append(ctx.slot)
        super().remind(ctx, text)


@pytest.fixture
def site():
    site = Newsletter()
    with site.simulation:
        yield site


def fail_at(position, **options):
    def step(ctx):
        ctx.checkpoint(position, **options)
        fail(ctx)

    return step


@pytest.mark.parametrize("options", [{}, {"retention": 0, "history_size": 0}])
@pytest.mark.parametrize(
    ("steps", "starts"),
    [
        ([fail, fail], [None, None, None]),
        ([fail_at(60), fail_at(80, flush=True)], [None, 60, 80]),
        ([fail_at(60), fail], [None, 60, 60]),
        ([fail_at(0), fail_at(False)], [None, 0, False]),
        ([fail_at(60), fail_at(None)], [None, 60, None]),
        ([fail_at({"after": UUID(int=7)})], [None, {"after": UUID(int=7)}]),
    ],
)
def test_each_try_gets_the_last_checkpoint(site, steps, starts, options):
    site.play(*steps, **options)
    assert (site.starts, site.sent) == (list(enumerate(starts, 1)), ["tea"])


def forget_the_checkpoints_key(site):
    """Make the next try look as if an instance of 2.2.0 had stored it, which leaves the older checkpoint behind."""
    kept = state_of(site.store, JOB).metadata["resume"]
    site.steps.append(fail)
    site.simulation.advance(minutes=10)
    site.store.send_request(UpdateJobMetadata.of(JOB, {"resume": kept}, {}))


CHANGES = {
    "same put": (Site.put, (2, 60)),
    "new option": (lambda site: site.put(lease=60), (2, 60)),
    "early start": (lambda site: site.scheduler.run_now(JOB), (2, 60)),
    "pause": (lambda site: (site.scheduler.pause(), site.scheduler.resume()), (2, 60)),
    "purge": (lambda site: site.store.purge(JOB), (2, 60)),
    "new arguments": (lambda site: site.put(text="coffee"), (2, None)),
    "new handler": (lambda site: site.put(handler="other"), (2, None)),
    "later time": (lambda site: site.put(minute=20), (1, None)),
    "earlier time": (lambda site: site.put(minute=0), (1, None)),
    "new job of that name": (lambda site: (site.store.delete_job(JOB), site.put()), (1, None)),
    "try of an older release": (forget_the_checkpoints_key, (3, None)),
}


@pytest.mark.parametrize("name", CHANGES)
def test_change_between_two_tries(site, name):
    change, start = CHANGES[name]
    site.play(fail_at(60), minutes=5)
    change(site)
    site.simulation.advance(minutes=100)
    assert (site.starts[-1], len(site.sent)) == (start, 1)


def test_checkpoint_of_an_earlier_time_does_not_come_back_in_the_new_times_second_try(site):
    site.play(fail_at(60), fail, minutes=5)
    site.put(minute=0)
    site.simulation.advance(minutes=100)
    assert site.starts == [(1, None), (1, None), (2, None)]


@pytest.mark.parametrize(
    ("change", "start", "advice"),
    [
        ({}, (2, 60), RESUMES),
        ({"text": "coffee"}, (2, None), TRY_STARTS_AFRESH),
        ({"minute": 20}, (1, None), TRY_STARTS_AFRESH),
    ],
)
def test_log_says_where_the_next_try_starts_after_a_put_during_the_run(site, caplog, change, start, advice):
    def edit_and_fail(ctx):
        Context().run(site.put, **change)  # As another thread would.
        fail_at(60)(ctx)

    site.play(edit_and_fail)
    assert (site.starts[-1], caplog.text.count(advice)) == (start, 1)


@pytest.mark.parametrize("position", [60, None])
def test_rerun_starts_afresh_as_the_alert_says(site, caplog, position):
    site.play(fail_at(position), fail, fail)
    site.repair()
    assert site.starts == [(1, None), (2, position), (3, position), (3, None)]
    has_checkpoint = position is not None
    assert [RERUN_STARTS_AFRESH in text for text in site.texts] == [has_checkpoint]
    assert (caplog.text.count(RESUMES), caplog.text.count(RERUN_STARTS_AFRESH)) == (2 * has_checkpoint, has_checkpoint)


def fail_for_good(_ctx):
    raise KeyError("text")


@pytest.mark.parametrize(
    ("steps", "logged", "alerted"),
    [
        ([fail, fail, fail], ["1", "2", "3"], "It gave up after try 3."),
        ([fail, fail_for_good], ["1", "2"], "This was try 2."),
        ([fail_for_good], [], None),
    ],
)
def test_log_and_alert_say_which_try_has_failed(site, caplog, steps, logged, alerted):
    site.play(*steps)
    assert re.findall(r"This was try (\d+)\.", caplog.text) == logged
    (text,) = site.texts
    assert re.findall(r"(?:It gave up after|This was) try \d+\.", text) == ([alerted] if alerted else [])


def test_alert_of_a_job_in_code_says_so_too():
    scheduler, texts = Scheduler("memory://"), []
    scheduler.on_problem(lambda subject, text: texts.append(" ".join(text.split())))
    scheduler.every(hours=1, name="report")(fail_at(60))
    with Simulation(scheduler, raise_errors=False) as simulation:
        simulation.advance(minutes=61)
    assert [RERUN_STARTS_AFRESH in text for text in texts] == [True]


@pytest.mark.parametrize("own", [None, 80])
def test_takeover_keeps_the_number_and_prefers_its_runs_own_checkpoint(site, own):
    def crash(ctx):
        if own:
            ctx.checkpoint(own, flush=True)
        site.simulation.kill()

    site.play(fail_at(60), crash, fail, minutes=12)
    site.simulation.start()
    site.simulation.advance(minutes=100)
    assert site.starts == [(1, None), (2, 60), (2, own or 60), (3, own or 60)]


@pytest.mark.parametrize(("max_attempts", "takeover"), [(1, []), (3, [(2, 80)])])
def test_checkpoint_outlasts_a_crash_between_the_next_try_and_the_failure(site, max_attempts, takeover):
    def crash(_execute):
        site.simulation.kill()
        return StoreError("Lost.", transient=True)

    site.play(fail_at(60), fail_at(80), minutes=5, max_attempts=max_attempts)
    site.intercept(is_finish, crash)
    site.simulation.advance(minutes=7)
    site.simulation.start()
    site.simulation.advance(minutes=100)
    assert (site.starts, site.sent) == ([(1, None), (2, 60), *takeover, (3, 80)], ["tea"])


@pytest.mark.parametrize("command", ["import", "restore"])
@pytest.mark.parametrize("has_crashed", [False, True])
def test_checkpoint_moves_with_an_export(command, has_crashed, tmp_path):
    old, new, file = Newsletter(), Newsletter(), tmp_path / "jobs.jsonl"
    with old.simulation:
        old.play(fail_at(UUID(int=7)), lambda ctx: old.simulation.kill(), minutes=15 if has_crashed else 5)
        file.write_text(export(old.store))
    with Simulation(new.scheduler, at=old.simulation.now, raise_errors=False) as simulation:
        new.simulation, store = simulation, simulation.store
        if command == "import":
            load(store, file.read_text())
            assert export(store).splitlines()[1].count('"resume"') == 1
        else:
            new.scheduler.stop()
            assert run_command(["restore", str(file), "--yes"], "memory://", store) == 0
            selection = ["--all"] if has_crashed else ["--all", "--upcoming"]
            assert run_command(["review", "--release", *selection, "--yes"], "memory://", store) == 0
            simulation.start()
        simulation.advance(minutes=100)
    assert (new.starts, new.slots, new.sent) == ([(2, UUID(int=7))], old.slots[:1], ["tea"])


@pytest.mark.parametrize(("position", "minutes"), [(60, 100), (None, 5)], ids=["finished", "reset"])
def test_export_has_no_checkpoint_that_no_try_needs(site, position, minutes):
    site.play(fail_at(position), minutes=minutes)
    assert '"resume"' not in export(site.store)


def test_summary_does_not_keep_the_checkpoint(site):
    site.play(fail_at("x" * 60_000), minutes=5)
    assert len(str(read_without_large_values(site.store._bind(10), [JOB], 1)[JOB].metadata)) < 1_000


def test_largest_checkpoint_reaches_the_next_try_in_each_store(store):
    scheduler, position, starts = Scheduler(store, jitter=0, poll_interval=0.05), '\0"\\\ud800é/' * 3_000, []

    @scheduler.handler(retry_on=OSError, retry_delay=0.01)
    def send(ctx):
        starts.append((ctx.try_number, ctx.resume))
        if ctx.try_number == 1:
            fail_at(position)(ctx)

    scheduler.put_job(JOB, "send", At(store.now() - timedelta(seconds=1)))
    with scheduler:
        until(lambda: len(starts) == 2, "the second try")
    assert starts == [(1, None), (2, position)]


def test_fake_context_is_in_the_first_try_unless_a_test_says_otherwise():
    ctx = FakeContext(attempt=2, resume=60)
    assert ctx.try_number == 1
    ctx.try_number = 3
    assert (ctx.try_number, ctx.resume) == (3, 60)
