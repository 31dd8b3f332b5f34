"""Parsing of the `ping` option. No request is sent."""

import pytest

from leaselib import ConfigurationError, MemoryStore, Scheduler
from leaselib._config.ping_urls import ping_urls


@pytest.mark.parametrize(
    ("given", "start", "success", "failed"),
    [
        (
            "https://hc-ping.com/1-2",
            "https://hc-ping.com/1-2/start",
            "https://hc-ping.com/1-2",
            "https://hc-ping.com/1-2/fail",
        ),
        (
            "http://[::1]:8000/ping/1/",
            "http://[::1]:8000/ping/1/start",
            "http://[::1]:8000/ping/1",
            "http://[::1]:8000/ping/1/fail",
        ),
        (
            " 'https://hc-ping.com/KEY/{job}?create=1#x' ",
            "https://hc-ping.com/KEY/my%2Fjob%20%C3%A9/start?create=1",
            "https://hc-ping.com/KEY/my%2Fjob%20%C3%A9?create=1",
            "https://hc-ping.com/KEY/my%2Fjob%20%C3%A9/fail?create=1",
        ),
        (
            "https://cronitor.link/p/KEY/nightly",
            "https://cronitor.link/p/KEY/nightly?state=run",
            "https://cronitor.link/p/KEY/nightly?state=complete",
            "https://cronitor.link/p/KEY/nightly?state=fail",
        ),
        (
            "https://cronitor.link/p/KEY/{job}?state=run&env=eu",
            "https://cronitor.link/p/KEY/my%2Fjob%20%C3%A9?env=eu&state=run",
            "https://cronitor.link/p/KEY/my%2Fjob%20%C3%A9?env=eu&state=complete",
            "https://cronitor.link/p/KEY/my%2Fjob%20%C3%A9?env=eu&state=fail",
        ),
    ],
)
def test_single_url_is_expanded_for_its_service(given, start, success, failed):
    urls = ping_urls(given)
    assert urls is not None
    assert urls.of("my/job é") == {"start": start, "success": success, "failed": failed}


def test_mapping_may_omit_events():
    urls = ping_urls({"success": "https://kuma.example/api/push/1?status=up", "failed": None})
    assert urls is not None
    assert urls.of("job") == {"success": "https://kuma.example/api/push/1?status=up"}
    assert ping_urls(None) is None
    assert ping_urls(urls) is urls


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ("", "must begin with https://"),
        ("hc-ping.com/SECRET", "must begin with https://"),
        ("ftp://host/SECRET", "must begin with https://"),
        ("https://", "needs a valid host"),
        ("https:///SECRET", "needs a valid host"),
        ("https://user:SECRET@host/1", "without a user name or password"),
        ("https://host:SECRET/1", "must begin with"),
        ("https://host:70000/SECRET", "must begin with"),
        ("https://{job}/SECRET", "needs a valid host"),
        ("https://host", "names a host but no check"),
        ("https://host/?SECRET", "names a host but no check"),
        ("https://host/SECRET x", "must be percent-encoded"),
        ("https://host/SECRET\nx", "must be percent-encoded"),
        ("https://host/SECRETé", "must be percent-encoded"),
        ("https://host/SECRET/{name}", "the only placeholder is {job}"),
        ({"failure": "https://host/SECRET"}, "a mapping with other keys"),
        ({}, "a mapping with other keys"),
        ({"failed": "SECRET"}, "ping's 'failed' must begin with"),
        ({"failed": 5}, "ping's 'failed' must begin with"),
        (b"https://host/SECRET", "of type bytes"),
        (["https://host/SECRET"], "of type list"),
    ],
)
def test_invalid_value_is_rejected_without_revealing_it(given, message):
    with pytest.raises(ConfigurationError) as caught:
        Scheduler(MemoryStore()).every(minutes=5, ping=given)
    assert message in str(caught.value)
    assert "ping='https://hc-ping.com/your-uuid'" in str(caught.value)
    assert "SECRET" not in str(caught.value)
