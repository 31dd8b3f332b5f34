"""No try follows a run that is cancelled, finished or purged before its instance has reported the failure."""

import pytest

from leaselib._leases.records import CANCELLED_PREFIX
from leaselib._leases.requests import Cancel, Release
from leaselib._util.clock import to_ms
from tests.missing_work.reminder_site import JOB, Site, fail, is_next_try


@pytest.fixture
def site():
    site = Site()
    with site.simulation:
        yield site


def cancel(store, run):
    """Cancel a run like a command that loses its connection before it can withdraw the next try."""
    assert store.send_request(Cancel(JOB, to_ms(run.slot), CANCELLED_PREFIX + "ann"))


def cancel_without_a_lease(store, run):
    assert store.send_request(Release(JOB, to_ms(run.slot), run.token, None))
    cancel(store, run)


def commit_late(store, run):
    """End a run like a transaction with `ctx.finish()` that commits after its connection has broken."""
    assert store.finish(JOB, run.slot, run.token, "success")


@pytest.mark.parametrize(
    ("end", "status"), [(cancel, "failed"), (cancel_without_a_lease, "failed"), (commit_late, "success")]
)
def test_try_is_withdrawn_if_its_run_is_cancelled_or_succeeds_just_after_the_write(site, end, status):
    site.intercept(is_next_try, lambda execute: (execute(), end(site.store, *site.store.unfinished([JOB])))[0])
    site.play(fail, minutes=12)
    assert (site.calls, site.runs()) == ([1], [(status, 1)])


def test_no_try_follows_a_run_that_is_purged_during_its_call(site, caplog):
    site.play(lambda ctx: (site.store.purge(JOB, force=True), fail(ctx)), minutes=12)
    assert (site.calls, site.runs()) == ([1], [])
    assert "Cannot process" not in caplog.text
