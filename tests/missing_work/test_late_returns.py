"""A call returns after it has lost its run. An operator who follows the report does not repeat its work."""

import shlex

import pytest

from leaselib import At
from leaselib._engine.runtime.notifications.late_returns import LateReturn
from leaselib._util.suggestions import SUGGESTION, Invocation, invoked_as
from leaselib.cli import run_command
from tests.missing_work.minutely_site import CANCELLABLE, FAILURE, Site
from tests.missing_work.store_world import store_world
from tests.support.harness import Work
from tests.support.stores.store_registry import each_store

pytestmark = each_store("memory", others=pytest.mark.slow, variants=False)

SLOW = Work(25_000)


class ReportingSite(Site):
    """Two instances, whose reports of late returns are collected."""

    def __init__(self, world):
        super().__init__(world)
        self.pair, self.reports = [], []

    def start_pair(self, kind="code", **options):
        for _ in range(2):
            self.start(kind, lease=6, **options)
            self.instance.report_late_return = self._report
            self.pair.append(self.instance)

    def _report(self, run, stored):
        with invoked_as(Invocation(needs_url=False)):
            self.reports.append(LateReturn(run, stored, 0).describe())

    @property
    def runner(self):
        (runner,) = (instance for instance in self.pair if instance.coordinator.attempts)
        return runner

    def freeze_runner(self):
        self.runner.freeze(20_000)

    def follow_advice(self):
        (report,) = self.reports
        for command in SUGGESTION.findall(report):
            assert run_command(shlex.split(command.strip("`"))[1:], "sqlite:///jobs.db", self.store) == 0
            self.world.advance(2_000)


@pytest.fixture
def site(sut):
    with store_world(sut) as world:
        yield ReportingSite(world)


@pytest.mark.slow
@pytest.mark.parametrize("work", ["slot", "rerun", "one-off"])
@pytest.mark.parametrize(("cause", "takeover"), [("hang", FAILURE), ("freeze", CANCELLABLE)])
def test_advised_commands_take_the_slot_off_the_list(site, work, cause, takeover):
    site.script = [FAILURE, SLOW, takeover] if work == "rerun" else [SLOW, takeover]
    site.start_pair("stored" if work == "one-off" else "code", max_runtime=1 if cause == "hang" else None)
    if work == "one-off":
        site.store.put_job("job", "send", At(site.slot(1)))
    site.until(1.05)
    if work == "rerun":
        site.rerun(1)
    if cause == "freeze":
        site.freeze_runner()
    site.until(1.6)
    assert site.view.last.attempt == 2
    site.follow_advice()
    assert (site.failed, site.repair(), site.view.last.status) == ([], 0, "failed")


def test_successful_takeover_is_reported_as_repeated_work(site):
    site.script = [SLOW]
    site.start_pair(max_runtime=1)
    site.until(1.6)
    (report,) = site.reports
    assert report.endswith("Attempt 2 has succeeded too, so check whether the work was done twice.")


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_return_after_the_run_was_closed_is_reported_and_needs_no_command(site, is_cancelled):
    site.script = [SLOW]
    site.start_pair(max_runtime=None if is_cancelled else 1, max_attempts=1)
    site.until(1.02)
    if is_cancelled:
        site.cancel()
    site.until(1.6)
    assert (len(site.reports), site.failed) == (1, [])


@pytest.mark.parametrize(("calls_finish", "reports", "failed"), [(False, 1, []), (True, 0, [1])])
def test_late_return_does_not_count_as_done_if_its_transaction_was_not_committed(site, calls_finish, reports, failed):
    site.script = [SLOW]
    site.start_pair(max_attempts=1)
    site.until(1.02)
    if calls_finish:  # The handler calls `ctx.finish()`, but never commits.
        runner = site.runner
        runner.decide(lambda _: runner.attempt().begin_transaction())
        runner.decide(lambda _: runner.attempt().transaction_written())
    site.freeze_runner()
    site.until(1.6)
    assert (site.calls, len(site.reports), site.failed) == ([1], reports, failed)


def test_hung_call_that_raises_gets_a_warning_but_its_slot_is_not_said_to_be_done(site):
    site.script = [Work(25_000, error="TimeoutError"), FAILURE]
    site.start_pair(max_runtime=1)
    site.until(1.6)
    assert (site.reports, site.failed) == ([], [1])
    (warning,) = (warning for instance in site.pair for warning in instance.warnings)
    assert "check your data before you rerun the slot" in warning
