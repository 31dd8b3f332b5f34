"""A handler's `concurrency` and `rate` hold across instances. `tests/search/seeded_core` adds random faults."""

from unittest import mock

import pytest

from leaselib import At, Every
from leaselib._engine.core.limits.limiter import MAX_SAMPLED_JOBS, SAMPLE_INTERVAL_MS
from leaselib._leases.formats.limits import turn_record_name
from leaselib._leases.requests import DeleteExpiredJob, GetJobStates, UpdateJobMetadata
from leaselib._util.clock import from_ms
from leaselib._util.validation import could_name_job
from tests.search.seeded_core.limits import HEARTBEAT_MS, LEASE_MS, LimitedSite
from tests.support.harness import Delivery, Work, lost_response
from tests.support.records import stored_runs
from tests.support.records.scripted_records import malformed


def site_with(instances=3, jobs=0, workers=4, **limits):
    site = LimitedSite(**limits)
    for _ in range(instances):
        site.add_instance(workers)
    site.advance(3_000)
    site.enqueue(jobs)
    return site


def first_call(site):
    while not site.calls:
        site.advance(10)
    return site.calls[0]


@pytest.mark.parametrize("latency_ms", [0, 4, 60])
@pytest.mark.parametrize("per_second", [1, 14, 100])
def test_backlog_starts_at_nearly_the_rate_and_never_faster(per_second, latency_ms):
    site = site_with(jobs=4 * per_second, workers=32, per_second=per_second, latency_ms=latency_ms)
    site.advance(9_000)
    assert site.unfinished() == []
    assert site.peak_rate(with_takeovers=True) <= per_second
    assert (len(site.calls) - 1) * 1_000 / (site.calls[-1].start_ms - site.calls[0].start_ms) >= 0.9 * per_second


def test_long_runs_fill_their_places_on_instances_with_one_thread_each():
    site = site_with(instances=4, jobs=9, workers=1, concurrency=3, duration_ms=lambda: 10_000)
    site.advance(40_000)
    assert (site.peak_concurrency(), site.unfinished()) == (3, [])


@pytest.mark.parametrize("limits", [{"concurrency": 1}, {"per_second": 14}])
def test_idle_handler_sends_no_more_requests_than_one_without_limits(limits):
    counts = []
    for site in (site_with(jobs=3, **limits), site_with(jobs=3)):
        site.advance(70_000)
        site.requests.clear()
        site.advance(60_000)
        assert not [request for request in site.requests if "turn:" in repr(request.body)]
        counts.append(len(site.requests))
    assert counts[0] <= counts[1] * 1.05


def test_waiting_jobs_leave_the_thread_to_another_handler():
    site = site_with(instances=1, jobs=50, workers=1, per_second=1)
    site.instances["i0"].add_handler("other")
    site.advance(2_000)
    site.store.put_job("other", "other", At(from_ms(site.store_ms)))
    site.advance(1_500)
    assert "other" in [call.job for call in site.calls]


@pytest.mark.parametrize("rate", [None, "14/s", "1/hour"])
@pytest.mark.parametrize("concurrency", [None, 1])
@pytest.mark.parametrize("next_holder_freezes", [False, True])
def test_takeover_keeps_its_bound(rate, concurrency, next_holder_freezes):
    site = LimitedSite(duration_ms=lambda: 3_000)
    site.limits = {"concurrency": concurrency, "rate": rate}
    for _ in range(3):
        site.add_instance()
    site.advance(3_000)
    site.enqueue(20)
    call = first_call(site)
    site.crash(call.instance)
    site.advance(LEASE_MS - 100)
    if next_holder_freezes:
        next(one for one in [site.calls[-1].instance, *site.instances.values()] if not one.dead).freeze(60_000)
    site.advance(2 * HEARTBEAT_MS + 100)
    assert [one.attempt for one in site.calls if one.job == call.job] == [1, 2]


@pytest.mark.parametrize("fault", ["crash", "stop"])
def test_takeovers_fit_into_a_high_rate(fault):
    site = site_with(jobs=250, concurrency=2, per_second=14)
    site.advance(4_030)
    runner = site.calls[-1].instance
    site.crash(runner) if fault == "crash" else runner.stop()
    site.advance(60_000)
    assert any(call.attempt == 2 for call in site.calls)
    assert (site.peak_rate(with_takeovers=True), site.peak_concurrency(), site.unfinished()) == (14, 2, [])


@pytest.mark.parametrize("change", ["delete", "move"])
def test_run_keeps_its_place_when_its_job_is_deleted_or_moved_to_another_handler(change):
    site = site_with(instances=1, jobs=1, concurrency=1, duration_ms=lambda: 20_000)
    call = first_call(site)
    if change == "delete":
        site.store.delete_job(call.job)
    else:
        site.store.put_job(call.job, "other", Every(days=1))
    site.advance(1_000)
    site.store.send_request(UpdateJobMetadata.of(turn_record_name("mail"), {"turn": "not readable"}))
    site.add_instance()
    site.enqueue(1)
    site.advance(25_000)
    assert (len(site.calls), site.peak_concurrency()) == (2, 1)


def test_deploy_that_adds_the_limit_takes_over_only_as_many_runs_as_it_allows():
    site = LimitedSite(concurrency=2, duration_ms=lambda: 4_000)
    old = site.add_instance(workers=10, limits=None)
    site.enqueue(20)
    site.advance(2_000)
    for _ in range(3):
        site.add_instance()
    old.stop()
    site.advance(20)
    del site.calls[:10]
    site.advance(90_000)
    assert (site.peak_concurrency(), site.unfinished()) == (2, [])


@pytest.mark.parametrize("late", [Delivery(out_ms=6_000), Delivery(back_ms=6_000)], ids=["request", "response"])
def test_claim_that_outlasts_its_turn_starts_nothing(late):
    site = site_with(instances=1, jobs=3, concurrency=1, duration_ms=lambda: 8_000)
    site.inject(late, "claim", of="i0", times=1)
    site.advance(1_500)
    site.add_instance()
    site.advance(60_000)
    assert (site.peak_concurrency(), site.unfinished(), len(site.calls)) == (1, [], 3)


def test_only_one_of_the_instances_that_ask_at_once_gets_the_turn():
    site = LimitedSite(concurrency=1, latency_ms=100)
    site.enqueue(20)
    for _ in range(3):
        site.add_instance()
    site.advance(15_000)
    assert (site.peak_concurrency(), site.unfinished()) == (1, [])


def test_lost_response_to_a_claim_costs_no_attempt():
    site = LimitedSite(concurrency=1)
    for _ in range(2):
        site.add_instance(max_attempts=1)
    site.inject(lost_response(), "claim", times=1)
    site.enqueue(5)
    site.advance(LEASE_MS)
    assert site.unfinished() == []


@pytest.mark.parametrize("fault", [lost_response(), Delivery(back_ms=4_000)], ids=["lost", "late"])
def test_run_that_was_won_but_never_called_uses_up_a_start(fault):
    site = LimitedSite()
    site.limits = {"rate": "1/min"}
    site.add_instance()
    site.add_instance()
    site.inject(fault, "claim", times=1)
    site.enqueue(2)
    site.advance(140_000)
    first, second = site.calls
    assert second.start_ms - first.start_ms >= 60_000


def test_run_that_died_long_ago_is_taken_over_despite_a_slow_rate():
    site = LimitedSite(duration_ms=lambda: 3_000)
    site.limits = {"concurrency": 1, "rate": "1/hour"}
    site.add_instance()
    site.enqueue(2)
    site.crash(first_call(site).instance)
    site.advance(5 * LEASE_MS)
    site.add_instance()
    site.advance(2 * HEARTBEAT_MS)
    assert [call.attempt for call in site.calls] == [1, 2]


@pytest.mark.slow
def test_backlog_behind_stuck_runs_falls_behind():
    site = LimitedSite(concurrency=2, duration_ms=lambda: 10**9)
    instance = site.add_instance(workers=2, lease=90, heartbeat=30)
    site.enqueue(5)
    for minutes, falls_behind in [(50, False), (20, True)]:
        site.advance(minutes * 60_000)
        assert instance.coordinator.core.report().limits["mail"].falls_behind == falls_behind


@pytest.mark.parametrize(
    ("limits", "least_ms", "most_ms"),
    [({"per_second": 14}, 8_000, 11_300), ({"concurrency": 2}, 25_000, 40_000)],
    ids=["rate", "concurrency"],
)
def test_standstill_after_a_crash_is_as_long_as_the_manual_says(limits, least_ms, most_ms):
    site = LimitedSite(duration_ms=lambda: 400, **limits)
    for _ in range(2):
        site.add_instance(workers=8, lease=30, heartbeat=5)
    site.advance(3_000)
    site.enqueue(60)
    site.advance(3_000)
    site.crash(site.calls[-1].instance)
    calls = len(site.calls)
    site.advance(least_ms)
    assert len(site.calls) == calls
    site.advance(most_ms - least_ms)
    assert len(site.calls) > calls


def test_dead_run_that_nobody_takes_over_frees_its_place():
    site = site_with(instances=0, concurrency=1, duration_ms=lambda: 1_000)
    old = site.add_instance(function=lambda language: None)
    site.store.put_job("odd", "mail", At(from_ms(site.store_ms)), kwargs={"language": "en"})
    first_call(site)
    site.crash(old)
    site.add_instance(function=lambda: None).errors = []
    site.enqueue(2)
    site.advance(4 * LEASE_MS)
    assert site.unfinished() == []


def test_recurring_job_continues_after_a_crash():
    site = site_with(instances=2, concurrency=1, duration_ms=lambda: 500)
    site.store.put_job("sync", "mail", Every(2))
    site.crash(first_call(site).instance)
    site.advance(LEASE_MS + 2 * HEARTBEAT_MS + 4_000)
    assert len(site.calls) >= 3


def test_jobs_start_on_a_store_that_needs_seconds_for_each_round_trip():
    site = site_with(jobs=5, concurrency=2, per_second=14, latency_ms=1_500)
    site.advance(90_000)
    assert (site.unfinished(), len(site.calls)) == ([], 5)


def test_turn_that_was_returned_spares_the_next_holder_a_search():
    site = site_with(jobs=1, concurrency=1)
    site.advance(5_000)
    site.requests.clear()
    site.enqueue(1)
    site.advance(5_000)
    assert site.unfinished() == []
    assert not [request for request in site.requests if getattr(request.body, "index_name", "") == "running"]


def test_record_of_the_turn_is_hidden_and_expires():
    site = site_with(instances=1, jobs=1, concurrency=1)
    site.advance(5_000)
    name = turn_record_name("mail")
    assert (could_name_job(name), site.store.jobs()) == (False, ["mail:0"])
    assert not site.store.send_request(DeleteExpiredJob(name))
    site.store_offset_ms += 86_400_000
    assert site.store.send_request(DeleteExpiredJob(name))


@pytest.mark.parametrize(("workers", "is_throttling"), [(1, False), (2, True)])
def test_backlog_waits_for_the_limit_only_if_all_places_are_taken(workers, is_throttling):
    site = site_with(instances=1, jobs=5, workers=workers, concurrency=2, duration_ms=lambda: 60_000)
    site.advance(5_000)
    assert site.instances["i0"].coordinator.core.report().limits["mail"].is_throttling == is_throttling


def test_backlog_behind_stuck_runs_is_counted_every_few_minutes():
    site = LimitedSite(concurrency=2, duration_ms=lambda: 10**9)
    site.add_instance(workers=2, lease=90, heartbeat=30)
    site.enqueue(5)
    site.advance(SAMPLE_INTERVAL_MS + 30_000)
    assert sum(getattr(request.body, "count_limit", None) == MAX_SAMPLED_JOBS for request in site.requests) == 2


def test_places_are_counted_by_one_request_at_a_time():
    site = site_with(instances=1, concurrency=2, latency_ms=100)
    site.store.put_job("elsewhere", "other", At(from_ms(site.store_ms)))
    stored_runs.run(site.store, "elsewhere", "running")  # A search must then read that job in a second round trip.
    site.requests.clear()
    site.enqueue(1)
    first_call(site)
    assert sum(getattr(request.body, "index_name", "") == "running" for request in site.requests) == 1


def test_backlog_leaves_the_starts_of_a_low_rate_to_a_waiting_takeover():
    site = site_with(instances=1, jobs=40, per_second=2, duration_ms=lambda: 1_200)
    site.advance(2_000)
    site.add_instance()
    site.crash(site.calls[-1].instance)
    site.advance(LEASE_MS + 2 * HEARTBEAT_MS + 1_000)
    assert any(call.attempt == 2 for call in site.calls)
    assert site.peak_rate(with_takeovers=True) == 2


def test_jobs_wait_while_the_record_of_the_turn_is_malformed():
    site = site_with(instances=1, jobs=1, concurrency=1)
    execute, name = site.store.execute, turn_record_name("mail")

    def damage(requests, timeout):
        (request,) = requests
        reads_turn = isinstance(request, GetJobStates) and name in request.jobs
        return [[malformed(name)]] if reads_turn else execute(requests, timeout)

    with mock.patch.object(site.store, "execute", damage):
        site.advance(5_000)
    assert site.calls == []
    site.advance(5_000)
    assert site.unfinished() == []


def test_hung_call_of_another_handler_takes_no_place():
    site = site_with(instances=1, concurrency=1)
    instance, call = site.instances["i0"], site.work
    instance.add_handler("other", max_runtime=1)
    site.work = lambda *_: Work(10**9, abort_delay_ms=10**9)
    site.store.put_job("other", "other", At(from_ms(site.store_ms)))
    site.advance(60_000)
    site.work = call
    site.enqueue(1)
    site.advance(5_000)
    assert site.unfinished() == []
