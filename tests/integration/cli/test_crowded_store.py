"""The commands find the jobs of a small handler in a store that has more jobs than they read."""

import re
import shlex
from datetime import timedelta

import pytest

from leaselib import At, Every
from leaselib._monitoring import failed_slots
from leaselib.cli import _pages
from tests.support.stored_runs import run


@pytest.mark.parametrize("state", [[], ["--failed"]])
@pytest.mark.parametrize(("crowd", "own"), [("mail:", "welcome:"), ("mail-", "welcome:"), ("mail:", "user-")])
def test_status_finds_a_small_handler_behind_a_large_one(cli, db, monkeypatch, crowd, own, state):
    monkeypatch.setattr(_pages, "MAX_EXAMINED_JOBS", 10)
    monkeypatch.setattr(_pages, "JOBS_PER_QUERY", 3)
    for prefix, handler, count in ((crowd, "mail", 20), (own, "welcome", 3)):
        for number in range(count):
            db.store.put_job(f"{prefix}{number}", handler, At(db.store.now()))
            run(db.store, f"{prefix}{number}", "failed" if number else "success")
    result = cli("status", db.url, "--handler", "welcome", "--json", "--limit", "3", *state)
    assert [job["job"] for job in result.json()["jobs"]] == [f"{own}{number}" for number in range(1 if state else 0, 3)]


@pytest.mark.parametrize("selector", [[], ["--handler", "sync"]])
def test_each_command_that_failures_suggests_finds_an_earlier_failure(cli, db, monkeypatch, selector):
    monkeypatch.setattr(failed_slots, "SAMPLE_LIMIT", 0)
    first = db.store.now() - timedelta(minutes=90)
    with db.clock.frozen(ago=7200):
        db.store.put_job("sync:42", "sync", Every(hours=1, start=first))
    run(db.store, "sync:42", "failed")
    run(db.store, "sync:42", "success")
    commands = re.findall(r"`[^`]*leaselib ([^`]*)`", cli("failures", db.url, *selector).out)
    assert "--dry-run" in commands[0]
    for command in commands:
        assert "sync:42" in cli(*shlex.split(command)).out
