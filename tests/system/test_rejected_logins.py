"""A real server rejects a runner's logins for a moment, as after a slip in a change of password."""

import threading
from contextlib import ExitStack, closing, contextmanager

import pytest

from leaselib import Scheduler
from tests.support.cluster import Recorder
from tests.support.servers.postgres_servers import postgres_server
from tests.support.servers.redis_servers import RedisCluster, RedisServer
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

OPTIONS = {"lease": 14, "heartbeat": 1}
"""The lease ends before an instance without a run would try to log in again."""
REJECTED_LOGINS = 6
REJECTED_CLUSTER_LOGINS = 100
"""Each shard and each poll tries every node, so a cluster sees more logins in the same few seconds."""


class RedisLogins:
    def __init__(self, server, admins):
        self._admins = admins
        self._on_each_node("ACL SETUSER app on >secret ~* +@all")
        self.url = server.url().replace("//", "//app:secret@")

    def reject(self):
        self._on_each_node("ACL SETUSER app off")
        self._on_each_node("CLIENT KILL USER app")

    def accept(self):
        self._on_each_node("ACL SETUSER app on")

    def rejected_count(self):
        return sum(int(entry["count"]) for admin in self._admins for entry in admin.acl_log())

    def _on_each_node(self, command):
        for admin in self._admins:
            admin.execute_command(command)


class PostgresLogins:
    def __init__(self, server):
        self._server = server
        server.sql("CREATE ROLE app LOGIN", "GRANT CREATE ON DATABASE postgres TO app")
        self.url = server.url("app")

    def reject(self):
        disconnect = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'"
        self._server.sql("ALTER ROLE app NOLOGIN", disconnect)

    def accept(self):
        self._server.sql("ALTER ROLE app LOGIN")

    def rejected_count(self):
        return (self._server.folder / "postgres.log").read_text().count("not permitted to log in")


@contextmanager
def redis_logins():
    with RedisServer() as server, closing(server.client()) as admin:
        yield RedisLogins(server, [admin])


@contextmanager
def cluster_logins():
    with RedisCluster() as cluster, ExitStack() as stack:
        yield RedisLogins(cluster, [stack.enter_context(closing(node.client())) for node in cluster.nodes])


@contextmanager
def postgres_logins():
    with postgres_server() as server:
        yield PostgresLogins(server)


@pytest.mark.parametrize("start_server", [redis_logins, postgres_logins], ids=["redis", "postgres"])
def test_run_survives_rejected_logins_and_its_success_is_stored(start_server):
    may_return = threading.Event()
    with start_server() as logins:
        scheduler = Scheduler(logins.url, **OPTIONS)
        recorder = Recorder(scheduler)

        @scheduler.handler
        def report(ctx):
            may_return.wait(60)
            ctx.check()

        name = scheduler.enqueue(report, jitter=0)
        with closing(scheduler.store), scheduler:
            try:
                recorder.wait("start")
                logins.reject()
                until(lambda: logins.rejected_count() >= REJECTED_LOGINS, "the runner to keep trying", within_s=10)
                logins.accept()
                recorder.wait("store_ok")
            finally:
                may_return.set()
            recorder.wait("success")
            assert scheduler.view(name).state == "success"
    assert [len(recorder.events(name)) for name in ("start", "lost", "store_error")] == [1, 0, 1]


@pytest.mark.parametrize("start_server", [redis_logins, postgres_logins], ids=["redis", "postgres"])
def test_one_off_that_fails_during_rejected_logins_gets_its_next_try(start_server):
    may_fail, tries = threading.Event(), []
    with start_server() as logins:
        scheduler = Scheduler(logins.url, **OPTIONS)
        recorder = Recorder(scheduler)

        @scheduler.handler
        def send(ctx):
            tries.append(ctx.slot)
            with ctx.retry_later(on=OSError, delay=1):
                if len(tries) == 1:
                    may_fail.wait(60)
                    raise OSError("The mail server is down.")

        scheduler.enqueue(send, jitter=0)
        with closing(scheduler.store), scheduler:
            try:
                recorder.wait("start")
                logins.reject()
            finally:
                may_fail.set()
            until(lambda: logins.rejected_count() >= REJECTED_LOGINS, "the runner to keep trying", within_s=10)
            logins.accept()
            recorder.wait("success")
    assert [event.error for event in recorder.events("failed")] == [
        "OSError: The mail server is down. (another try follows)"
    ]
    assert len(tries) == 2


def test_one_offs_on_every_shard_get_their_next_try_after_rejected_logins():
    may_fail, failed, sent = threading.Event(), set(), []
    orders = list(range(12))
    with cluster_logins() as logins:
        scheduler = Scheduler(logins.url, max_workers=2 * len(orders))

        @scheduler.handler
        def send(ctx, order):
            with ctx.retry_later(on=OSError, delay=1):
                if order not in failed:
                    failed.add(order)
                    may_fail.wait(60)
                    raise OSError("The mail server is down.")
                sent.append(order)

        for order in orders:
            scheduler.enqueue(send, kwargs={"order": order}, jitter=0)
        with closing(scheduler.store), scheduler:
            try:
                until(lambda: len(failed) == len(orders), "the first tries to start")
                logins.reject()
            finally:
                may_fail.set()
            until(lambda: logins.rejected_count() >= REJECTED_CLUSTER_LOGINS, "the runner to keep trying", within_s=25)
            logins.accept()
            until(lambda: len(sent) == len(orders), "the next tries", within_s=60)
    assert sorted(sent) == orders
