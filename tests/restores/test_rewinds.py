"""Running instances notice that their store has gone back in time, and repeat no one-off."""

import json
import sqlite3
import threading
import time
from collections import Counter
from contextlib import ExitStack, closing, contextmanager
from copy import deepcopy
from datetime import timedelta

import pytest

from leaselib import At, Every, Scheduler
from leaselib._engine.core import rewind_watch
from leaselib._engine.runtime import rewinds
from leaselib._jobs.fleet.marks import KEPT_MARKS, Mark, Rewind, lost_marks
from leaselib._leases.requests import Ping
from leaselib._util.clock import from_ms
from leaselib.cli import main
from tests.support.harness import Work, World, spec
from tests.support.schedulers.runtime import started, thread_names
from tests.support.servers.postgres_servers import postgres_server
from tests.support.servers.proxy import Proxy
from tests.support.servers.redis_servers import RedisCluster, RedisServer, replica_of, wait_for_sync
from tests.support.waiting import until

system = pytest.mark.system
LOST_DATA = "The job store has lost data"


@contextmanager
def replaced_sqlite_file(folder):
    def save():
        with closing(sqlite3.connect(folder / "jobs.db")) as db:
            db.execute("VACUUM INTO ?", [str(folder / "backup.db")])

    yield f"sqlite:///{folder}/jobs.db", save, lambda: (folder / "backup.db").replace(folder / "jobs.db")


@contextmanager
def killed_redis(folder):
    with RedisServer() as server:

        def restart():
            server.kill()
            server.start()

        with closing(server.client()) as client:
            yield server.url(), client.save, restart


@contextmanager
def cluster_failover(folder):
    with RedisCluster() as cluster:
        primary = cluster.node_of()
        replica = cluster.add_replica(primary)

        def stop_replication():
            cluster.wait_for_replica(primary, replica)
            with closing(primary.client()) as client:
                client.execute_command("ACL SETUSER default -psync -sync")
                client.client_kill_filter(_type="replica")

        def fail_over():
            primary.kill()
            cluster.promote(replica, primary)

        yield cluster.url(), stop_replication, fail_over


@contextmanager
def pg_restore(folder):
    with postgres_server() as server:
        dump, database = server.folder / "night.dump", f"--dbname={server.url()}"
        yield (
            server.url(),
            lambda: server.run("pg_dump", "--format=custom", f"--file={dump}", database),
            lambda: server.run("pg_restore", "--single-transaction", "--clean", "--if-exists", database, dump),
        )


class Site:
    """Instances that send mails, and have a job in code."""

    def __init__(self, url, stack, instances=1, mail_s=0.0):
        self.url, self.sent, self.ticks, self.alerts = url, [], [], []
        self.may_finish = threading.Event()
        self.may_finish.set()
        self.schedulers = [Scheduler(url, jitter=0, max_workers=2, poll_interval=0.2) for _ in range(instances)]
        for scheduler in self.schedulers:
            scheduler.handler("mail")(lambda user: self.work(user, mail_s))
            scheduler.handler("export")(lambda: self.work("export", 0))
            scheduler.add(lambda ctx: self.ticks.append(ctx.slot), Every(1), name="tick")
            scheduler.on_problem(lambda subject, text: self.alerts.append(subject))
            stack.callback(scheduler.store.close)
            stack.callback(scheduler.stop)
        stack.callback(self.may_finish.set)
        self.scheduler = self.schedulers[0]

    def work(self, name, seconds):
        self.may_finish.wait(60)
        time.sleep(seconds)
        self.sent.append(name)

    def start(self):
        for scheduler in self.schedulers:
            scheduler.start()

    def tick(self, count):
        wanted = len(self.ticks) + count
        until(lambda: len(self.ticks) >= wanted, "the job in code", within_s=60)

    def wait_until_no_claim_is_under_way(self):
        """Wait until each instance has passed the last slot. A claim that only reaches the restored store wins."""

        def has_passed(scheduler):
            claim = scheduler._internals.launcher.runtime._core.jobs.get("tick").next_claim
            return claim is not None and claim.slot_ms > time.time() * 1000 + 500

        until(lambda: all(map(has_passed, self.schedulers)), "the time between two slots", within_s=60)

    def send_new_mail(self):
        self.scheduler.enqueue("mail", kwargs={"user": "new"})
        until(lambda: "new" in self.sent, "a new mail", within_s=60)
        self.tick(2)

    def held(self, capsys):
        capsys.readouterr()
        assert main(["review", self.url, "--json"]) == 0
        return {row["job"] for row in json.loads(capsys.readouterr().out)["in_doubt"] if row["one_off"]}


@system
@pytest.mark.slow
@pytest.mark.parametrize(
    ("incident", "is_brief"),
    [
        (replaced_sqlite_file, False),
        (replaced_sqlite_file, True),
        (killed_redis, False),
        (killed_redis, True),
        (cluster_failover, False),
        (cluster_failover, True),
        (pg_restore, False),
        (pg_restore, True),
    ],
)
def test_one_offs_wait_for_a_review_and_other_jobs_go_on(incident, is_brief, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(rewind_watch, "BRIEF_LOSS_MS", 600_000 if is_brief else 500)
    monkeypatch.setattr(rewinds, "GRACE_MS", 1_500)  # Both instances reach the store at once.
    with incident(tmp_path) as (url, save, rewind), ExitStack() as stack:
        site = Site(url, stack, instances=2)
        scheduler = site.scheduler
        site.may_finish.clear()
        export = scheduler.enqueue("export")
        scheduler.put_job("later", "mail", At(scheduler.store.now() + timedelta(days=1)), kwargs={"user": "later"})
        site.start()
        until(lambda: scheduler.view(export).unfinished, "the export")
        mails = [scheduler.enqueue("mail", kwargs={"user": user}) for user in range(20)]
        save()
        site.may_finish.set()
        until(lambda: len(site.sent) == 21, "the mails", within_s=60)
        site.tick(3)
        site.wait_until_no_claim_is_under_way()
        rewind()
        until(lambda: LOST_DATA in site.alerts, "the alert", within_s=60)
        site.send_new_mail()
        assert site.held(capsys) == {*mails, export}
        assert (len(site.sent), len(set(site.ticks))) == (22, len(site.ticks))
        assert scheduler.get_job("later").next_run_time is not None
        assert main(["review", url, mails[-1], "--release"]) == 0
        until(lambda: len(site.sent) == 23, "the released mail")
        problems = status_text(url, capsys)
        assert "The store lost data at" in problems
        assert "A loss of data has left work in doubt" in problems
        assert "A restore" not in problems


def status_text(url, capsys):
    capsys.readouterr()
    main(["status", url])
    return " ".join(capsys.readouterr().out.split())


@contextmanager
def flushed_redis(folder):
    with RedisServer() as server, closing(server.client()) as client:
        yield server.url(), lambda: None, client.flushall


@system
@pytest.mark.slow
@pytest.mark.parametrize("incident", [replaced_sqlite_file, killed_redis, flushed_redis])
def test_loss_that_leaves_nothing_in_doubt_is_shown_until_its_review(incident, tmp_path, capsys):
    with incident(tmp_path) as (url, save, rewind), ExitStack() as stack:
        site = Site(url, stack)
        site.start()
        site.tick(1)
        save()
        site.scheduler.enqueue("mail", kwargs={"user": "gone"}, delay="1h")
        site.tick(2)
        rewind()
        until(lambda: LOST_DATA in site.alerts, "the alert", within_s=60)
        until(lambda: "The store lost data at" in status_text(url, capsys), "the problem")
        site.scheduler.stop()
        missing = "Any job may be missing" if incident is flushed_redis else "Jobs that were created since 2"
        assert missing in status_text(url, capsys)
        assert main(["review", url]) == 0
        assert "This is now acknowledged" in " ".join(capsys.readouterr().err.split())
        assert "lost data" not in status_text(url, capsys)


@system
@pytest.mark.slow
def test_failover_repeats_no_mail_of_an_instance_that_still_waits_for_the_silent_primary(capsys):
    with RedisServer() as primary, replica_of(primary) as replica, ExitStack() as stack:
        routes = [stack.enter_context(Proxy(("127.0.0.1", primary.port))) for _ in range(2)]
        late, early = (Site(f"redis://127.0.0.1:{route.port}/0", stack) for route in routes)
        mails = {late.scheduler.enqueue("mail", kwargs={"user": user}) for user in range(10)}
        wait_for_sync(primary, replica)
        with closing(replica.client()) as client:
            client.replicaof("NO", "ONE")
        late.start()
        until(lambda: all(late.scheduler.view(job).state == "success" for job in mails), "the mails")
        early.start()
        until(lambda: early.ticks, "the second instance", within_s=60)
        routes[0].hold()
        for route in routes:
            route.target = ("127.0.0.1", replica.port)
        routes[1].reset_all()
        until(lambda: LOST_DATA in early.alerts, "the alert", within_s=60)
        time.sleep(5)  # The length of the silence, and no wait for a condition.
        routes[0].reset_all()
        routes[0].go_on()
        early.scheduler.enqueue("mail", kwargs={"user": "new"})
        until(lambda: "new" in late.sent + early.sent, "a new mail", within_s=60)
        assert (early.held(capsys), len(late.sent + early.sent)) == (mails, 11)


def test_stop_ends_the_wait_for_the_other_instances():
    with started() as app:
        with app.engine.lock:
            app.engine._core.open_rewinds += 1
            app.engine._core.on_rewind(Rewind(0, True, frozenset(), frozenset(), None))
        app.wait("store_error")
        assert thread_names("rewind")
    assert not thread_names("rewind")


@system
@pytest.mark.slow
def test_failover_to_a_replica_that_is_a_second_behind_stops_no_waiting_job(capsys):
    with RedisServer() as primary, replica_of(primary) as replica, ExitStack() as stack:
        proxy = stack.enter_context(Proxy(("127.0.0.1", primary.port)))
        site = Site(f"redis://127.0.0.1:{proxy.port}/0", stack, instances=2, mail_s=0.1)
        users = {site.scheduler.enqueue("mail", kwargs={"user": user}): user for user in range(300)}
        site.start()
        until(lambda: len(site.sent) > 40, "the first mails")
        with closing(replica.client()) as client:
            client.replicaof("NO", "ONE")
        time.sleep(1)
        primary.kill()
        proxy.target = ("127.0.0.1", replica.port)
        proxy.reset_all()
        until(lambda: len(set(site.sent)) == 300, "the backlog", within_s=90)
        site.send_new_mail()
        held = {users[job] for job in site.held(capsys)}
        repeated = [user for user, count in Counter(site.sent).items() if count > 1]
        print(f"Held: {len(held)}. Repeated: {len(repeated)}.")
        assert (LOST_DATA in site.alerts, bool(held), held <= set(site.sent)) == (True, True, True)
        assert len(repeated) <= 8  # Only those that were running or claimed when the primary died.


@system
@pytest.mark.slow
def test_restart_that_loses_nothing_holds_nothing(capsys):
    with RedisServer({"appendonly": "yes", "appendfsync": "always"}) as server, ExitStack() as stack:
        site = Site(server.url(), stack, instances=2, mail_s=0.05)
        for user in range(100):
            site.scheduler.enqueue("mail", kwargs={"user": user})
        site.start()
        until(lambda: len(site.sent) > 20, "the first mails")
        server.kill()
        server.start()
        until(lambda: len(set(site.sent)) == 100, "the backlog", within_s=90)
        assert (site.held(capsys), LOST_DATA in site.alerts) == (set(), False)


@system
@pytest.mark.slow
@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_start_on_redis_without_an_append_only_file_warns_once(appendonly):
    with RedisServer({"appendonly": appendonly}) as server, closing(Scheduler(server.url()).store) as store:
        store.ping()
        found = [problem.found for _ in range(2) for problem in store._check_at_start(10)]
    assert found == (["no append-only file"] if appendonly == "no" else [])


@pytest.mark.parametrize("is_late", [False, True])
def test_watching_costs_no_round_trip_and_a_late_write_is_no_rewind(is_late):
    batch_counts, rewinds = [], []
    for on_rewind in (None, rewinds.append):
        world = World()
        instance = world.instance(spec(every=60))
        instance.coordinator.core.on_rewind = on_rewind
        instance.add_handler()
        world.advance(10_000)
        if is_late:
            world.cut("put_entry")
            world.advance(40_000)
            world.restore()
        delayed = [one.body for one in world.sent("put_entry") if one.body.kind == "marks"][-1:]
        world.advance(200_000)
        world.store.send_requests(delayed if is_late else [Ping()])
        world.advance(10_000)
        batch_counts.append(world.batch_count)
    assert (bool(delayed), rewinds) == (True, [])
    assert is_late or batch_counts[0] == batch_counts[1]


def watching_instance(world, rewinds, **options):
    """Return an instance that notices rewinds. Nothing holds their work, so they stay open."""
    instance = world.instance(**options)
    instance.coordinator.core.on_rewind = rewinds.append
    instance.add_handler(jitter=2)
    return instance


@pytest.mark.parametrize("seed", range(2))
def test_claim_that_a_failover_has_cut_off_is_not_resent_before_the_hold(seed):
    world, rewinds = World(seed), []
    world.work = lambda *_: Work(10)
    instances = [watching_instance(world, rewinds, name=name, share=share) for name, share in (("a", 0.1), ("b", 0.6))]
    for number in range(80):
        world.store.put_job(f"mail:{number}", "send", At(from_ms(world.store_ms + 5_000 + number * 500)))
    world.advance(10_000)
    standby = deepcopy(world.store._data)
    world.advance(20_000 + seed * 100)
    world.cut()
    world.advance(1_000)
    world.store._data = standby
    world.restore()
    world.advance(10_000)
    starts = Counter(event.job for instance in instances for event in instance.events("start"))
    assert (len(rewinds), set(starts.values())) == (2, {1})


def test_backup_that_comes_back_twice_is_a_long_loss_both_times():
    world, rewinds = World(), []
    instance = watching_instance(world, rewinds)
    instance.add(spec(every=1))
    world.advance(5_000)
    backup = deepcopy(world.store._data)
    for duration_ms in (30_000, 5_000):
        world.advance(duration_ms)
        world.store._data = deepcopy(backup)
        world.advance(1_500)
        instance.coordinator.core.open_rewinds = 0
    assert [rewind.is_brief for rewind in rewinds] == [False, False]


OTHERS = {f"other-{number}": Mark(1, 500_000) for number in range(KEPT_MARKS)}


@pytest.mark.parametrize(
    ("found", "is_lost"),
    [
        pytest.param({"a": Mark(5, 1_000)}, False, id="unchanged"),
        pytest.param({"a": Mark(6, 500)}, False, id="raised after the clock was set back"),
        pytest.param(OTHERS, False, id="evicted"),
        pytest.param({"a": Mark(4, 500)}, True, id="lower"),
        pytest.param({"a": Mark(4, 1_000)}, True, id="lower, from the same millisecond"),
        pytest.param({"a": Mark(4, 3_000)}, False, id="lowered by a late duplicate"),
        pytest.param({"b": Mark(9, 500_000)}, True, id="absent"),
        pytest.param(dict.fromkeys(OTHERS, Mark(1, 500)), True, id="absent among older marks"),
        pytest.param(
            dict.fromkeys(OTHERS, Mark(1, 500)) | {"b": Mark(1, 500_000)}, True, id="absent, and another writes first"
        ),
    ],
)
def test_only_a_rewind_loses_a_mark(found, is_lost):
    assert bool(lost_marks({"a": Mark(5, 1_000)}, found)) == is_lost


@system
@pytest.mark.slow
def test_plan_of_a_rewound_restore_names_the_jobs_that_succeeded_since_the_backup(tmp_path, capsys):
    with replaced_sqlite_file(tmp_path) as (url, save, rewind), ExitStack() as stack:
        site = Site(url, stack)
        before = site.scheduler.enqueue("mail", kwargs={"user": 1})
        site.start()
        until(lambda: site.scheduler.get_job(before).finished)
        site.scheduler.stop()
        between = site.scheduler.enqueue("mail", kwargs={"user": 2})
        save()
        after = site.scheduler.enqueue("mail", kwargs={"user": 3})
        waiting = site.scheduler.enqueue("mail", kwargs={"user": 4}, delay="1h")
        site.start()
        until(lambda: len(site.sent) == 3)
        stack.close()
        assert main(["export", url, "--output", str(tmp_path / "current.jsonl")]) == 0
        rewind()
        capsys.readouterr()
        assert main(["restore", url, str(tmp_path / "current.jsonl"), "--rewound", "--dry-run"]) == 0
    plan = capsys.readouterr().out
    assert [job in plan for job in (before, between, after, waiting)] == [False, True, True, False]
    assert '{"user": 3}' in plan
