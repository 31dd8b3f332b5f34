"""Only a takeover asks the store whether its try has already failed, and it asks before it does any of the work."""

from unittest import mock

import pytest

from leaselib import StoreError
from tests.missing_work.reminder_site import Site, fail, is_next_try


@pytest.fixture
def site():
    site = Site()
    with site.simulation:
        yield site


@pytest.mark.parametrize("is_takeover", [False, True])
def test_only_a_first_attempt_does_its_work_although_the_job_cannot_be_read(site, is_takeover):
    def remind_during_an_outage(ctx, text):
        if is_takeover and ctx.attempt == 1:
            site.simulation.kill()
            ctx.check()
        with mock.patch.object(site.store, "job_states", failing_read):
            site.remind(ctx, text)

    failing_read = mock.Mock(side_effect=StoreError("Unreachable.", transient=True))
    site.scheduler.handler("other")(remind_during_an_outage)
    site.play(handler="other", minutes=2)
    site.simulation.start()
    site.simulation.advance(minutes=3)
    assert failing_read.called == is_takeover
    assert (site.sent, site.runs()) == (([], [("failed", 2)]) if is_takeover else (["tea"], [("success", 1)]))


def test_takeover_of_a_later_try_does_the_work_without_using_up_a_try(site):
    site.play(fail, lambda ctx: site.simulation.kill(), minutes=12)
    site.simulation.start()
    site.simulation.advance(minutes=2)
    assert (site.sent, site.runs()) == (["tea"], [("failed", 1), ("success", 2)])


def test_takeover_does_not_repeat_its_first_block_if_the_write_of_a_killed_instance_arrives_before_the_second(site):
    def remind_and_confirm(ctx, text):
        site.remind(ctx, text)
        delayed_writes[0]()
        with ctx.retry_later(on=OSError, tries=3, delay="10min"):
            site.sent.append("confirmation")

    delayed_writes = []
    site.scheduler.handler("other")(remind_and_confirm)
    site.intercept(is_next_try, lambda write: (delayed_writes.append(write), StoreError("Lost.", transient=True))[1])
    site.play(fail, handler="other", minutes=1)
    site.simulation.kill()
    site.simulation.start()
    site.simulation.advance(minutes=15)
    assert (site.sent, site.runs()) == (["tea", "confirmation"], [("success", 2)])
