"""Commands and dashboard actions just after an instance's start, when the store shows nothing of it yet."""

import pytest

from leaselib import Scheduler
from leaselib._engine.core.timing import Timing
from leaselib._operations.manual_runs import registration
from leaselib._operations.manual_runs.registration import FIRST_REPORT_DELAY_MS
from leaselib._util import clock
from leaselib.dashboard import dashboard
from tests.support.operators.dashboard import allow_all, fetch, hidden_fields
from tests.support.schedulers.fast_polling import override_timing
from tests.support.schedulers.runtime import RARELY
from tests.support.waiting import until


@pytest.fixture
def _instance(cli, db, monkeypatch):
    """Provide an instance that appears in the store only once the caller waits for it."""
    scheduler = Scheduler(db.url, catch_up=0)
    override_timing(scheduler, action_poll_interval_ms=20, presence_debounce_ms=10)
    scheduler.add(lambda: None, RARELY, name="sync")
    sleep = clock.sleep

    def appear(_seconds):
        monkeypatch.setattr(clock, "sleep", sleep)
        scheduler.start()
        until(lambda: db.store.instances_with_job("sync"), "the instance to register")

    monkeypatch.setattr(registration, "FIRST_REPORT_DELAY_MS", FIRST_REPORT_DELAY_MS)
    monkeypatch.setattr(clock, "sleep", appear)
    yield
    scheduler.stop()


def test_callers_wait_longer_than_the_first_report_takes():
    assert 2 * Timing().presence_debounce_ms <= FIRST_REPORT_DELAY_MS


@pytest.mark.slow
@pytest.mark.usefixtures("_instance")
@pytest.mark.parametrize(
    "command_line", ["run --detach", "pause", "resume", "cancel", "reschedule --every 1h", "runs", "purge"]
)
def test_command_waits_for_a_new_job(cli, db, command_line):
    command, *options = command_line.split()
    result = cli(command, db.url, "sync", *options)
    assert result.code == 0, result.err


@pytest.mark.usefixtures("_instance")
@pytest.mark.parametrize("command", ["run", "rerun"])
def test_command_waits_for_a_restarted_instance(cli, db, command):
    db.add_run("sync", "failed")
    result = cli(command, db.url, "sync", "--detach")
    assert result.code == 0, result.err


@pytest.mark.usefixtures("_instance")
def test_dashboard_waits_for_a_restarted_instance(db):
    db.add_run("sync")
    app = dashboard(db.store, authorize=allow_all)
    form = hidden_fields(fetch(app, "/job?name=sync").body, "pause") | {"act": "run"}
    assert fetch(app, "/act", form).status == 303
