"""TLS connections to servers, sentinels and cluster nodes."""

import re
import shutil
import ssl
import subprocess
import time
from functools import partial
from urllib.parse import quote

import pytest

from leaselib import StoreError
from tests.support.servers.redis_servers import RedisCluster, program, sentinel
from tests.support.servers.redis_tls import Certificates, TlsProxy, tls_server
from tests.support.stores.claims import assert_transient
from tests.support.stores.redis_data import assert_permanent, exercise_store
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return Certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def tls_port(certificates):
    with tls_server(*certificates.issue("valid", "IP:127.0.0.1,DNS:localhost"), certificates.authority) as (_, port):
        yield port


def server_context(certificates, subject):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificates.issue("proxy", subject))
    return context


def test_trusted_certificate_is_accepted(certificates, tls_port, connect):
    exercise_store(connect(f"rediss://localhost:{tls_port}?ssl_ca_certs={certificates.authority}"))
    exercise_store(connect(f"valkeys://127.0.0.1:{tls_port}/3?ssl_ca_certs={certificates.authority}"))


def test_authority_can_be_a_folder_or_inline_text(certificates, tls_port, connect, tmp_path):
    shutil.copy(certificates.authority, tmp_path / "authority.pem")
    subprocess.run(["openssl", "rehash", tmp_path], check=True)
    assert connect(f"rediss://localhost:{tls_port}?ssl_ca_path={tmp_path}").ping()
    text = quote((tmp_path / "authority.pem").read_text())
    assert connect(f"rediss://localhost:{tls_port}?ssl_ca_data={text}").ping()


def test_unknown_authority_is_rejected_unless_verification_is_disabled(tls_port, connect):
    assert_permanent(
        connect(f"rediss://127.0.0.1:{tls_port}").ping,
        "certificate verification.*ssl_ca_certs.*ssl_cert_reqs=none.*risk",
    )
    exercise_store(connect(f"rediss://127.0.0.1:{tls_port}?ssl_cert_reqs=none"), "unverified")


def test_wrong_host_name_is_rejected_unless_the_check_is_disabled(certificates, connect):
    with tls_server(*certificates.issue("other", "DNS:elsewhere.example"), certificates.authority) as (_, port):
        url = f"rediss://127.0.0.1:{port}?ssl_ca_certs={certificates.authority}"
        assert_permanent(connect(url).ping, "certificate verification")
        assert connect(f"{url}&ssl_check_hostname=false").ping()


def test_certificate_must_match_the_name_rather_than_its_address(certificates, tls_port, resolver, connect):
    store = connect(f"rediss://db.test:{tls_port}?ssl_ca_certs={certificates.authority}")
    assert_permanent(store.ping, "certificate verification.*db.test")
    assert resolver.lookups == 1


@pytest.mark.parametrize("flaw", ["nsComment=It has no key usage", "basicConstraints=CA:TRUE"])
def test_authority_that_fails_the_strict_check_gets_advice_that_works(flaw, tmp_path, connect):
    certificates = Certificates(tmp_path, flaw)
    with tls_server(*certificates.issue("valid", "IP:127.0.0.1"), certificates.authority) as (_, port):
        url = f"rediss://127.0.0.1:{port}?ssl_ca_certs={certificates.authority}"
        error = assert_permanent(connect(url).ping, "strict X.509 rules")
        (parameter,) = re.findall(r"add \?(\w+=\w+)", str(error))
        assert connect(f"{url}&{parameter}").ping()
        assert_permanent(connect(f"rediss://127.0.0.1:{port}?{parameter}").ping, "authority is unknown")


def test_expired_certificate_is_rejected(certificates, connect):
    expired = certificates.issue("expired", "IP:127.0.0.1", days=0)  # Recent versions of OpenSSL refuse -1.
    issued = int(time.time())
    with tls_server(*expired, certificates.authority) as (_, port):
        until(lambda: int(time.time()) > issued, "the certificate to expire")
        for check in ("true", "false"):
            url = f"rediss://127.0.0.1:{port}?ssl_ca_certs={certificates.authority}&ssl_check_hostname={check}"
            error = assert_permanent(connect(url).ping, "certificate verification.*expired")
            assert "ssl_check_hostname" not in str(error)


def test_scheme_mismatch_suggests_the_other_scheme(server, tls_port, connect):
    for url in (
        f"rediss://127.0.0.1:{server.port}",
        f"redis://127.0.0.1:{tls_port}",
        f"redis://:pw@127.0.0.1:{tls_port}",
    ):
        assert_transient(partial(connect(url).ping, timeout=1), "rediss:// for a TLS port and redis:// for a plain")


def test_lost_connection_is_not_blamed_on_tls(server, store):
    store.ping()
    server.kill()
    with pytest.raises(StoreError) as caught:
        store.ping()
    assert "TLS" not in str(caught.value)


def test_tls_options_apply_to_sentinels_and_the_primary(primary, certificates, connect):
    """Both endpoints need every option: a private authority, a client certificate and no host name check."""
    context = server_context(certificates, "DNS:elsewhere.example")
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(certificates.authority)
    certificate, key = certificates.issue("client", "DNS:client")
    with (
        TlsProxy(primary.port, context) as tls_primary,
        sentinel(primary) as monitor,
        TlsProxy(monitor.port, context) as tls_sentinel,
    ):
        monitor.client().execute_command("SENTINEL", "MONITOR", "secure", "127.0.0.1", tls_primary.port, 2)
        url = f"rediss+sentinel://127.0.0.1:{tls_sentinel.port}/secure?ssl_certfile={certificate}&ssl_keyfile={key}"
        trusted = f"{url}&ssl_ca_certs={certificates.authority}"
        exercise_store(connect(f"{trusted}&ssl_check_hostname=false"))
        assert connect(f"{url}&ssl_cert_reqs=none").ping()
        assert_permanent(connect(trusted).ping, f"certificate verification.*:{tls_sentinel.port}")


def test_cluster_node_must_announce_the_name_in_its_certificate(certificates, connect):
    context = server_context(certificates, "DNS:localhost")
    with RedisCluster.node(program("redis-newest")) as node, TlsProxy(node.port, context) as proxy:
        admin = node.client()
        admin.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        admin.config_set("cluster-announce-ip", "127.0.0.1")
        admin.config_set("cluster-announce-port", proxy.port)
        until(lambda: "cluster_state:ok" in admin.execute_command("CLUSTER", "INFO"), "the node to be ready")
        url = f"rediss+cluster://localhost:{proxy.port}?ssl_ca_certs={certificates.authority}"
        assert_permanent(connect(url).ping, "cluster-announce-hostname and cluster-preferred-endpoint-type hostname")
        admin.config_set("cluster-announce-hostname", "localhost")
        admin.config_set("cluster-preferred-endpoint-type", "hostname")
        exercise_store(connect(url))


def test_idle_connection_is_reused_until_the_server_closes_it(certificates, connect):
    with tls_server(*certificates.issue("idle", "IP:127.0.0.1"), certificates.authority) as (server, port):
        store, admin = connect(f"rediss://127.0.0.1:{port}?ssl_ca_certs={certificates.authority}"), server.client()
        store.ping()
        connections = admin.info()["total_connections_received"]
        store.ping()
        assert admin.info()["total_connections_received"] == connections
        admin.client_kill_filter(_type="normal", skipme=True)
        store.ping()
        assert admin.info()["total_connections_received"] == connections + 1
