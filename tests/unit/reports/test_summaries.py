"""The view by handler, upcoming runs and failures by cause."""

import random
from datetime import timedelta
from unittest import mock

import pytest

from leaselib import At, overview
from leaselib._leases.metadata import QUEUED_DEADLINE_MS
from leaselib._monitoring import failures, listing
from leaselib._monitoring.failures import cause_key, failure_groups
from leaselib._monitoring.listing import JobListing
from leaselib._monitoring.reports import handlers
from leaselib._monitoring.reports.handlers import handler_summaries
from leaselib._monitoring.reports.upcoming import upcoming_runs
from leaselib._util.clock import to_ms
from tests.support.records.job_records import HOUR, START, job_page


def jobs_of(records):
    return JobListing(records.store._bind(5), None)


def fail(records, job, error, handler="remind"):
    records.now += timedelta(seconds=1)
    records.run(job, "failed", error=error)
    records.put(job, At(records.now), handler)
    records.update(job, due=None)


def test_handlers_are_summarized_with_or_without_an_instance(records):
    records.start("b", handlers=("remind", "idle"), busy_workers=3, blocked=("handler:idle",))
    records.run("running", None, lease=10_000)
    for job, hours in {"old": 1, "due": 2, "later": 9, "running": 9}.items():
        records.put(job, At(START + hours * HOUR))
    records.put("orphan", At(START + 9 * HOUR), "unknown")
    fail(records, "failed", "Error")
    records.pause_handler("held")
    records.set_time(2)
    held, idle, remind, unknown = handler_summaries(jobs_of(records))
    assert [str(count) for count in (remind.waiting, remind.due, remind.running, remind.failed)] == list("3211")
    assert (remind.oldest_due, remind.paused, remind.instances) == (START + HOUR, None, 1)
    assert (unknown.name, unknown.instances, unknown.waiting.value, unknown.oldest_due) == ("unknown", 0, 1, None)
    assert (held.paused.actor, idle.hung_on) == ("ann", ("b",))
    assert jobs_of(records).fleet.workers == (3, 8)


@pytest.mark.parametrize("backlogs", [1, 9])
@pytest.mark.parametrize("interleaved", [False, True])
def test_handler_without_an_instance_is_found_behind_the_backlogs_of_others(records, backlogs, interleaved):
    for handler in range(backlogs):
        for number in range(25):
            at = START + timedelta(minutes=1 + (number if interleaved else handler))
            records.put(f"mail{handler}:{number}", At(at), f"mail{handler}")
    records.put("pay", At(START + HOUR), "payout")
    records.set_time(2)
    assert [summary.due.value for summary in handler_summaries(jobs_of(records))] == [25] * backlogs + [1]


def test_summaries_say_which_figures_are_capped(records, monkeypatch):
    monkeypatch.setattr(handlers, "COUNT_LIMIT", 2)
    monkeypatch.setattr(listing, "COUNT_LIMIT", 2)
    for number in range(3):
        records.put(f"job{number}", At(START + HOUR))
        fail(records, f"failed{number}", "Error")
    (summary,) = handler_summaries(jobs_of(records))
    assert (str(summary.waiting), str(summary.due), str(summary.failed)) == ("2+", "0", "2+")
    assert failure_groups(jobs_of(records))[1:] == (2, True)


def test_failures_of_a_handler_are_found_beyond_the_sample(records, monkeypatch):
    for module in (listing, failures):
        monkeypatch.setattr(module, "SAMPLE_LIMIT", 2)
    for job in ("a", "b", "c", "z"):
        fail(records, job, "Error", handler="bill" if job == "z" else "remind")
    reports = [failure_groups(jobs_of(records), handler=handler) for handler in ("bill", "remind")]
    assert [(report.groups[0].jobs, report.capped) for report in reports] == [(("z",), False), (("c", "b", "a"), False)]


def test_upcoming_runs_of_all_kinds_come_in_time_order_on_every_page(records):
    rng = random.Random(1)
    expected = []
    for number in range(40):
        at = START + rng.randrange(1, 20) * HOUR
        records.put(f"job{number}", At(at), rng.choice("abc"))
        expected.append((at, f"job{number}"))
    records.register("code", "cron '30 5 * * *' UTC")
    expected.append((START + 5.5 * HOUR, "code"))
    records.register("paused")
    records.store.pause("paused")
    records.put("held", At(START + HOUR), "held")
    records.pause_handler("held")
    pages = [upcoming_runs(jobs_of(records), offset=offset, limit=7) for offset in range(0, 42, 7)]
    assert [run[:2] for page in pages for run in page.runs] == sorted(expected)
    assert [page.has_more for page in pages] == [True] * 5 + [False]
    later = upcoming_runs(jobs_of(records), after_ms=to_ms(START + 10 * HOUR))
    assert [run[:2] for run in later.runs] == sorted(one for one in expected if one[0] >= START + 10 * HOUR)


def test_due_jobs_are_listed_only_in_their_handlers_queue(records):
    records.put("due", At(START - HOUR))
    records.put("later", At(START + HOUR))
    assert [run.job for run in upcoming_runs(jobs_of(records)).runs] == ["later"]
    assert [run.job for run in upcoming_runs(jobs_of(records), handler="remind").runs] == ["due", "later"]


def test_upcoming_runs_of_a_handler_begin_when_its_pause_ends(records):
    for hours in (1, 2, 3):
        records.put(f"job{hours}", At(START + hours * HOUR))
    records.pause_handler("remind", until=START + 2 * HOUR)
    assert [run.job for run in upcoming_runs(jobs_of(records)).runs] == ["job2", "job3"]


@pytest.mark.parametrize("ending", ["stop", "crash"])
def test_handler_counts_only_running_instances(records, ending):
    records.start("alive", handlers=("remind",))
    records.start("dead", handlers=("remind", "gone"), blocked=("handler:remind",))
    getattr(records, ending)("dead")
    records.set_time(0, 5)
    (summary,) = handler_summaries(jobs_of(records))
    assert (summary.name, summary.instances, summary.hung_on) == ("remind", 1, ())


def test_label_of_a_group_selects_exactly_its_jobs(records):
    errors = [
        *(f"Error: HTTP {status} for 'order {n}' on port 80" for status in (503, 404) for n in (1, 2)),
        *(f"OSError: SELECT * took {n} s (a+b)? {'x' * 300}" for n in (1, 2)),
        "no type and 1 value",
    ]
    for number, error in enumerate(errors):
        fail(records, f"job{number}", error)
    groups = failure_groups(jobs_of(records)).groups
    assert len(groups) == 4
    assert "Error: HTTP 503 for * on port 80" in [group.error for group in groups]
    states = records.store.job_states(records.store.jobs(), 1)
    for group in groups:
        assert {
            name
            for name, state in states.items()
            if failures.has_error(failures.read_failure(records.store._bind(1), state), group.error)
        } == set(group.jobs)


@pytest.mark.parametrize("id_format", ["4021{:04}", "INV2031{:04}", "7f3a9c1e{:04x}", "id_{:08}"])
def test_label_with_many_ids_selects_only_errors_with_as_many(id_format):
    """If an ID could match in several ways, refusing the shorter error would outlast the timeout."""

    def failure(numbers):
        return failures.JobFailure(f"OSError: No reply for [{', '.join(map(id_format.format, numbers))}]", at_ms=0)

    first, second, one_short = failure(range(12)), failure(range(12, 24)), failure(range(24, 35))
    label = failures.common_error([first.error, second.error])
    assert label.count("*") == 12
    assert [failures.has_error(one, label) for one in (first, second, one_short)] == [True, True, False]


def test_failures_are_grouped_by_handler_and_cause(records):
    for number in range(3):
        fail(records, f"mail{number}", f"SMTPError: user{number}@example.com refused after {number} s\nmore")
    fail(records, "other", "SMTPError: ann@example.com refused after 5 s", handler="bill")
    records.put("missed", At(START))
    records.update("missed", due=None, failed=True, skipped=[to_ms(START), "missed", 1])
    records.update("mail0", **{"request:1": [QUEUED_DEADLINE_MS, None, 0]})
    largest, *others = failure_groups(jobs_of(records)).groups
    assert (largest.jobs, largest.queued) == (("mail2", "mail1", "mail0"), 1)
    assert largest.error == "SMTPError: * refused after * s"
    assert [(group.handler, group.jobs) for group in others] == [("bill", ("other",)), ("remind", ("missed",))]
    assert others[1].error == failures.MISSED
    assert [group.jobs for group in failure_groups(jobs_of(records), handler="bill").groups] == [("other",)]


@pytest.mark.parametrize(
    ("first", "second", "same"),
    [
        ("KeyError: 'ann'", "KeyError: 'bob'", True),
        ("Gone: 123e4567-e89b-12d3-a456-426614174000", "Gone: deadbeef-dead-beef-dead-beefdeadbeef", True),
        ("Error: mail server down", "Error: invalid address", False),
        ("Error: HTTP 503 for order 1", "Error: HTTP 503 for order 2", True),
        ("Error: HTTP 503 for order 1", "Error: HTTP 404 for order 1", False),
        ("HTTPError: HTTP Error 502: Failed", "HTTPError: HTTP Error 401: Failed", False),
        ("ApiError: status_code=429", "ApiError: status_code=400", False),
        ("HTTPStatusError: Client error '404 Not Found'", "HTTPStatusError: Client error '401 Unauthorized'", False),
        ("ClientResponseError: 503, message='Unavailable'", "ClientResponseError: 404, message='Not Found'", False),
        (f"Error: 'https://ann.test/{'api/' * 50}'", f"Error: 'https://bob.test/{'api/' * 50}'", True),
        (f"Error: 'Card declined{' again' * 40}'", f"Error: 'Server busy{' again' * 40}'", False),
        ("KeyError: 404", "KeyError: 503", True),
        ("LookupError: (451, 'No order')", "LookupError: (554, 'No order')", True),
        ("ApiError: req_kTbWqnRzLxEaYc failed", "ApiError: req_7TbWqnRz9xEaYc failed", True),
        ("Http404: order 1", "Http500: order 1", False),
    ],
)
def test_errors_have_one_cause_if_only_their_values_differ(first, second, same):
    assert (cause_key("h", first) == cause_key("h", second)) is same


def test_error_is_still_shown_while_the_next_run_is_under_way(records):
    records.register("job")
    records.run("job", "failed", error="ValueError: boom")
    records.set_time(1)
    records.run("job", None)
    assert overview(records.store)[0].last_error == "ValueError: boom"


@pytest.mark.slow
@pytest.mark.parametrize("read", [handler_summaries, upcoming_runs, failure_groups])
def test_number_of_jobs_read_does_not_grow_with_the_waiting_ones(records, read):
    counts = []
    for total in (150, 600):
        for number in range(total):
            records.put(f"job{number}", At(START + HOUR))
        with mock.patch.object(records.store, "job_states", wraps=records.store.job_states) as job_states:
            read(jobs_of(records))
        counts.append(sum(len(call.args[0]) for call in job_states.call_args_list))
    assert counts[0] == counts[1]


def test_paused_backlog_does_not_hide_overdue_jobs_that_no_instance_has(records):
    for number in range(300):
        records.put(f"held{number}", At(START + HOUR), handler="mail")
    records.put("orphan", At(START + 2 * HOUR), handler="sms")
    records.pause_handler("mail")
    records.set_time(3)
    assert job_page(records.store, "overdue").names == ["orphan"]
