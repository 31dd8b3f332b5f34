"""Dismissed work does not run, and a dismissal leaves all other work alone."""

import pytest

from leaselib import At, LeaselibError
from tests.missing_work.minutely_site import FAILURE, Site
from tests.missing_work.store_world import store_world
from tests.support.stores.store_registry import each_store

pytestmark = each_store("memory", others=pytest.mark.slow, variants=False)


@pytest.fixture
def site(sut):
    with store_world(sut) as world:
        yield Site(world)


def queue_repair_in_a_pause(site, kind, **options):
    """Let slots 1 to 3 fail, and queue their repair while the job is paused."""
    site.script = [FAILURE] * 3
    site.start(kind, **options)
    site.until(3.2)
    site.store.pause("job")
    site.repair()
    assert site.view.queued_reruns
    site.calls.clear()


def calls_after_resume(site):
    site.store.resume("job")
    site.until(3.9)
    return site.calls


@pytest.mark.parametrize("kind", ["code", "stored"])
@pytest.mark.parametrize(("dismissed", "calls"), [([2], [1, 3]), ([3, 1], [2]), ([1, 2, 3], [])])
def test_dismissal_drops_only_the_reruns_of_its_slots(site, kind, dismissed, calls):
    queue_repair_in_a_pause(site, kind)
    for number in dismissed:
        assert site.store.dismiss("job", site.slot(number)) == 1
    assert calls_after_resume(site) == calls


@pytest.mark.parametrize(("dismissed", "count"), [([1], 1), ([3], 1), ([1, 2, 3], 0), ([3, 2, 1], 0)])
def test_single_call_for_all_slots_stays_until_the_last_is_dismissed(site, dismissed, count):
    queue_repair_in_a_pause(site, "code", has_ctx=False)
    for number in dismissed:
        site.store.dismiss("job", site.slot(number))
    assert len(calls_after_resume(site)) == count


def test_dismissal_drops_the_extra_run_of_an_incremental_job(site):
    queue_repair_in_a_pause(site, "code", covers_missed=True)
    site.store.dismiss("job", site.slot(3))
    assert calls_after_resume(site) == []


def test_dismissed_one_off_is_rerun_only_by_its_slot(site):
    site.start("one-off", max_late=5)
    site.store.put_job("job", "send", At(site.slot(-10)))
    site.until(1)
    assert site.store.dismiss("job") == 1
    with pytest.raises(LeaselibError):
        site.store.rerun("job")
    assert site.repair() == 0
    assert site.calls == []
    site.rerun(-10)
    assert site.calls == [-10]
