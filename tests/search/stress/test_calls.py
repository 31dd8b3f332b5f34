"""The work for a scheduled run, a one-off and `put_job` does not creep up. Unlike a time, a count of calls is exact."""

import pytest

from tests.support.clocks.virtual_programs import run_program

pytestmark = pytest.mark.system

MAX_CALLS = {"scheduled run": 211, "one-off": 382, "put_job": 200}
"""On SQLite. Each limit is about 1% above the count. Lower it after a gain."""


@pytest.mark.slow
def test_calls_stay_within_their_limits(tmp_path):
    report = run_program("tests.search.stress.calls", [tmp_path])
    for work, limit in MAX_CALLS.items():
        by_file = {file: round(calls, 1) for file, calls in sorted(report[work].items())}
        assert limit / 2 < sum(report[work].values()) <= limit, f"Calls per {work}: {by_file}"
    assert report["runs per batch"] >= 8, "With 10 workers, short runs must share a round trip to the store."
