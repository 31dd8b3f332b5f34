"""Tallies add up to the figures of the last hour and the last day."""

import json
from bisect import bisect
from datetime import timedelta

import pytest

from leaselib import At
from leaselib._leases.formats.entries import Entry, EntryKind
from leaselib._leases.formats.tallies import BIN_ENDS_MS, BUCKET_MS, MAX_ENTRIES, Tally, encode_tallies
from leaselib._leases.requests import PutEntry
from leaselib._monitoring.listing import JobCount
from leaselib._monitoring.reports.activity import DAY, HOUR, RecentActivity, read_activity, read_handler_history
from leaselib._util.clock import to_ms
from tests.support.records.job_records import START

NOW = 6_000_005  # The last bucket of a half hour.


def histogram(duration_ms, count=1):
    return [0] * bisect(BIN_ENDS_MS, duration_ms) + [count]


def activity_of(*tallies, other_text="{}"):
    texts = [other_text, *(encode_tallies({"send": tally}) for tally in tallies)]
    return RecentActivity([Entry("name", 0, text) for text in texts], NOW * BUCKET_MS).of("send")


def test_periods_have_only_their_own_buckets():
    ages = {-1: 1, 0: 2, 11: 4, 12: 8, 287: 16, 288: 32}
    hour, day = activity_of(*(Tally(failures={NOW - age: count}) for age, count in ages.items()))
    assert (hour.failed, day.failed) == (2 + 4, 2 + 4 + 8 + 16)
    assert day.describe() == "30 failed (0% success)"


def test_typical_duration_is_the_median_of_all_instances_within_the_period():
    earlier = Tally({NOW - 12: histogram(5, 1_000), NOW - 11: histogram(2_000, 2)})
    hour, day = activity_of(earlier, Tally({NOW: histogram(1)}), Tally({NOW: histogram(3_600_000)}))
    assert (hour.format_typical_duration(), day.format_typical_duration()) == ("2.0 s", "5 ms")


def test_typical_duration_is_within_about_ten_percent():
    for duration_ms in (round(1.37**power) for power in range(12, 65)):
        hour, _ = activity_of(Tally({NOW: histogram(duration_ms)}))
        assert hour.typical_duration_s == pytest.approx(duration_ms / 1000, rel=0.13)


@pytest.mark.parametrize(("succeeded", "failed", "text"), [(10**6, 1, "99.9%"), (1, 10**6, "0.1%"), (5, 0, "100%")])
def test_rounding_hides_no_run(succeeded, failed, text):
    hour, _ = activity_of(Tally({NOW: histogram(1, succeeded)}, {NOW: failed}))
    assert hour.format_success_rate() == text


@pytest.mark.parametrize(
    "fields",
    [
        None,
        {"successes": {NOW: []}},
        {"successes": {NOW: [0, -1]}},
        {"successes": {NOW: [0, 0.5]}},
        {"successes": {NOW: [10**12, 1]}},
        {"failures": {NOW: -1}},
        {"failures": {"soon": 1}},
        {"backlog": {NOW: "1"}},
    ],
)
def test_malformed_entry_hides_no_other(fields):
    text = json.dumps(
        {"send": fields and {"successes": {}, "failures": {NOW: 7}, "backlog": {}} | fields}, separators=(",", ":")
    )
    hour, _ = activity_of(Tally(failures={NOW: 1}), other_text=text)
    assert (hour.succeeded, hour.failed) == (0, 1)


def test_backlog_has_the_jobs_that_have_started_and_those_that_are_still_due(store):
    now = store.now()
    now_ms = to_ms(now)
    bucket = now_ms // BUCKET_MS
    for minutes in (3_000, 10, -10):
        store.put_job(f"due {minutes} minutes ago", "send", At(now - timedelta(minutes=minutes)))
    tally = Tally(backlog_changes={bucket - 4: 20, bucket - 1: -20})
    store.send_request(PutEntry(EntryKind.TALLIES, "name", encode_tallies({"send": tally}), MAX_ENTRIES))
    backlogs = read_handler_history(store._bind(), "send", now_ms).backlogs
    assert [count.value for count in backlogs[HOUR]] == [1] * 7 + [21, 21, 22, 2, 2]
    assert (backlogs[DAY][0], backlogs[DAY][-1]) == (JobCount(1), JobCount(2))


def test_each_handler_gets_its_own_tally_whatever_the_names_are():
    names = ['a,"send', "resend", "send", "successes", "failures", 'x":{"successes', "é\\"]
    text = encode_tallies({name: Tally(failures={NOW: count}) for count, name in enumerate(names, 1)})
    activity = RecentActivity([Entry("name", 0, text)], NOW * BUCKET_MS)
    assert [activity.of(name).hour.failed for name in (*names, "end")] == [1, 2, 3, 4, 5, 6, 7, 0]
    assert activity.handlers == set(names)


def test_later_reading_fetches_only_new_entries_until_the_next_bucket(scripted):
    store = scripted.store._bind()

    def write(name, failures):
        tally = Tally(failures={to_ms(START) // BUCKET_MS: failures})
        store.send_request(PutEntry(EntryKind.TALLIES, name, encode_tallies({"send": tally}) if failures else ""))

    def read_after(seconds, earlier):
        scripted.sleep(seconds)
        return read_activity(store, to_ms(store.now()), earlier)

    write("old", 1)
    write("current", 10)
    first = read_after(10, None)
    write("current", 20)
    write("old", 0)
    second = read_after(10, first)
    assert [one.of("send").hour.failed for one in (first, second, read_after(300, second))] == [11, 21, 20]
