"""What a customer of a hosted Redis sees: jobs run, or `check` and the log say what to change."""

import json
import re
import ssl
import threading
from contextlib import closing

import pytest

from leaselib import At, Scheduler, open_store
from leaselib.cli import main
from leaselib.stores import ERROR, OK, WARNING
from leaselib.stores.redis._errors import ACL_RULES
from tests.support.servers.redis_servers import RedisCluster, RedisServer, replica_of
from tests.support.servers.redis_stand_ins import (
    ARRAYS_LOSE_NULLS,
    NULL_IS_NIL,
    NULL_MEMBERS_ARE_DROPPED,
    command_filter,
    prepend_lua,
    replace_in_scripts,
)
from tests.support.servers.redis_tls import Certificates, TlsProxy
from tests.support.stores.redis_data import assert_permanent, create_user, current_second, exercise_store
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

SCHEMES = ["redis", "redis+cluster"]
LATER = At("2099-01-01T00:00Z")


@pytest.fixture
def start_service(tmp_path):
    """Start a server without CONFIG and CLUSTER, on which both schemes work."""
    config = tmp_path / "redis.conf"
    config.write_text('rename-command CONFIG ""\nrename-command CLUSTER ""\n')
    return lambda options: RedisServer({"include": str(config), "appendonly": "yes", **options})


@pytest.fixture
def service(start_service):
    with start_service({}) as server:
        yield server


@pytest.fixture
def check(capsys):
    """Run `leaselib check`, and return the text of each finding of one level by its topic."""

    def run(url, level=ERROR):
        capsys.readouterr()
        code = main(["check", "--json", url])
        report = json.loads(capsys.readouterr().out)
        assert code == bool(report["troubles"])
        return {row["what"]: f"{row['found']} {row['advice']}" for row in report["findings"] if row["level"] == level}

    return run


def run_a_job(url):
    ran = threading.Event()
    scheduler = Scheduler(url, jitter=0)
    scheduler.every(1, name="tick")(lambda: ran.set())
    with scheduler:
        until(ran.is_set, "the job to run")


def rejection_at_start(url, kind="job"):
    scheduler = Scheduler(url)
    register = scheduler.every(1, name="tick") if kind == "job" else scheduler.handler("remind")
    register(lambda: None)
    with scheduler:
        until(lambda: scheduler.health().store_misconfigured, "the instance to count as misconfigured")
        return scheduler.health().store_error


@pytest.mark.parametrize("scheme", SCHEMES)
@pytest.mark.parametrize("dialect", [NULL_IS_NIL, NULL_MEMBERS_ARE_DROPPED], ids=["nil", "members"])
def test_jobs_work_where_lua_drops_null_members(service, connect, check, scheme, dialect):
    with command_filter(service, prepend_lua(dialect)) as address:
        url = f"{scheme}://{address}"
        assert check(url) == {}
        store = connect(url)
        exercise_store(store)
        for _restart in range(2):
            run_a_job(url)
        assert {run.status for run in store.runs("tick")} == {"success"}
        assert store.put_job("remind:1", "remind", LATER, paused=True)
        assert store.delete_job("remind:1")
        assert store.put_job("remind:1", "remind", LATER, replace=False)
        assert "remind:1" in store.jobs()


@pytest.mark.parametrize("scheme", SCHEMES)
@pytest.mark.parametrize(
    ("rewrite", "cause"),
    [(replace_in_scripts("TIME"), "TIME in Lua scripts"), (prepend_lua(ARRAYS_LOSE_NULLS), "null from JSON arrays")],
    ids=["time", "arrays"],
)
def test_server_that_cannot_work_is_rejected_at_the_start(service, check, scheme, rewrite, cause):
    with command_filter(service, rewrite) as address:
        url = f"{scheme}://{address}"
        assert cause in check(url)["writes"]
        for kind in ("job", "handler"):
            assert cause in rejection_at_start(url, kind)


@pytest.mark.parametrize("scheme", SCHEMES)
def test_user_without_a_permission_is_rejected_at_the_start(service, scheme):
    url = create_user(service, without=["+time"]).replace("redis:", f"{scheme}:")
    assert re.search("denied permission.*TIME", rejection_at_start(url))


@pytest.mark.parametrize("command", ["TIME", "HSET", "ZRANGEBYLEX", "DEL"])
def test_check_names_a_command_that_scripts_lack(service, check, command):
    with command_filter(service, replace_in_scripts(command)) as address:
        assert f"not supported: {command} in scripts" in check(f"redis://{address}")["commands"]


@pytest.mark.parametrize("command", ["HSET", "ZADD"])
def test_check_fails_if_scripts_give_wrong_results(service, check, command):
    with command_filter(service, replace_in_scripts(command, "return 1")) as address:
        assert "The server did not" in check(f"redis://{address}")["trial job"]
    assert service.contents() == {}


@pytest.mark.parametrize("kind", ["service", "cluster"])
def test_check_leaves_the_data_as_it_was(request, connect, check, kind):
    deployment = request.getfixturevalue(kind)
    nodes = getattr(deployment, "nodes", [deployment])
    connect(deployment.url()).put_job("remind:1", "remind", At(current_second()))
    before = [node.contents() for node in nodes]
    assert "trial job" in check(create_user(deployment, acl=ACL_RULES), OK)
    assert [node.contents() for node in nodes] == before


@pytest.mark.parametrize("scheme", SCHEMES)
def test_check_passes_for_a_user_who_is_confined_to_one_namespace(service, check, scheme):
    keys = "~leaselib:default:* ~leaselib:{default:* ~leaselib:{default}:*"
    url = create_user(service, acl=ACL_RULES.replace("~leaselib:*", keys)).replace("redis:", f"{scheme}:")
    assert check(url) == {}
    assert "trial job" in check(url, WARNING)


def test_check_fails_on_a_full_server_that_has_not_been_used(start_service, check):
    with start_service({"maxmemory": "1", "maxmemory-policy": "volatile-lru"}) as server:
        assert "The server is full" in check(server.url())["trial job"]


def test_advice_does_not_need_a_blocked_command(start_service, check):
    with start_service({"appendonly": "no"}) as server:
        advice = check(server.url())["persistence"]
    assert "add a replica" in advice
    assert "CONFIG SET" not in advice


@pytest.mark.parametrize("scheme", SCHEMES)
def test_start_advises_a_replica_until_one_is_connected(start_service, scheme):
    def problems():
        with closing(open_store(f"{scheme}://127.0.0.1:{server.port}")) as store:
            store.ping()
            return [problem.advice for problem in store._check_at_start(10)]

    with start_service({"appendonly": "no"}) as server:
        (advice,) = problems()
        assert "On a managed service, add a replica" in advice
        with replica_of(server):
            assert problems() == []


@pytest.mark.parametrize("scheme", SCHEMES)
@pytest.mark.parametrize(
    ("policy", "limit", "warnings"), [("allkeys-lru", "1gb", 1), ("allkeys-lru", "0", 0), ("volatile-lru", "1gb", 0)]
)
def test_instance_warns_once_if_jobs_can_be_evicted(start_service, caplog, scheme, policy, limit, warnings):
    with start_service({"maxmemory": limit, "maxmemory-policy": policy}) as server:
        run_a_job(f"{scheme}://127.0.0.1:{server.port}")
    assert caplog.text.count("stored jobs then never run") == warnings


def test_user_from_the_manual_is_denied_nothing_and_is_warned_about_eviction(start_service, caplog):
    with start_service({"maxmemory": "1gb", "maxmemory-policy": "allkeys-lru"}) as server:
        run_a_job(create_user(server, acl=ACL_RULES))
        assert server.client().acl_log() == []
    assert "stored jobs then never run" in caplog.text


def test_errors_lead_to_the_url_of_a_tls_cluster_that_announces_addresses(tmp_path, primary, connect, check, capsys):
    certificates = Certificates(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificates.issue("service", "DNS:localhost"))
    query = f"ssl_ca_certs={certificates.authority}"
    with RedisCluster.node() as node, TlsProxy(node.port, context) as proxy:
        admin = node.client()
        admin.execute_command("CLUSTER", "ADDSLOTS", *range(16384))
        admin.config_set("cluster-announce-ip", "127.0.0.1")
        admin.config_set("cluster-announce-port", proxy.port)
        until(lambda: "cluster_state:ok" in admin.execute_command("CLUSTER", "INFO"), "the node to be ready")
        location = f"localhost:{proxy.port}?{query}"
        assert_permanent(connect(f"rediss://{location}").ping, r"Use rediss\+cluster://.*reindex")
        assert_permanent(connect(f"rediss+cluster://{location}").ping, "ssl_check_hostname=false, at the risk")
        assert main(["check", f"rediss+cluster://{location}"]) == 1
        assert "ssl_check_hostname=false" in capsys.readouterr().err
        assert "trial job" in check(f"rediss+cluster://{location}&ssl_check_hostname=false", OK)
    with TlsProxy(primary.port, context) as proxy:
        assert_permanent(connect(f"rediss+cluster://localhost:{proxy.port}?{query}").ping, "Use rediss://")
