"""Presence reports, and which instances have a job."""

import json
from dataclasses import replace

import pytest

from leaselib._jobs.fleet.members import Fleet
from leaselib._leases.formats.entries import Entry, short_digest
from leaselib._leases.formats.presence import Instance, InstanceInfo
from leaselib._util.clock import from_ms
from leaselib.stores._instances import Registry, build_instances, parse_reports
from tests.support.records.job_states import NOW, M, registered

NO_JOBS = short_digest("[]")


def instance(since_ms=0, *, alive=True, group="group", **fields):
    report = InstanceInfo("web", "1.0", 4, since_ms, group=group, **fields)
    return Instance("web", "1.0", 4, from_ms(since_ms), from_ms(NOW), alive, {"job": {}}, report=report)


def test_report_stores_every_value_that_is_not_a_default():
    fields = {"related_groups": ("old",), "handlers": ("send",), "blocked": ("job",), "attended_since_ms": {"send": 1}}
    report = instance(interval_ms=M, handler_kinds={"send": "plain"}, registering=True, **fields).report
    assert InstanceInfo.decode(Entry("web", NOW, report.encode())) == report
    assert set(json.loads(instance().report.encode())) == {"name", "version", "workers", "since", "group"}


def test_workers_and_hung_calls_count_only_on_running_instances():
    busy = instance(busy_workers=3, blocked=("job", "handler:send"))
    fleet = Fleet([busy, instance(1), instance(2, alive=False, busy_workers=1, blocked=("other",))])
    assert (fleet.workers, fleet.hung()) == ((3, 8), (["job"], ["send"]))


def test_own_registration_overrides_that_of_the_group():
    member, changed, removed = instance(handlers=("send",)), instance(1), instance(2)
    metadata = registered() | registered(changed.report.key, at_ms=1) | registered(removed.report.key, None)
    fleet = Fleet([member, changed, removed])
    assert fleet.with_job(metadata) == [member, changed]
    assert fleet.with_job({"handler": "send"}) == [member]


def test_report_that_release_0_1_has_left_is_listed_without_jobs():
    entry = Entry("web", 0, json.dumps({"version": "0.1.0", "workers": 4, "since": 0, "jobs": "abc"}))
    (old,) = build_instances(
        parse_reports([entry], {}), Registry(lambda: ["job"], lambda _: {"job": registered()}), NOW
    )
    assert (old.name, dict(old.jobs), old.supported) == ("web", {}, False)
    assert Fleet([old]).with_job(registered()) == []


def test_instance_without_a_report_has_defaults():
    bare = replace(instance(), report=None)
    assert (bare.job_count, bare.handlers, bare.busy_workers, bare.hung, bare.supported) == (1, (), None, (), True)
    assert instance().job_count == 1


@pytest.mark.parametrize(
    ("earlier", "later", "expected"),
    [
        (instance(), instance(1), True),
        (instance(1), instance(), False),
        (instance(), instance(1, registering=True), False),
        (instance(group=NO_JOBS), instance(1, group=NO_JOBS), False),
        (replace(instance(), report=None), instance(1), False),
        (instance(), replace(instance(1), report=None), False),
    ],
)
def test_successor_is_a_newer_instance_that_has_registered_the_same_jobs(earlier, later, expected):
    assert Fleet([later]).has_successor(earlier) == expected


def test_kind_of_a_handler_comes_from_its_instance():
    fleet = Fleet([instance(handlers=("send",), handler_kinds={"send": "plain"})])
    assert [fleet.kind_of_handler(name) for name in ("send", "unknown")] == ["plain", None]


@pytest.mark.parametrize("others", ["none", "older", "restarted"])
@pytest.mark.parametrize("stopped", [False, True])
@pytest.mark.parametrize("silence_ms", [15_000, M - 1, M])
def test_hung_call_of_a_silent_instance_counts_for_a_minute_unless_it_has_ended(others, stopped, silence_ms):
    hung = InstanceInfo("hung", "1.0", 4, 1, stopped=stopped, interval_ms=4_000, hung_calls=(("job", M),))
    entries = [Entry("hung", NOW - silence_ms, hung.encode())]
    if others != "none":
        other = InstanceInfo("other", "1.0", 4, 0 if others == "older" else NOW)
        entries.append(Entry("other", NOW, other.encode()))
    fleet = Fleet(build_instances(parse_reports(entries, {}), Registry(list, dict), NOW))
    may_wake = silence_ms < M and not stopped and others != "restarted"
    assert fleet.hung_slots("job") == ({M} if may_wake else set())
