"""A server that is nearly full is reported, with a remedy that also works once it is full."""

import re
import shlex
from datetime import timedelta

import pytest

from leaselib import At, Scheduler, StoredJob, StoreError
from leaselib._engine.runtime.notifications.alerts.texts import _describe_store_error
from leaselib.cli import main, run_command
from leaselib.stores.redis._errors import how_to_free_memory
from leaselib.testing import Simulation
from tests.docs import pages
from tests.support.records import stored_runs
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]


def fill(admin, key="ballast"):
    admin.setrange(key, 30_000_000, "x")  # Beside this, the clients' buffers hardly count.
    admin.config_set("maxmemory", round(admin.info("memory")["used_memory"] / 0.94))


def wait_for_alert(store):
    scheduler, alerts = Scheduler(store), []
    scheduler.every(hours=1, name="sync")(lambda: None)
    scheduler.on_problem(lambda subject, text: alerts.append((subject, text)))
    with scheduler:
        engine = scheduler._internals.launcher.runtime
        with engine.lock:
            engine.start_overdue_scan()
        (alert,) = until(lambda: alerts)
    return alert


def add_mails(store, origin):
    """Store three mails that have been sent, and one that waits."""
    scheduler, now = Scheduler(store), store.now()
    if origin == "enqueue":
        sent, waiting = [scheduler.enqueue("mail") for _ in range(3)], scheduler.enqueue("mail", delay="1d")
    else:
        sent, waiting = [f"newsletter:2027-01-04:{user}" for user in range(3)], "newsletter:2027-01-11:0"
        scheduler.put_jobs((name, "mail", At(now)) for name in sent)
        scheduler.put_job(waiting, "mail", At(now + timedelta(days=7)))
    for name in sent:
        stored_runs.run(store, name)
    return waiting


def test_instance_sends_an_alert(primary, connect, caplog):
    fill(primary.client())
    subject, text = wait_for_alert(connect(primary.url()))
    assert subject == "The job store is nearly full"
    assert how_to_free_memory() in text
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


def test_only_the_node_of_the_namespace_is_read_in_a_cluster(cluster, connect):
    stores = {node: connect(cluster.url(namespace=cluster.namespace_on(node))) for node in cluster.nodes}
    try:
        for full in cluster.nodes:
            for node in cluster.nodes:
                node.client().config_set("maxmemory", "500kb" if node is full else "1gb")
            warnings = {node: store._read_usage(timeout=10).warning for node, store in stores.items()}
            assert f":{full.port} uses" in warnings.pop(full).found
            assert not any(warnings.values())
    finally:
        for node in cluster.nodes:
            node.client().config_set("maxmemory", 0)


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_status_says_whether_the_server_is_full(server, store, capsys, options):
    def warnings():
        assert main(["status", server.url(), *options]) == 0
        return capsys.readouterr().err

    Scheduler(store).enqueue("mail")
    assert warnings() == ""
    fill(server.client())
    assert "Once it is full" in warnings()
    server.client().config_set("maxmemory", 20_000_000)
    assert f"It is full, so no job can start. {how_to_free_memory()}" in warnings()


def test_alert_calls_a_full_server_full_instead_of_unreachable(server, store):
    scheduler, events = Scheduler(store), []
    scheduler.every(seconds=0.1, name="sync")(lambda: None)
    scheduler.on("store_error")(events.append)
    with scheduler:
        until(lambda: store.runs("sync"))
        server.client().config_set("maxmemory", 1)
        until(lambda: events)
        server.client().config_set("maxmemory", 0)
    alert = _describe_store_error(events[0])
    assert alert.subject == "The job store is full"
    assert "unreachable" not in alert.summary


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


@pytest.mark.parametrize("origin", ["enqueue", "put_jobs"])
def test_alert_leads_to_a_command_that_deletes_only_the_sent_mails(server, store, origin):
    waiting = add_mails(store, origin)
    fill(server.client())
    _, text = wait_for_alert(store)
    heading = re.search('"(.+)" in the manual', text)[1]
    section = pages.read("redis.md").split(f"## {heading}\n")[1].split("\n## ")[0]
    (command,) = re.findall(f"leaselib (.+) # .*{origin}", section)
    subcommand, _, *options = shlex.split(command)
    server.client().config_set("maxmemory", 1)
    assert run_command([subcommand, *options, "--yes"], server.url(), store) == 0
    assert [job.name for job in store.find_jobs(handler="mail")] == [waiting]


@pytest.mark.parametrize("origin", ["enqueue", "put_job", "StoredJob"])
def test_advised_retention_shortens_the_life_of_each_kind_of_job(origin):
    scheduler = Scheduler("memory://")
    scheduler.handler("mail")(lambda: None)
    assert re.search(rf"retention to .*\b{origin}", how_to_free_memory())
    with Simulation(scheduler) as simulation:
        name = "mail:1"
        if origin == "enqueue":
            name = scheduler.enqueue("mail", retention="1d")
        elif origin == "put_job":
            scheduler.put_job(name, "mail", At(simulation.now), retention="1d")
        else:
            scheduler.put_jobs([StoredJob(name, "mail", At(simulation.now), retention="1d")])
        simulation.advance(minutes=1)
        assert timedelta(hours=23) < scheduler.view(name).expires - simulation.now < timedelta(days=1)
