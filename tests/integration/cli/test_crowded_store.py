"""The commands find the jobs of a small handler in a store that has more jobs than they read."""

import pytest

from leaselib import At
from leaselib.cli import _pages
from tests.support.records.stored_runs import run


@pytest.mark.parametrize("state", [[], ["--failed"]])
@pytest.mark.parametrize(("crowd", "own"), [("mail:", "welcome:"), ("mail-", "welcome:"), ("mail:", "user-")])
def test_status_finds_a_small_handler_behind_a_large_one(cli, db, monkeypatch, crowd, own, state):
    monkeypatch.setattr(_pages, "MAX_EXAMINED_JOBS", 10)
    for prefix, handler, count in ((crowd, "mail", 20), (own, "welcome", 3)):
        for number in range(count):
            db.store.put_job(f"{prefix}{number}", handler, At(db.store.now()))
            run(db.store, f"{prefix}{number}", "failed" if number else "success")
    result = cli("status", db.url, "--handler", "welcome", "--json", "--limit", "3", *state)
    failed_first = (1, 2) if state else (1, 2, 0)
    assert [job["job"] for job in result.json()["jobs"]] == [f"{own}{number}" for number in failed_first]
