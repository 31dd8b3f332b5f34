"""Parsing of the `ping` option. No request is sent."""

import re
from uuid import UUID

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from leaselib import ConfigurationError, MemoryStore, Scheduler
from leaselib._jobs.config.ping_services import slugify
from leaselib._jobs.config.ping_urls import ping_urls

RUN_ID = re.compile("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def expand(option, job="My/job é"):
    return {event: RUN_ID.sub("ID", url) for event, url in ping_urls(option).of(job, 0).items()}


@pytest.mark.parametrize(
    ("option", "check", "query"),
    [
        ("https://hc-ping.com/1-2", "https://hc-ping.com/1-2", "rid=ID"),
        ("http://[::1]:8000/ping/1/?rid=mine", "http://[::1]:8000/ping/1", "rid=ID"),
        (" 'https://hc-ping.com/KEY/{job}?create=1#x' ", "https://hc-ping.com/KEY/my-job-e", "create=1&rid=ID"),
        ("https://hc.example/p/KEY/1?name={job}", "https://hc.example/p/KEY/1", "name=My%2Fjob%20%C3%A9&rid=ID"),
    ],
)
def test_healthchecks_form_is_the_default(option, check, query):
    expected = {"start": f"{check}/start?{query}", "success": f"{check}?{query}", "failed": f"{check}/fail?{query}"}
    assert expand(option) == expected


@pytest.mark.parametrize(
    ("option", "prefix"),
    [
        ("https://cronitor.link/p/KEY/nightly", "https://cronitor.link/p/KEY/nightly?"),
        ("https://EU.cronitor.link/p/KEY/{job}", "https://EU.cronitor.link/p/KEY/My%2Fjob%20%C3%A9?"),
        ("https://proxy.example/p/KEY/a?state=run&env=eu", "https://proxy.example/p/KEY/a?env=eu&"),
    ],
)
def test_cronitor_form(option, prefix):
    states = {"start": "run", "success": "complete", "failed": "fail"}
    assert expand(option) == {event: f"{prefix}state={state}&series=ID" for event, state in states.items()}


@pytest.mark.parametrize("host", ["o1.ingest.de.sentry.io", "sentry.example/relay"])
def test_sentry_form(host):
    prefix = f"https://{host}/api/42/cron/my-job-e/KEY/?environment=prod"
    statuses = {"start": "in_progress", "success": "ok", "failed": "error"}
    expected = {event: f"{prefix}&status={status}&check_in_id=ID" for event, status in statuses.items()}
    assert expand(f"https://{host}/api/42/cron/{{job}}/KEY/?status=ok&environment=prod") == expected


def test_uptime_kuma_form():
    assert expand("https://kuma.example/api/push/KEY?status=up&msg=OK&ping=") == {
        "success": "https://kuma.example/api/push/KEY?msg=OK&ping=&status=up",
        "failed": "https://kuma.example/api/push/KEY?ping=&status=down&msg=failed",
    }


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("https://hooks.example/{job}/{slug}?id={run_id}", "https://hooks.example/My%2Fjob%20%C3%A9/my-job-e?id=ID"),
        ("https://hc-ping.com/KEY/{job}", "https://hc-ping.com/KEY/my-job-e"),
    ],
)
def test_mapping_only_expands_placeholders(url, expected):
    assert expand({"success": url}) == {"success": expected}


def test_run_id_depends_on_the_check_the_job_and_the_slot():
    run_ids = set()
    for check, job, slot_ms in [("a", "a", 1), ("a", "a", 2), ("a", "b", 1), ("b", "a", 1)]:
        urls = ping_urls(f"https://hc-ping.com/{check}").of(job, slot_ms)
        (run_id,) = {url.partition("rid=")[2] for url in urls.values()}
        assert str(UUID(run_id)) == run_id
        run_ids.add(run_id)
    assert len(run_ids) == 4


@pytest.mark.slow
@seed(1)
@given(st.text(min_size=1, max_size=200))
def test_every_name_has_a_valid_slug(job):
    assert re.fullmatch("[a-z0-9_-]{1,100}", slugify(job))


@pytest.mark.slow
@seed(1)
@given(st.from_regex("[a-z0-9_-]{1,100}", fullmatch=True))
def test_valid_slug_is_unchanged(job):
    assert slugify(job) == job


def test_names_that_lose_letters_keep_distinct_slugs():
    jobs = ["отчёт 1", "письма 1", "!", "?", "x" * 100 + "a", "x" * 100 + "b"]
    assert len(set(map(slugify, jobs))) == len(jobs)


@pytest.mark.parametrize(
    ("url", "common_length", "is_shared"),
    [
        ("https://sentry.example/api/1/cron/{job}/KEY/", 49, False),
        ("https://sentry.example/api/1/cron/{job}/KEY/", 50, True),
        ("https://sentry.example/api/1/cron/live-{job}/KEY/", 45, True),
        ("https://hc-ping.com/KEY/{job}", 50, False),
    ],
)
def test_slugs_that_sentry_cuts_to_the_same_text_are_one_check(url, common_length, is_shared):
    urls = ping_urls(url)
    assert (urls.check_of("x" * common_length + "a") == urls.check_of("x" * common_length + "b")) == is_shared


def test_mapping_may_omit_events():
    urls = ping_urls({"success": "https://kuma.example/api/push/1?status=up", "failed": None})
    assert urls is not None
    assert urls.of("job", 0) == {"success": "https://kuma.example/api/push/1?status=up"}
    assert ping_urls(None) is None
    assert ping_urls(urls) is urls


@pytest.mark.parametrize(
    ("option", "message"),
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
        ("https://host/SECRET/{name}", "placeholders are {job}, {slug} and {run_id}"),
        pytest.param("https://host/" + "SECRET" * 2000, "is limited to 8000 characters", id="oversized"),
        ({"failure": "https://host/SECRET"}, "a mapping with other keys"),
        ({}, "a mapping with other keys"),
        ({"failed": "SECRET"}, "ping's 'failed' must begin with"),
        ({"failed": 5}, "ping's 'failed' must begin with"),
        (b"https://host/SECRET", "of type bytes"),
        (["https://host/SECRET"], "of type list"),
    ],
)
def test_invalid_value_is_rejected_without_revealing_it(option, message):
    with pytest.raises(ConfigurationError) as caught:
        Scheduler(MemoryStore()).every(minutes=5, ping=option)
    assert message in str(caught.value)
    assert "ping='https://hc-ping.com/your-uuid'" in str(caught.value)
    assert "SECRET" not in str(caught.value)


def test_explicit_url_of_sentry_gets_a_slug():
    url = "https://sentry.example/api/42/cron/{job}/KEY/"
    assert expand({"success": url}) == {"success": url.format(job="my-job-e")}


def test_urls_that_also_have_the_full_name_do_not_depend_on_the_slug():
    assert not ping_urls("https://hc.example/KEY/{slug}?name={job}").uses_slug


def test_port_zero_is_rejected():
    with pytest.raises(ConfigurationError, match="needs a valid host"):
        ping_urls("https://hc.example:0/KEY")
