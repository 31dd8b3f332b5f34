"""Redis Cluster: three real primaries, jobs spread over them, slots that move and nodes that fail while jobs run."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import datetime, timedelta, timezone

import pytest
import redis

from leaselib._model.records import epoch_ms
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from leaselib.stores.redis import RedisStore, _line
from tests.support.claims import claim, due, win
from tests.support.redis_servers import ALL_LABELS, Keys, RedisCluster, RedisServer, program
from tests.support.waiting import until

pytestmark = pytest.mark.system
KEYS = Keys("default")
HOSTILE = ("{", "}", "{}", "}{", "{a}b", "{a", "a}", "{}{x}", "{{a}}", "*", "é{ü}💥", "a:b", "runs", "x" * 200)


@pytest.fixture(scope="module", params=ALL_LABELS)
def cluster(request: pytest.FixtureRequest) -> Iterator[RedisCluster]:
    """Three nodes of each program, for this module."""
    with RedisCluster(program=program(request.param)) as it:
        yield it


@pytest.fixture
def store(cluster: RedisCluster) -> Iterator[RedisStore]:
    """A store on the emptied cluster."""
    for node in cluster.nodes:
        node.client().flushall()
    it = RedisStore(cluster.url())
    yield it
    it.close()


def job_on(cluster: RedisCluster, node: RedisServer, *, start: int = 0) -> str:
    """A job whose keys that node holds."""
    return next(f"job-{n}" for n in itertools.count(start) if cluster.owner(KEYS.runs(f"job-{n}")) is node)


@pytest.mark.long
def test_jobs_of_any_name_live_on_all_nodes(cluster: RedisCluster, store: RedisStore) -> None:
    """Names with braces too: all keys of a job in one slot, jobs apart, listings complete and in order."""
    slot = due(store)
    names = [*HOSTILE, *(f"job-{n}" for n in range(30))]
    for name in names:
        assert cluster.slot(KEYS.runs(name)) == cluster.slot(KEYS.slots(name))
        run = win(store, slot, name)
        assert store.heartbeat(name, slot, run.token, 30, '{"page": 1}')
        assert claim(store, slot, name).outcome == "running"
    assert store.jobs() == sorted(names)
    unfinished = store.unfinished([*names, "unknown"])
    assert [(run.slot, run.job) for run in unfinished] == sorted((slot, name) for name in names)
    assert all(node.client().dbsize() for node in cluster.nodes)
    for run in unfinished:
        assert store.release(run.job, slot, run.token)
        second = win(store, slot, run.job, takeover_of=1)
        assert store.finish(run.job, slot, second.token, "success")
        assert [past.outcome for past in store.runs(run.job)[0].attempts] == ["handed-over", "success"]
        assert store.purge(run.job) == 1
    assert store.unfinished(names) == []
    assert store.jobs() == sorted(names), "a purged job is not forgotten"


def test_the_set_of_jobs_is_written_at_the_first_win_and_again_if_it_was_lost(
    cluster: RedisCluster, store: RedisStore
) -> None:
    """A call of its own, once in a process; a refused claim makes no job."""
    slot = due(store)
    assert claim(store, slot - timedelta(days=1), "late").outcome == "late"
    assert store.jobs() == []
    win(store, slot, "a")
    win(store, slot, "b")
    assert store.jobs() == ["a", "b"]
    home = cluster.owner(KEYS.jobs)
    home.client().delete(KEYS.jobs)
    win(RedisStore(cluster.url()), slot + timedelta(milliseconds=1), "a", overlap="allow")
    assert store.jobs() == ["a"]


def test_a_win_stands_if_the_set_of_jobs_is_out_of_reach(
    cluster: RedisCluster, store: RedisStore, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The claim is answered `won`, the trouble is logged, and a win some time later writes the set."""
    monkeypatch.setattr(_line, "REGISTER_AGAIN_NS", 0)
    slot = due(store)
    home = cluster.owner(KEYS.jobs)
    other = next(node for node in cluster.nodes if node is not home and node is not cluster.owner(KEYS.epoch))
    job = job_on(cluster, other)
    home.client().set(KEYS.jobs, "no set")
    run = win(store, slot, job)
    assert "the set of jobs could not be changed" in caplog.text
    with pytest.raises(StoreError, match="WRONGTYPE"):
        store.jobs()
    home.client().delete(KEYS.jobs)
    assert store.finish(job, slot, run.token, "success")
    win(store, slot + timedelta(milliseconds=1), job)
    assert store.jobs() == [job]


def test_a_node_that_lost_its_data_is_a_new_epoch_of_its_own_jobs_alone(
    cluster: RedisCluster, store: RedisStore
) -> None:
    """Newer than the lost slots."""
    slot = due(store)
    epoch = store.ping().epoch
    home = cluster.owner(KEYS.epoch)
    lossy = next(node for node in cluster.nodes if node is not home)
    safe_job, lost_job = job_on(cluster, home), job_on(cluster, lossy)
    safe, lost = claim(store, slot, safe_job), claim(store, slot, lost_job)
    assert len({epoch, safe.job_epoch, lost.job_epoch, None}) == 4
    lossy.client().flushall()
    assert claim(store, slot, safe_job).job_epoch == safe.job_epoch
    assert claim(store, slot, lost_job, takeover_of=1).outcome == "gone"
    again = claim(store, slot + timedelta(milliseconds=1), lost_job)
    assert again.outcome == "won"
    assert again.job_epoch is not None
    assert epoch_ms(again.job_epoch) > to_ms(slot)
    assert claim(store, slot, safe_job).job_epoch == safe.job_epoch
    assert store.ping().epoch == again.epoch == safe.epoch == epoch
    home.client().flushall()
    assert epoch_ms(store.ping().epoch) > epoch_ms(epoch)
    assert claim(store, slot, lost_job).job_epoch == again.job_epoch


def test_all_processes_agree_on_the_epochs(cluster: RedisCluster, store: RedisStore) -> None:
    """Of the namespace and of each job, whichever operation comes first."""
    slot = due(store)
    for job in ("job-1", "job-2"):
        told = [claim(RedisStore(cluster.url()), slot, job) for _ in range(3)]
        assert len({answer.job_epoch for answer in told}) == 1
    assert store.ping().epoch == RedisStore(cluster.url()).ping().epoch


def move_slot(
    cluster: RedisCluster, slot: int, source: RedisServer, target: RedisServer, between: Callable[[], None]
) -> None:
    """Moves a hash slot, key by key, as the cluster's own tool does it; `between` runs after each step."""
    there, here = cluster.id_of(target), cluster.id_of(source)
    target.client().execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", here)
    source.client().execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", there)
    between()
    while keys := source.client().execute_command("CLUSTER", "GETKEYSINSLOT", slot, 1):
        source.client().execute_command("MIGRATE", "127.0.0.1", target.port, keys[0], 0, 5000)
        between()
    for node in (target, source, *cluster.nodes):
        node.client().execute_command("CLUSTER", "SETSLOT", slot, "NODE", there)
    between()


def test_a_job_in_a_slot_that_is_half_moved_is_followed_or_asked_for_again(
    cluster: RedisCluster, store: RedisStore
) -> None:
    """ASK is followed; with one of a job's two keys moved, the job's calls are told TRYAGAIN for that moment."""
    job = "half moved"
    slot = due(store)
    hash_slot = cluster.slot(KEYS.runs(job))
    source = cluster.owner(KEYS.runs(job))
    target = next(node for node in cluster.nodes if node is not source)
    run = win(store, slot, job)
    seen: list[str] = []

    def look() -> None:
        try:
            seen.append(claim(store, slot, job, token=run.token).outcome)
        except StoreError as error:
            seen.append("try again" if error.transient and "TRYAGAIN" in str(error).upper() else str(error))
        if seen[-1] == "won":
            assert store.heartbeat(job, slot, run.token, 30)
            assert store.get(job, slot) is not None

    move_slot(cluster, hash_slot, source, target, look)
    assert seen == ["won", "try again", "won", "won"]
    move_slot(cluster, hash_slot, target, source, lambda: None)
    assert store.finish(job, slot, run.token, "success")


def test_a_job_begins_while_its_slot_moves(cluster: RedisCluster, store: RedisStore) -> None:
    """However long that takes. Each of these jobs meets another state of the move first."""
    slot, hash_slot = due(store), _line.hash_slot("default", "moving")
    in_it = (name for name in map(str, itertools.count()) if _line.hash_slot("default", name) == hash_slot)
    source = cluster.owner(KEYS.runs("moving"))
    target = next(node for node in cluster.nodes if node is not source)
    runs = [win(store, slot, "moving")]

    def begin() -> None:
        job = next(in_it)
        assert claim(store, slot - timedelta(days=1), job).outcome == "late"
        runs.append(win(store, slot, job))
        assert claim(store, slot, job).outcome == "running"
        assert store.heartbeat(job, slot, runs[-1].token, 30)

    move_slot(cluster, hash_slot, source, target, begin)
    for run in runs:
        assert store.runs(run.job) == [store.get(run.job, slot)]
        assert store.finish(run.job, slot, run.token, "success")
        assert store.purge(run.job) == 1
    assert source.client().keys("leaselib:{*}:*") == []
    move_slot(cluster, hash_slot, target, source, lambda: None)


def test_a_node_that_was_taken_out_of_the_cluster_or_is_cut_off_leads_nobody_astray() -> None:
    """What it says of the others isn't believed for long, also if the URL names it first."""
    with RedisCluster() as cluster, RedisCluster.node() as outside:
        alone, *others = cluster.nodes
        slot = datetime.now(timezone.utc).replace(microsecond=0)
        for node in others:
            alone.client().execute_command("CLUSTER", "FORGET", cluster.id_of(node))
        for number, first in enumerate((outside, alone)):
            url = f"redis+cluster://127.0.0.1:{first.port},127.0.0.1:{others[0].port}"
            with closing(RedisStore(url)) as store:
                for job in (job_on(cluster, node, start=100 * number) for node in others):
                    until(lambda store=store, job=job: won_within_time(store, slot, job), "the way to its node", 5)


@pytest.mark.long
def test_a_node_that_is_killed_stops_its_own_jobs_only(cluster: RedisCluster, store: RedisStore) -> None:
    """Transient errors for them until it is back; the others don't notice. A frozen one takes its share of the time."""
    slot = due(store)
    home = cluster.owner(KEYS.epoch)
    victim = next(node for node in cluster.nodes if node is not home)
    lost_job, safe_job = job_on(cluster, victim), job_on(cluster, home)
    win(store, slot, lost_job)
    safe = win(store, slot, safe_job)
    victim.kill()
    for _ in range(3):
        with pytest.raises(StoreError) as caught:
            claim(store, slot, lost_job, timeout=2)
        assert caught.value.transient
        assert store.heartbeat(safe_job, slot, safe.token, 30)
        assert claim(store, slot, safe_job).outcome == "running"
    victim.start()
    until(lambda: won_within_time(store, slot, lost_job), "the node's return")
    victim.freeze()
    try:
        with pytest.raises(StoreError) as caught:
            claim(store, slot, lost_job, timeout=0.5)
        assert caught.value.transient
        assert claim(RedisStore(cluster.url()), slot, safe_job, timeout=6).outcome == "running"
    finally:
        victim.thaw()
    until(lambda: cluster_is_well(cluster), "the cluster to be well again")


def won_within_time(store: RedisStore, slot: datetime, job: str) -> bool:
    """Whether a new run of the job could be started."""
    try:
        return claim(store, slot, job, timeout=2).outcome == "won"
    except StoreError as error:
        if not error.transient:
            raise
        return False


def cluster_is_well(cluster: RedisCluster) -> bool:
    """Whether every node thinks so."""
    try:
        infos = [str(node.client().execute_command("CLUSTER", "INFO")) for node in cluster.nodes]
        nodes = [str(node.client(decode_responses=False).execute_command("CLUSTER", "NODES")) for node in cluster.nodes]
    except redis.RedisError:
        return False
    return all("cluster_state:ok" in info for info in infos) and not any("fail" in text for text in nodes)
