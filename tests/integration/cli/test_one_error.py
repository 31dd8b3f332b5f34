"""What `failures`, `status` and `instances` show an operator who looks into failed mails."""

import pytest

from leaselib import At
from leaselib.cli import run_command
from tests.support.operators.dashboard import SampleStore
from tests.support.operators.dashboard_site import running_site

SECRET = "reset-token-42"


@pytest.fixture
def output(capsys):
    def run(store, *words):
        assert run_command(list(words), "sqlite:///jobs.db", store) == 0
        return " ".join(capsys.readouterr().out.split())

    return run


@pytest.mark.parametrize("quote", "'\"")
def test_quoted_replies_get_a_row_for_each_code_whose_text_selects_only_its_jobs(output, quote):
    store = SampleStore()
    for number in range(12):
        reply = f"{451 if number < 8 else 554} refused u{number}"
        store.add_failed_one_off(f"mail:{number}", f"RuntimeError: Cannot send: {quote}{reply}{quote}")
    for code, count in ((451, 8), (554, 4)):
        row = f"RuntimeError: Cannot send: {quote}{code} refused *{quote}"
        assert row in output(store, "failures")
        assert f"remind ({count} jobs)" in output(store, "rerun", "--missing", "--error", row, "--dry-run")


def test_status_shows_the_arguments_of_a_finished_job_only_on_request(output):
    with running_site() as site:
        site.scheduler.handler("reset")(lambda token: None)
        site.scheduler.put_job("sent", "reset", At(site.store.now()), kwargs={"token": SECRET})
        site.advance(minutes=1)
        assert "sent" in output(site.store, "status")
        assert SECRET not in output(site.store, "status")
        assert SECRET in output(site.store, "status", "sent")


@pytest.mark.parametrize("hung_calls", [(), (("sync", 0),)])
def test_instances_says_which_instance_needs_a_restart(output, hung_calls):
    store = SampleStore()
    store.add_current_instance(hung_calls=hung_calls)
    assert ("needs a restart, because of hung calls: sync" in output(store, "instances")) is bool(hung_calls)
