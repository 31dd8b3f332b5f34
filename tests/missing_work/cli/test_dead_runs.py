"""After a crash inside a run and a downtime, reruns, extra runs and repairs first continue that run."""

import json
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import partial
from unittest.mock import Mock

import pytest

from leaselib import Every, Scheduler, StoreError, overview
from leaselib._operations.manual_runs.dead_runs import following_continued_runs
from leaselib._operations.manual_runs.requesting import Requester
from leaselib._util import clock
from leaselib._util.clock import to_ms
from leaselib.cli import run_command
from leaselib.testing import Simulation

pytestmark = pytest.mark.slow

START = datetime(2031, 3, 4, 2, 50, tzinfo=UTC)
both_kinds = pytest.mark.parametrize("kind", ["code", "stored"])


class Crash:
    """An hourly job whose only instance died in the run of 03:00, and is back at 05:45. Calls are noted by hour."""

    def __init__(self, stack, capsys, kind, *, plain=False, **options):
        self.done, self.duration, self.crashes = [], 0, True
        self._capsys = capsys
        function = (lambda: self._work(None)) if plain else (lambda ctx: self._work(ctx))
        self.scheduler = scheduler = Scheduler("memory://")
        if kind == "code":
            scheduler.add(function, Every(hours=1), name="job", **options)
        else:
            scheduler.handler("work", **options)(function)
        self.simulation = simulation = stack.enter_context(Simulation(scheduler, at=START, raise_errors=False))
        self.store = simulation.store
        if kind == "stored":
            scheduler.put_job("job", "work", Every(hours=1))
        simulation.advance(minutes=11)
        self.restart_at(5)

    def restart_at(self, hour):
        self.simulation.advance_to(START.replace(hour=hour, minute=45))
        self.simulation.start()
        self.simulation.advance(minutes=1)

    def _work(self, ctx):
        if self.crashes:
            self.crashes = False
            self.simulation.kill()
        if self.duration:
            ctx.sleep(self.duration)
        self.done.append("call" if ctx is None else "extra" if ctx.slot.minute else ctx.slot.hour)

    def command(self, *words):
        code = run_command(list(words), "sqlite:///jobs.db", self.store)
        out, err = self._capsys.readouterr()
        assert code == 0, out + err
        return out

    def refusal(self, *words):
        assert run_command(list(words), "sqlite:///jobs.db", self.store) == 1
        return self._capsys.readouterr().err

    @property
    def missing(self):
        (job,) = overview(self.store)
        lost = [hour for span in job.lost for hour in range(span.first.hour, span.last.hour + 1)]
        return sorted([*lost, *(slot.hour for slot in job.failed_slots)])


@pytest.fixture
def crash(capsys):
    with ExitStack() as stack:
        yield partial(Crash, stack, capsys)


@both_kinds
@pytest.mark.parametrize("overlap", ["skip", "allow"])
@pytest.mark.parametrize(
    ("words", "done", "missing"),
    [
        (["rerun", "job"], [3, 5], [4]),
        (["rerun", "job", "04:00:00Z"], [3, 4], [5]),
        (["rerun", "job", "03:00:00Z"], [3], [4, 5]),
        (["run", "job"], [3, "extra"], [4, 5]),
        (["rerun", "--missing", "--yes"], [3, 4, 5], []),
    ],
)
def test_command_continues_the_dead_run_first(crash, kind, overlap, words, done, missing):
    site = crash(kind, overlap=overlap)
    assert (site.done, site.missing) == ([], [4, 5])
    site.command(*words)
    site.simulation.advance(minutes=5)
    assert (site.done, site.missing) == (done, missing)
    assert not site.store.job_states(["job"], 0, 1)["job"].facts.run_requests


@both_kinds
@pytest.mark.parametrize(
    ("words", "done", "missing"),
    [
        (["rerun", "job"], [5], [3, 4]),
        (["rerun", "job", "03:00:00Z"], [3], [4, 5]),
        (["run", "job"], ["extra"], [3, 4, 5]),
        (["rerun", "--missing", "--yes"], [3, 4, 5], []),
        (["rerun", "--missing", "--yes", "--detach"], [3, 4, 5], []),
    ],
)
def test_dead_run_without_attempts_is_closed(crash, kind, words, done, missing):
    site = crash(kind, max_attempts=1)
    site.command(*words)
    site.simulation.advance(minutes=5)
    assert (sorted(site.done), site.missing) == (done, missing)


@pytest.mark.parametrize("kind", ["code", "stored"])
@pytest.mark.parametrize("max_attempts", [1, 3])
@pytest.mark.parametrize(
    "options", [{}, {"plain": True}, {"covers_missed": True}, {"covers_missed": True, "overlap": "allow"}]
)
def test_repair_makes_the_calls_of_its_plan(crash, kind, max_attempts, options):
    site = crash(kind, max_attempts=max_attempts, **options)
    result = json.loads(site.command("rerun", "--missing", "--yes", "--json"))
    site.simulation.advance(minutes=5)
    assert result["plan"][0]["calls"] == result["done"] == len(site.done)
    assert site.missing == []


@both_kinds
def test_continued_run_is_the_extra_run_of_a_function_without_ctx(crash, kind):
    site = crash(kind, plain=True)
    site.command("run", "job")
    site.simulation.advance(minutes=5)
    assert site.done == ["call"]


@both_kinds
def test_repeating_an_extra_run_that_crashed_does_its_work_once(crash, kind, caplog):
    site = crash(kind)
    site.command("rerun", "job", "03:00:00Z")
    site.crashes = True
    site.store.run_now("job")
    site.restart_at(6)
    site.store.run_now("job")
    site.simulation.advance(minutes=5)
    assert site.done == [3, "extra"]
    assert "No other run starts" in caplog.text


@pytest.mark.parametrize(("recipient", "expected"), [("former", ["former"]), ("current", ["former", "current"])])
def test_continued_run_does_not_stand_in_for_one_with_other_arguments(recipient, expected):
    scheduler = Scheduler("memory://")
    calls = []

    @scheduler.handler("mail")
    def mail(to):
        calls.append(to)
        if len(calls) == 1:
            simulation.kill()

    with Simulation(scheduler, at=START) as simulation:
        scheduler.put_job("job", "mail", Every(hours=1), kwargs={"to": "former"}, catch_up=0)
        simulation.advance(hours=2, minutes=30)
        scheduler.put_job("job", "mail", Every(hours=1), kwargs={"to": recipient}, catch_up=0, max_runtime="1h")
        simulation.start()
        simulation.advance(minutes=1)
        simulation.store.run_now("job")
        simulation.advance(minutes=1)
    assert calls[1:] == expected


@both_kinds
def test_continued_rerun_of_a_function_without_ctx_repairs_both_slots(crash, kind):
    site = crash(kind, plain=True)
    site.command("run", "job")
    site.crashes = True
    site.store.rerun("job", "04:00:00Z")
    site.restart_at(6)
    site.command("rerun", "job")
    site.simulation.advance(minutes=5)
    assert (len(site.done), site.missing) == (2, [5])


@both_kinds
def test_rerun_is_dropped_if_a_repair_does_its_slot_while_it_waits(crash, kind):
    site = crash(kind)
    repair_meanwhile = following_continued_runs(lambda run: site.command("rerun", "--missing", "--yes"))
    with repair_meanwhile, pytest.raises(StoreError, match="has succeeded in the meantime"):
        site.store.rerun("job", "04:00:00Z")
    assert site.done == [3, 4, 5]


@pytest.mark.parametrize(("command", "method"), [("run", "run_now"), ("rerun", "rerun")])
def test_command_calls_the_method_that_a_custom_store_may_override(crash, monkeypatch, command, method):
    site = crash("code")
    override = Mock(wraps=getattr(site.store, method))
    monkeypatch.setattr(site.store, method, override)
    site.command(command, "job")
    override.assert_called_once()


@pytest.mark.parametrize("method", ["run_now", "rerun"])
def test_continued_run_and_request_share_one_wait(crash, monkeypatch, method):
    site = crash("code")
    site.duration = 20
    monkeypatch.setattr(clock.SYSTEM, "boot_ms", lambda: to_ms(site.simulation.now))
    called_at = site.store.now()
    deadlines = []
    submit = Requester._submit

    def note_deadline(self, state, request_id, request, *rest):
        deadlines.append(request.deadline_ms)
        submit(self, state, request_id, request, *rest)

    monkeypatch.setattr(Requester, "_submit", note_deadline)
    getattr(site.store, method)("job", wait=30)
    assert site.done[0] == 3
    assert deadlines == [to_ms(called_at) + 30_000]


@both_kinds
def test_caller_learns_of_the_continued_run_and_its_failure(crash, kind, caplog):
    site = crash(kind)
    site.duration = "not a duration"
    site.store.run_now("job")
    assert "first continues its interrupted run of slot 2031-03-04T03:00" in caplog.text
    assert "The continued run of slot 2031-03-04T03:00:00.000Z of job 'job' has failed" in caplog.text


@both_kinds
def test_continued_run_is_the_rerun_of_a_function_without_ctx(crash, kind):
    site = crash(kind, plain=True)
    assert "Continuing the interrupted run" in site.command("rerun", "job")
    site.simulation.advance(minutes=5)
    assert site.done == ["call"]
    assert 5 not in site.missing


@both_kinds
@pytest.mark.parametrize("max_attempts", [1, 3])
@pytest.mark.parametrize("words", [["rerun", "job", "04:00:00Z"], ["rerun", "--missing", "--yes"]])
def test_crash_inside_a_rerun_does_its_slot_once(crash, kind, max_attempts, words):
    site = crash(kind, max_attempts=max_attempts)
    site.command("rerun", "job", "03:00:00Z")
    site.crashes = True
    site.store.rerun("job", "04:00:00Z")
    site.restart_at(6)
    site.command(*words)
    site.simulation.advance(minutes=5)
    assert (site.done.count(4), 4 in site.missing) == (1, False)


@pytest.mark.parametrize("kind", ["code", "stored"])
@pytest.mark.parametrize("words", [["rerun", "job"], ["run", "job"], ["rerun", "--missing", "--yes"]])
def test_slot_during_the_continued_run_is_lost(crash, kind, words):
    site = crash(kind)
    site.duration = 15 * 60
    site.command(*words)
    assert (site.done[0], 6 in site.missing) == (3, True)


@both_kinds
def test_refusal_for_lack_of_an_instance_leaves_the_dead_run_alone(crash, kind):
    site = crash(kind)
    site.scheduler.stop()
    with pytest.raises(StoreError):
        site.store.rerun("job", wait=1)
    site.simulation.start()
    site.simulation.advance(minutes=5)
    assert (site.done, [run.status for run in site.store.runs("job")]) == ([], ["running"])


def assert_explains_without_advice(message, explanation):
    assert f"is not listed as missing. {explanation}" in message
    assert "dismissed" not in message
    assert "omit" not in message


@both_kinds
@pytest.mark.parametrize("closed_by", ["the next slot", "this command"])
def test_refusal_does_not_call_an_interrupted_extra_run_done(crash, kind, closed_by):
    site = crash(kind, max_attempts=1)
    site.crashes = True
    extra = site.store.run_now("job")
    site.restart_at(6)
    if closed_by == "the next slot":
        site.simulation.advance(hours=1)
    refusal = site.refusal("rerun", "job", extra.slot.isoformat(), "--missing")
    assert_explains_without_advice(refusal, "An extra run is never listed")
    assert site.store.get("job", extra.slot).status == "interrupted"
    assert "extra" not in site.done


@both_kinds
def test_refusal_does_not_advise_repeating_an_interrupted_rerun_whose_slot_is_done(crash, kind):
    site = crash(kind, max_attempts=1)
    site.crashes = True
    rerun = site.store.rerun("job", "04:00:00Z")
    site.restart_at(6)
    site.command("rerun", "--missing", "--yes")
    refusal = site.refusal("rerun", "job", rerun.slot.isoformat(), "--missing")
    assert_explains_without_advice(refusal, "It has already succeeded.")
    assert site.done.count(4) == 1


@both_kinds
@pytest.mark.parametrize(("max_attempts", "status"), [(3, "success"), (1, "interrupted")])
def test_plan_says_that_the_repair_deals_with_the_dead_run(crash, kind, max_attempts, status):
    site = crash(kind, max_attempts=max_attempts)
    plan = " ".join(site.command("rerun", "--missing", "--dry-run").split())
    assert "The repair also asks an instance to continue or close an unfinished run." in plan
    site.command("rerun", "--missing", "--yes")
    assert site.store.get("job", START.replace(hour=3, minute=0)).status == status
