"""A server that is nearly full is reported, with a remedy that also works once it is full."""

import re
import shlex

import pytest

from leaselib import Scheduler, StoreError
from leaselib.cli import main
from tests.support import stored_runs
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]


def fill(admin, key="ballast"):
    admin.setrange(key, 30_000_000, "x")  # Beside this, the clients' buffers hardly count.
    admin.config_set("maxmemory", round(admin.info("memory")["used_memory"] / 0.94))


def test_instance_sends_an_alert(primary, connect, caplog):
    fill(primary.client())
    scheduler, alerts = Scheduler(connect(primary.url())), []
    scheduler.every(hours=1, name="sync")(lambda: None)
    scheduler.on_problem(lambda subject, text: alerts.append((subject, text)))
    with scheduler:
        engine = scheduler._internals.launcher.runtime
        with engine.lock:
            engine.start_overdue_scan()
        ((subject, text),) = until(lambda: alerts)
    assert subject == "The job store is nearly full"
    assert "--finished" in text
    assert caplog.text.count(subject) == 1


@pytest.mark.parametrize(
    "command",
    [
        "SET page text EX 600",
        "CONFIG SET maxmemory-policy allkeys-lru",
        "CONFIG SET maxmemory 0",
        "ACL SETUSER default -info",
    ],
)
def test_server_that_can_evict_or_shows_no_limit_is_not_reported(server, store, command):
    admin = server.client()
    admin.config_set("maxmemory-policy", "volatile-lru")
    fill(admin)
    assert store._read_usage(timeout=10).warning
    admin.execute_command(*command.split())
    assert store._read_usage(timeout=10) is None


def test_each_primary_of_a_cluster_is_read(cluster, connect):
    store = connect(cluster.url())
    try:
        for full in cluster.nodes:
            for node in cluster.nodes:
                node.client().config_set("maxmemory", "500kb" if node is full else "1gb")
            assert f":{full.port} uses" in store._read_usage(timeout=10).warning.found
    finally:
        for node in cluster.nodes:
            node.client().config_set("maxmemory", 0)


def test_advice_of_a_full_server_keeps_the_waiting_jobs(server, store):
    scheduler = Scheduler(store)
    sent, waiting = scheduler.enqueue("mail"), scheduler.enqueue("mail", delay="1d")
    stored_runs.run(store, sent)
    server.client().config_set("maxmemory", 1)
    with pytest.raises(StoreError, match="is full") as raised:
        scheduler.enqueue("mail")
    command = re.search("`leaselib (.+?)`", str(raised.value))[1]
    assert main([*shlex.split(command), "--yes"]) == 0
    assert store.get_job(sent) is None
    assert store.get_job(waiting) is not None
