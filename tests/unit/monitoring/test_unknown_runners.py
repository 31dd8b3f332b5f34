"""An instance that starts runs without reporting its presence is named, and nothing else is."""

import pytest

from leaselib._monitoring import unknown_runners


def start_run(records, job, runner, **options):
    token = f"{job} {records.now}"
    assert records.store.claim(job, records.now, token, runner, **options).outcome == "won"
    assert records.store.finish(job, records.now, token, "success")


def warnings_of_scan(records, caplog):
    caplog.clear()
    records.scan()
    return caplog.messages


def test_scan_names_an_unknown_runner_until_it_stops(records, caplog):
    records.register("job")
    for second in range(10, 30):
        records.set_time(0, 0, second)
        start_run(records, "job", "ancient")
    (message,) = warnings_of_scan(records, caplog)
    assert message.startswith("ancient started job 'job' at 2026-03-02")
    assert "too old to share this store" in message
    records.set_time(0, 5)
    assert warnings_of_scan(records, caplog) == []


@pytest.mark.parametrize(
    ("runner", "reason", "age_s"),
    [("a", "scheduled", 30), ("import", "scheduled", 30), ("script", "manual", 30), ("just-started", "scheduled", 1)],
)
def test_other_runs_are_no_evidence(records, caplog, runner, reason, age_s):
    records.register("job")
    records.set_time(0, 1)
    start_run(records, "job", runner, reason=reason)
    records.set_time(0, 1, age_s)
    assert warnings_of_scan(records, caplog) == []


def test_instance_that_was_stopped_before_the_upgrade_is_not_named(records, caplog):
    records.register("job")
    start_run(records, "job", "ancient")
    records.stop("a")
    records.set_time(0, 0, 10)
    records.start("b")
    records.set_time(0, 0, 30)
    assert warnings_of_scan(records, caplog) == []


def test_every_job_is_sampled_in_turn(records, caplog, monkeypatch):
    monkeypatch.setattr(unknown_runners, "SAMPLED_JOBS", 2)
    for job in "abcde":
        records.register(job)
    messages = []
    for minute in range(1, 6):
        records.set_time(0, minute)
        start_run(records, "e", "ancient")
        records.set_time(0, minute, 30)
        messages += warnings_of_scan(records, caplog)
    assert {message.split()[3] for message in messages} == {"'e'"}
