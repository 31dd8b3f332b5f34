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


class RedisLogins:
    def __init__(self, server, admins, counting_admin):
        self._counting_admin = counting_admin
        self._admins = admins
        self._on_each_node("ACL SETUSER app on >secret ~* +@all")
        self.url = server.url().replace("//", "//app:secret@")

    def reject(self):
        self._on_each_node("ACL SETUSER app off")
        self._on_each_node("CLIENT KILL USER app")

    def accept(self):
        self._on_each_node("ACL SETUSER app on")

    def rejected_count(self):
        return sum(int(entry["count"]) for entry in self._counting_admin.acl_log())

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
        yield RedisLogins(server, [admin], admin)


@contextmanager
def cluster_logins():
    with RedisCluster() as cluster, ExitStack() as stack:
        admins = {node: stack.enter_context(closing(node.client())) for node in cluster.nodes}
        # Each try asks every node for the slot map, so the count of one node is the number of tries.
        yield RedisLogins(cluster, admins.values(), admins[cluster.node_of()])


@contextmanager
def postgres_logins():
    with postgres_server() as server:
        yield PostgresLogins(server)


on_each_server = pytest.mark.parametrize(
    "start_server", [redis_logins, cluster_logins, postgres_logins], ids=["redis", "cluster", "postgres"]
)


@on_each_server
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


@on_each_server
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
