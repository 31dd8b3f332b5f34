"""The Redis job indexes stay correct while earlier releases, which do not know them, write to the same store."""

import os
import subprocess
import sys
from contextlib import closing

import pytest

from leaselib._model.run_input import RunInput
from leaselib._util.clock import from_ms
from leaselib.stores.redis import RedisStore, _index_suspects
from tests.support.claims import due, win
from tests.support.redis_data import count, create_user, find, put_due_job, runs_key, update
from tests.support.redis_servers import RedisCluster, RedisServer
from tests.support.releases import FIRST_RELEASE, PREVIOUS_RELEASE, extract_release

pytestmark = pytest.mark.system

WRITE_PERMISSIONS = ["+set", "+hset", "+hdel", "+zadd", "+zrem", "+sadd", "+srem", "+del"]
PRELUDE = """
import datetime, os, sys
import leaselib
assert leaselib.__file__.startswith(os.getcwd()), leaselib.__file__
store = leaselib.RedisStore(sys.argv[1])
now = store.now().replace(microsecond=0)
"""


@pytest.fixture(scope="module", params=[RedisServer, RedisCluster])
def deployment(request):
    with request.param() as deployment:
        yield deployment


@pytest.fixture
def store(deployment):
    for server in getattr(deployment, "nodes", [deployment]):
        server.client().flushall()
    with closing(RedisStore(deployment.url())) as store:
        yield store


@pytest.fixture(scope="module")
def run_old(deployment, tmp_path_factory):
    folder = tmp_path_factory.mktemp("releases")
    roots = {release: extract_release(release, folder) for release in (FIRST_RELEASE, PREVIOUS_RELEASE)}

    def run(release, code):
        root = roots[release]
        command = [sys.executable, "-c", PRELUDE + code, deployment.url()]
        subprocess.run(command, cwd=root, env={**os.environ, "PYTHONPATH": str(root)}, check=True, timeout=60)

    return run


@pytest.fixture
def readers(deployment, store):
    """A user who cannot repair the indexes, followed by one who can."""
    with closing(RedisStore(create_user(deployment, without=WRITE_PERMISSIONS))) as read_only:
        yield read_only, store


@pytest.mark.parametrize("release", [FIRST_RELEASE, PREVIOUS_RELEASE])
def test_jobs_and_runs_of_an_earlier_release_are_found(store, readers, run_old, release):
    update(store, "b", since=1)
    update(store, "d", since=1)
    assert find(store, "all") == ["b", "d"]
    code = "for job in 'abc': store.claim(job, now, 't', 'old')\nstore.finish('c', now, 't', 'success')"
    run_old(release, code)
    for reader in readers:
        assert find(reader, "all", offset=1, limit=2) == ["b", "c"]
        assert (count(reader, "all"), count(reader, "code")) == (4, 4)
        assert find(reader, "running") == ["a", "b"]


def test_pause_and_resume_by_an_earlier_release_are_found(store, readers, run_old, monkeypatch):
    monkeypatch.setitem(_index_suspects.WINDOW_SIZES, "code", 0)  # As if there were many jobs.
    for job in ("paused", "resumed"):
        win(store, due(store), job)
    update(store, "paused", since=1, due=1, overdue_after=1)
    update(store, "resumed", since=1, due=1, overdue_after=1, paused=[None, 1, "operator", ""])
    run_old(PREVIOUS_RELEASE, "store.pause('paused')\nstore.resume('resumed')")
    for reader in readers:
        assert (find(reader, "paused"), count(reader, "paused")) == (["paused"], 1)
        assert find(reader, "overdue") == ["resumed"]


@pytest.mark.parametrize("release", [FIRST_RELEASE, PREVIOUS_RELEASE])
def test_input_survives_an_earlier_takeover_and_is_deleted_after_an_earlier_trim(deployment, store, run_old, release):
    request = put_due_job(store, "job")._replace(run_input=RunInput(rerun_of_ms=5).encode(), max_late_ms=10**7)
    first = request._replace(slot_ms=request.slot_ms - 3_600_000)
    slot = from_ms(first.slot_ms)
    assert store.send_request(first).outcome == "won"
    assert store.release("job", slot, first.token)
    take_over = f"""
slot = datetime.datetime.fromisoformat({slot.isoformat()!r})
assert store.claim('job', slot, 'old', 'old', takeover_of=1).outcome == 'won'
assert store.finish('job', slot, 'old', 'success')
"""
    run_old(release, take_over)
    assert (store.get("job", slot).attempt, store.get("job", slot).rerun_of) == (2, from_ms(5))
    assert find(store, "running") == find(store, "abandoned") == []

    run_old(release, "store.claim('job', now - datetime.timedelta(seconds=30), 'old', 'old', history_size=0)")
    assert store.get("job", slot) is None
    assert store.send_request(request._replace(run_input=None, overlap="allow")).outcome == "won"
    assert [run.rerun_of for run in store.runs("job")] == [None, None]
    server = deployment.owner(runs_key("job")) if store.sharded else deployment
    assert [field for field in server.client().hkeys(runs_key("job")) if field.endswith(":input")] == []
