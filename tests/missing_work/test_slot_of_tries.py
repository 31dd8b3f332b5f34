"""Each call that does a one-off's work gets the one-off's time as `ctx.slot`."""

from datetime import timedelta

from leaselib import At, Every
from tests.missing_work.reminder_site import JOB, MINUTE, Site, fail


def noting(slots, then=lambda ctx: None):
    return lambda ctx: (slots.append(ctx.slot), then(ctx))


def test_tries_and_the_rerun_of_the_last_one_share_the_slot():
    site, slots = Site(), []
    with site.simulation:
        site.play(*[noting(slots, fail)] * 3, noting(slots))
        site.repair()
    assert (slots, site.sent) == ([site.start + MINUTE] * 4, ["tea"])


def test_rerun_of_a_lost_try_gets_the_time_of_the_one_off():
    site, slots = Site(), []
    with site.simulation:
        site.play(fail, noting(slots), minutes=2, max_late=60, catch_up=0)
        site.simulation.kill()
        site.simulation.advance(minutes=30)
        site.simulation.start()
        site.simulation.advance(minutes=1)
        assert slots == []
        site.repair()
    assert slots == [site.start + MINUTE]


def test_rerun_of_a_slot_that_was_lost_while_the_job_recurred_keeps_that_slot():
    site, slots = Site(), []
    site.steps += [noting(slots)] * 2
    with site.simulation:
        site.simulation.kill()
        site.store.put_job(JOB, "remind", Every(minutes=10, start=site.start + 5 * MINUTE), kwargs={"text": "tea"})
        site.simulation.advance(minutes=7)
        site.put(minute=1)
        site.simulation.start()
        site.simulation.advance(minutes=1)
        site.repair()
    assert slots == [site.start + MINUTE, site.start + 5 * MINUTE]


def test_takeover_of_a_later_try_keeps_the_slot():
    site, slots = Site(), []
    with site.simulation:
        site.play(fail, lambda ctx: (site.simulation.kill(), ctx.sleep(10)), noting(slots), minutes=12)
        site.simulation.start()
        site.simulation.advance(minutes=5)
    assert slots == [site.start + MINUTE]


def test_extra_run_and_its_rerun_have_a_slot_of_their_own():
    def reject(ctx):
        raise ValueError("No later try follows this error.")

    site, slots = Site(), []
    with site.simulation:
        site.play(noting(slots, reject), noting(slots, fail), noting(slots))
        extra = site.store.run_now(JOB)
        site.simulation.advance(minutes=1)
        site.store.rerun(JOB, extra.slot)
        site.simulation.advance(minutes=1)
    assert slots == [site.start + MINUTE, extra.slot, extra.slot]


def test_previous_slot_is_the_one_that_the_earlier_try_received():
    site, previous = Site(), []
    with site.simulation:
        site.play(fail)
        site.steps.append(lambda ctx: previous.append(ctx.previous.slot))
        site.put(minute=110)
        site.simulation.advance(minutes=20)
    assert previous == [site.start + MINUTE]


def test_later_try_can_put_its_own_start_as_the_next_time():
    site = Site()

    def put_next(ctx):
        site.store.put_job(JOB, "remind", At(ctx.slot + timedelta(minutes=10)), kwargs={"text": "next"})

    with site.simulation:
        site.play(fail, put_next)
    assert site.sent == ["tea", "next"]
