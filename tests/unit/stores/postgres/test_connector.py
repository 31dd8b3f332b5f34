"""Telling a failover from a wrong URL when a store has several addresses."""

import pytest

from leaselib import PostgresStore, StoreError
from leaselib._leases.store_errors import RejectionError
from leaselib.stores.postgres import _connector
from leaselib.stores.postgres._errors import connect_error


def counts_as_misconfigured(monkeypatch, hosts, failures, password=None):
    def fail(target, *_):
        raise connect_error(failures[target["hostaddr"]])

    monkeypatch.setattr(_connector, "Session", fail)
    with pytest.raises(StoreError) as caught:
        PostgresStore(f"postgresql://{hosts}/db?hostaddr={','.join(failures)}", password=password).ping()
    return isinstance(caught.value, RejectionError) or not caught.value.transient


@pytest.mark.parametrize("password", ["static", lambda: "rotated"], ids=["text", "function"])
@pytest.mark.parametrize("hosts", ["one,two", "same,same"])
@pytest.mark.parametrize(
    ("other_failure", "is_misconfigured"),
    [
        ("Connection refused", False),
        ("the database system is starting up", False),
        ("session is read-only", False),
        ("no pg_hba.conf entry", True),
        ("Tenant or user not found", True),
    ],
)
def test_url_is_wrong_only_if_every_server_rejects_it(monkeypatch, password, hosts, other_failure, is_misconfigured):
    failures = {"127.0.0.1": "password authentication failed", "127.0.0.2": other_failure}

    assert counts_as_misconfigured(monkeypatch, hosts, failures, password) == is_misconfigured


@pytest.mark.parametrize(("hosts", "is_misconfigured"), [("same,same", True), ("one,two", False)])
def test_rejection_counts_for_the_unreachable_ipv6_address_of_its_host(monkeypatch, hosts, is_misconfigured):
    failures = {"::1": "Network is unreachable", "127.0.0.1": "password authentication failed"}
    assert counts_as_misconfigured(monkeypatch, hosts, failures) == is_misconfigured
