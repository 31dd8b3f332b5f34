"""The lease index must contain every running run."""

import pytest

from leaselib._leases import requests
from leaselib._util.clock import to_ms
from tests.support.servers.redis_stand_ins import command_filter, refuse_command
from tests.support.stores.claims import assert_transient, claim, due, win
from tests.support.stores.redis_data import LEASE_INDEX_KEY, MILLISECOND, runs_key, scan
from tests.support.waiting import until

pytestmark = pytest.mark.system


def index_of(server):
    return dict(server.client().zrange(LEASE_INDEX_KEY, 0, -1, withscores=True))


def entry_for(run):
    return {f"{to_ms(run.slot)} {runs_key(run.job)}": to_ms(run.lease_end)}


def wait_for_expiry(store, run):
    until(lambda: store.now() > run.lease_end, "the lease to expire")


@pytest.mark.parametrize("reason", ["scheduled", "catch-up", "manual"])
def test_every_attempt_is_found_without_a_second_claim(store, reason):
    slot = due(store)
    for takeover_of in (None, 1):
        run = win(store, slot, reason=reason, lease=0.01, takeover_of=takeover_of)
        wait_for_expiry(store, run)
        found = scan(store, "job", since_ms=to_ms(run.lease_end))
        assert [record.token for record in found.expired] == [run.token]


@pytest.mark.parametrize("lease", [5, 60])
def test_heartbeat_updates_the_entry(server, store, lease):
    run = win(store, due(store), lease=30)
    assert store.heartbeat("job", run.slot, run.token, lease)
    assert index_of(server) == entry_for(store.get("job", run.slot))


def test_every_way_of_ending_a_run_removes_its_entry(server, store):
    slot = due(store)
    for job in ("finished", "cancelled", "purged", "exhausted", "superseded"):
        wait_for_expiry(store, win(store, slot, job, token="t", lease=0.001))
    assert store.finish("finished", slot, "t", "success")
    assert store.send_request(requests.Cancel("cancelled", to_ms(slot), "cancelled"), 10)
    assert store.purge("purged", force=True) == 1
    assert claim(store, slot, "exhausted", takeover_of=1, max_attempts=1).outcome == "interrupted"
    successor = win(store, slot + MILLISECOND, "superseded")
    assert index_of(server) == entry_for(successor)


def test_malformed_job_does_not_fail_the_preview_of_others(server, store):
    slot = due(store)
    win(store, slot)
    server.client().hset(runs_key("malformed"), str(to_ms(slot)), "{")
    preview = requests.PreviewClaims((("malformed", to_ms(slot)), ("job", to_ms(slot))))
    assert store.send_request(preview) == [None, "running"]


def test_scan_checks_each_entry_against_its_run(server, store):
    renewed = win(store, due(store), "renewed")
    ended = win(store, due(store), "ended")
    assert store.finish("ended", ended.slot, ended.token, "success")
    server.client().zadd(LEASE_INDEX_KEY, dict.fromkeys(entry_for(renewed) | entry_for(ended), 1))
    assert scan(store, "renewed", "ended").expired == ()


def test_malformed_job_or_entry_does_not_hide_other_runs(server, store):
    slot = due(store)
    for job in ("bad record", "bad type", "good"):
        assert store.release(job, slot, win(store, slot, job).token)
    server.client().hset(runs_key("bad record"), to_ms(slot), "x")
    server.client().set(runs_key("bad type"), "x")
    server.client().zadd(LEASE_INDEX_KEY, {"not an entry": 1})
    assert [record.job for record in scan(store, "good").expired] == ["good"]


@pytest.mark.slow
def test_one_scan_returns_a_large_backlog(store):
    slot = due(store)
    runs = [win(store, slot, f"job-{number}", lease=0.001) for number in range(1100)]
    wait_for_expiry(store, runs[-1])
    assert len(scan(store, *(run.job for run in runs)).expired) == len(runs)


def test_scan_fails_if_its_candidates_cannot_be_checked(server, store, connect):
    run = win(store, due(store))
    assert store.release("job", run.slot, run.token)
    refuse = refuse_command("EVALSHA", "BUSY try later")
    with command_filter(server, lambda command: refuse(command) if b"scan_job" in command[-1] else command) as address:
        assert_transient(lambda: scan(connect(f"redis://{address}"), "job"), "BUSY")
