"""Key names, ACL rules and store checks that the Redis tests share."""

from datetime import UTC, datetime, timedelta
from urllib.parse import quote

import pytest

from leaselib import StoreError
from leaselib._leases import requests
from leaselib._leases.records import ClaimRequest
from leaselib._util.clock import to_ms
from tests.support.stores.claims import claim, due, win

EPOCH_KEY = "leaselib:default:epoch"
JOB_SET_KEY = "leaselib:default:jobs"
LEASE_INDEX_KEY = "leaselib:default:leases"
MILLISECOND = timedelta(milliseconds=1)
PUBLISHED_ACL = (
    "~leaselib:* +evalsha +eval +select +wait +role +asking +cluster|slots +time +get +set +hget +hmget +hset +hdel "
    "+hkeys +zadd +zrem +zrangebyscore +zrevrangebyscore +sadd +srem +smembers +del +zrangebylex +zlexcount +zcount "
    "+scard"
)
"""The permissions that the manual requires, and that existing deployments have therefore granted."""


def runs_key(job):
    return f"leaselib:{{default:{quote(job, safe='')}}}:runs"


def slots_key(job):
    return runs_key(job).removesuffix("runs") + "slots"


def cluster_key(name):
    """Return the key that a cluster has for a name such as `epoch` or `job:runs`."""
    return f"leaselib:{{default}}:{name}"


def current_second():
    """Return a due slot without contacting the server."""
    return datetime.now(UTC).replace(microsecond=0)


def create_user(deployment, *, acl=PUBLISHED_ACL, without=()):
    """Create or replace a restricted user on a server or cluster, and return its URL."""
    granted = [rule for rule in acl.split() if rule not in without]
    for server in getattr(deployment, "nodes", [deployment]):
        server.client().execute_command("ACL", "SETUSER", "limited", "reset", "on", ">s3cret", *granted)
    return deployment.url().replace("://", "://limited:s3cret@")


def scan(store, *jobs, since_ms=0):
    return store.send_request(requests.ScanExpired(since_ms, jobs), 10)


def succeeds(call):
    """Return the call's result, or False if it fails with a transient error."""
    try:
        return call()
    except StoreError as error:
        if not error.transient:
            raise
        return False


def assert_permanent(call, message, *, job=None):
    """Assert that the call raises a permanent StoreError, and return the error."""
    with pytest.raises(StoreError, match=message) as caught:
        call()
    assert (caught.value.transient, caught.value.job) == (False, job), caught.value
    return caught.value


def exercise_store(store, job="job"):
    """Win, renew, hand over, finish, list and purge one run."""
    slot = due(store)
    first = win(store, slot, job)
    assert claim(store, slot, job).outcome == "running"
    assert store.heartbeat(job, slot, first.token, 30, '{"é": 1}')
    assert [run.token for run in store.unfinished([job])] == [first.token]
    assert store.release(job, slot, first.token)
    assert [record.job for record in scan(store, job).expired] == [job]
    second = win(store, slot, job, takeover_of=1)
    assert (second.reason, second.checkpoint) == ("hand-over", {"é": 1})
    assert not store.heartbeat(job, slot, first.token, 30)
    assert store.finish(job, slot, second.token, "failed", "no disk")
    run = store.get(job, slot)
    assert [attempt.outcome for attempt in run.attempts] == ["handed-over", "failed"]
    assert store.runs(job) == [run]
    assert job in store.jobs()
    assert store.purge(job) == 1
    assert claim(store, slot, job).outcome == "superseded"


def update(store, job, **changes):
    assert store.send_request(requests.UpdateJobMetadata.of(job, changes))


def put_due_job(store, job):
    """Store a one-off job that is due, and return the claim that starts it."""
    slot_ms = to_ms(current_second()) - 1000
    update(store, job, version="v1", handler="send", since=1, due=slot_ms, retention=1000)
    request = ClaimRequest(job, slot_ms, "token", "runner", 30_000, 3, "skip", 60_000, 60_000, 100, "scheduled", None)
    return request._replace(version="v1", sets_due=True, run_input="{}")


def find(store, index_name, **options):
    """Return the names on a page of an index."""
    return [job for _, job in store.send_request(requests.FindJobs(index_name, "send", **options)).jobs]


def count(store, index_name):
    return store.send_request(requests.FindJobs(index_name, "send", limit=0, count_limit=1000)).total
