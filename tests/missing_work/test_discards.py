"""A run whose exception matches `discard_on` fails, but leaves nothing for an operator to do."""

import logging
from contextlib import nullcontext, suppress

import pytest
from prometheus_client import CollectorRegistry

from leaselib import Aborted, ConfigurationError, Every, Scheduler
from leaselib._engine.core.jobs.repair_recorder import RepairRecorder
from leaselib._leases.requests import FindJobs
from leaselib.cli import run_command
from leaselib.integrations.prometheus import observe
from leaselib.testing import Simulation
from tests.support.operators.dashboard import fetch
from tests.support.operators.dashboards import dashboard
from tests.support.waiting import until


class InvalidError(OSError):
    pass


INVALID, OUTAGE, BUG = InvalidError("no manifest"), OSError("down"), KeyError("bug")


class Site:
    """A handler that raises the given errors in turn, and then succeeds."""

    def __init__(self, *errors, store="memory://", **options):
        self.scheduler, self.errors, self.calls, self.alerts = Scheduler(store), list(errors), 0, []
        self.scheduler.on_problem(lambda subject, text: self.alerts.append(subject))
        self.scheduler.handler("check", **{"retry_on": OSError, "discard_on": InvalidError} | options)(self.check)

    def check(self, ctx):
        self.calls += 1
        if self.errors and (error := self.errors.pop(0)):
            raise error

    def indexed_as_failed(self):
        return bool(self.scheduler.store.send_request(FindJobs("failed")).jobs)

    def summary(self, job):
        view = self.scheduler.view(job)
        return view.state, view.failed, view.needs_rerun, view.last_error


DISCARDED = ("failed", False, False, "InvalidError: no manifest")


@pytest.mark.parametrize("discard_on", [InvalidError, (KeyError, InvalidError), lambda error: error is INVALID])
@pytest.mark.parametrize("earlier", [[], [OUTAGE, OUTAGE]])
def test_one_off_fails_quietly_and_can_be_rerun_by_name(discard_on, earlier, caplog):
    site = Site(*earlier, INVALID, discard_on=discard_on)
    with Simulation(site.scheduler) as simulation:  # It would raise any other error.
        job = site.scheduler.enqueue("check")
        simulation.advance(hours=1)
        assert (site.summary(job), site.calls, site.alerts) == (DISCARDED, len(earlier) + 1, [])
        assert not site.indexed_as_failed()
        assert all(record.levelno < logging.ERROR for record in caplog.records)
        site.scheduler.rerun(job)
        simulation.advance(minutes=1)
        assert site.summary(job) == ("success", False, False, None)


@pytest.mark.parametrize("updates_record", [True, False], ids=["normal", "instance dies after the outcome"])
@pytest.mark.parametrize("earlier", [[], [OUTAGE]])
def test_operator_has_nothing_to_repair(earlier, updates_record, monkeypatch, capsys):
    if not updates_record:
        monkeypatch.setattr(RepairRecorder, "after_discard", lambda *_: None)
    site = Site(*earlier, INVALID)
    with Simulation(site.scheduler) as simulation:
        job = site.scheduler.enqueue("check")
        simulation.advance(hours=1)
        assert site.summary(job) == DISCARDED
        for command, expected in {
            "status": "discarded: InvalidError: no manifest",
            "failures": "No failed jobs found.",
            "rerun --missing --dry-run": "No failed or lost slots are listed.",
        }.items():
            assert run_command(command.split(), "memory://", simulation.store) == 0
            assert expected in capsys.readouterr().out
        assert "All is well" in fetch(dashboard(simulation.store), "/").text
        assert "discarded" in fetch(dashboard(simulation.store), f"/job?name={job}").text


def test_metrics_count_a_discard_apart_from_failures():
    site, registry = Site(INVALID), CollectorRegistry()
    observe(site.scheduler, registry, read_store=False)
    with Simulation(site.scheduler) as simulation:
        site.scheduler.enqueue("check")
        simulation.advance(minutes=1)
    for status, count in {"discarded": 1, "failed": 0}.items():
        assert registry.get_sample_value("leaselib_runs_total", {"job_name": "check", "status": status}) == count


def test_rerun_decides_whether_the_work_is_missing():
    site = Site(BUG, INVALID, BUG)
    with Simulation(site.scheduler, raise_errors=False) as simulation:
        job = site.scheduler.enqueue("check")
        simulation.advance(minutes=1)
        for expected in (DISCARDED, ("failed", True, True, "KeyError: 'bug'")):
            site.scheduler.rerun(job)
            simulation.advance(minutes=1)
            assert site.summary(job) == expected


@pytest.mark.parametrize("covers_missed", [False, True])
@pytest.mark.parametrize("earlier", [[], [BUG], [BUG, None]])
def test_recurring_job_keeps_its_other_failures(earlier, covers_missed):
    site = Site(*earlier, INVALID, covers_missed=covers_missed)
    with Simulation(site.scheduler, raise_errors=False) as simulation:
        site.scheduler.put_job("job", "check", Every(minutes=10))
        while site.errors:
            simulation.advance(minutes=1)
        view = site.scheduler.view("job")
        assert view.failed == site.indexed_as_failed() == (earlier == [BUG])
        assert view.last_error == ("KeyError: 'bug'" if view.failed else DISCARDED[-1])
        assert view.needs_rerun == (view.failed if covers_missed else bool(earlier))
        assert view.last.slot not in view.failed_slots


def test_expected_error_after_a_timeout_is_a_real_failure():
    site = Site()

    @site.scheduler.handler(discard_on=InvalidError, max_runtime=1)
    def slow(ctx):
        with suppress(Aborted):
            ctx.sleep(5)
        raise INVALID

    with Simulation(site.scheduler, raise_errors=False) as simulation:
        job = slow.enqueue()
        simulation.advance(minutes=1)
        assert site.summary(job)[:3] == ("failed", True, True)
    assert site.alerts


async def answer_later():
    return False


BROKEN_FUNCTIONS = {
    "raises": lambda error: error.no_such_attribute,
    "class": lambda error: InvalidError,
    "classes": lambda error: (InvalidError, ValueError),
    "coroutine": lambda error: answer_later(),
    "generator": lambda error: (isinstance(error, kind) for kind in [InvalidError]),
}


@pytest.mark.parametrize("option", ["discard_on", "retry_on"])
@pytest.mark.parametrize("name", BROKEN_FUNCTIONS)
def test_function_without_an_answer_neither_discards_nor_retries(caplog, option, name):
    site = Site(BUG, **{option: BROKEN_FUNCTIONS[name]})
    with Simulation(site.scheduler, raise_errors=False) as simulation:
        job = site.scheduler.enqueue("check")
        simulation.advance(minutes=1)
        assert site.summary(job) == ("failed", True, True, "KeyError: 'bug'")
    assert site.alerts
    assert caplog.text.count(f"because its `{option}`") == 1
    assert (f"The function in {option} must return True or False" in caplog.text) == (name != "raises")


@pytest.mark.parametrize(
    ("retry_on", "discard_on", "is_refused"),
    [
        (InvalidError, OSError, True),
        (OSError, OSError, False),
        ((KeyError, InvalidError), (ValueError, OSError), True),
        ([KeyError, OSError], Exception, True),
        (OSError, InvalidError, False),
        ((KeyError, OSError), KeyError, False),
        (Aborted, Exception, False),
        (InvalidError, lambda error: type(error) is OSError, False),
    ],
)
def test_discard_that_overrides_a_class_of_retry_on_is_refused(retry_on, discard_on, is_refused):
    with pytest.raises(ConfigurationError, match="no try would follow") if is_refused else nullcontext():
        assert Site(retry_on=retry_on, discard_on=discard_on).scheduler.enqueue("check")


@pytest.mark.parametrize("looks", [False, True], ids=["unaware", "has seen the abort"])
@pytest.mark.parametrize("incident", ["stop", "stall"])
def test_discard_is_final_unless_the_handler_has_seen_the_abort(incident, looks):
    site = Site()

    @site.scheduler.handler(discard_on=InvalidError)
    def charge(ctx):
        site.calls += 1
        if site.calls == 1:
            site.scheduler.stop() if incident == "stop" else simulation.freeze(27)
            assert not looks or ctx.signal.is_set()
        raise INVALID

    with Simulation(site.scheduler, raise_errors=False) as simulation:
        job = charge.enqueue()
        simulation.advance(minutes=1)
        simulation.start()
        simulation.advance(minutes=1)
        assert (site.summary(job), site.calls) == (DISCARDED, 1 + looks)


@pytest.mark.parametrize("value", ["OSError", (), OSError(), KeyboardInterrupt])
def test_invalid_value_is_refused(value):
    with pytest.raises(ConfigurationError, match="discard_on must be a subclass of Exception"):
        Site(discard_on=value)


def test_store_has_no_failed_job_after_a_stop(store):
    site = Site(OUTAGE, INVALID, store=store, retry_delay=0.01)
    job = site.scheduler.enqueue("check")
    with site.scheduler:
        until(lambda: site.summary(job) == DISCARDED, "the discard")
    assert not site.indexed_as_failed()
    assert not site.alerts
