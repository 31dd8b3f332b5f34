"""The setup and the warnings that Flask and Django share."""

from contextlib import nullcontext

import pytest

from leaselib import ConfigurationError
from leaselib.integrations import _hosting
from tests.support.hosts.fake_hosts import call_through


def hosted_scheduler(url="memory://"):
    return _hosting.HostedScheduler(url, nullcontext, {})


def test_none_is_a_valid_name_but_unsets_other_settings():
    assert _hosting.read_settings({"NAMESPACE": "none", "LEASE": "none"}) == {"namespace": "none"}


def test_start_needs_no_store_while_a_django_command_loads_the_project():
    scheduler = hosted_scheduler("mysql://")
    call_through("django.core.management:execute django:setup", scheduler.start, subcommand="collectstatic")
    assert not scheduler.health().started
    with pytest.raises(ConfigurationError, match="Unknown"):
        scheduler.start()


@pytest.mark.parametrize(
    ("has_handler", "disabled", "warns"), [(False, "0", True), (True, "0", False), (False, "1", False)]
)
def test_process_is_empty_only_if_it_may_run_jobs_and_has_no_handler(monkeypatch, caplog, has_handler, disabled, warns):
    monkeypatch.setenv("LEASELIB_DISABLED", disabled)
    scheduler = hosted_scheduler()
    if has_handler:
        scheduler.handler("remind")(lambda: None)
    _hosting.warn_if_empty(scheduler)
    assert ("found no jobs" in caplog.text) is warns


@pytest.mark.parametrize("disabled", [True, False])
def test_hazards_are_reported_only_where_jobs_run(monkeypatch, caplog, disabled):
    monkeypatch.setenv("LEASELIB_DISABLED", str(disabled))
    scheduler = hosted_scheduler()
    _hosting.set_checks(
        scheduler, if_empty="", describe_hazards=lambda: ["The pool is small."], find_shared_cache=lambda: None
    )
    _hosting.check_in_server(scheduler)
    assert ("The pool is small." in caplog.text) is not disabled


def test_master_leaves_the_check_to_its_workers(fake_host, caplog):
    scheduler = hosted_scheduler()
    fake_host.load("uwsgi", worker_id=int, masterpid=int)
    _hosting.check_in_server(scheduler, wait_until_loaded=int)
    assert not caplog.messages
    scheduler._internals.process_launcher.after_delayed_start()
    assert "found no jobs" in caplog.text
