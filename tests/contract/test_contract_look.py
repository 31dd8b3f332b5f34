"""What backups ask: which runs nobody is at work on any more."""

from __future__ import annotations

import pytest

from leaselib._model.records import ClaimResponse
from leaselib._model.requests import ExpiredRuns, ScanExpired
from leaselib._util.clock import to_ms
from tests.contract.bench import Bench, run_in

JOBS = ("live", "dead {x}:y", "released", "ended", "forgötten")
AGO_MS = 90_000


@pytest.fixture
def told(bench: Bench) -> dict[str, ClaimResponse]:
    """A run of each job, of which another instance was told."""
    wins = {job: bench.win(job=job, lease=20) for job in JOBS}
    for job in JOBS:
        assert bench.claim(job=job).outcome == "running"
    return wins


def look(bench: Bench, since_ms: int | None = None) -> ExpiredRuns:
    """What an instance is told that last asked then."""
    line = bench.store.open_connection()
    since_ms = to_ms(bench.store.now()) - AGO_MS if since_ms is None else since_ms
    (sight,) = line.execute([ScanExpired(since_ms, JOBS)], 10)
    line.close()
    assert isinstance(sight, ExpiredRuns), sight
    return sight


def found(sight: ExpiredRuns) -> list[str]:
    """The jobs of the runs that it names."""
    return sorted(record.job for record in sight.expired)


def test_a_look_names_the_runs_whose_leases_ran_out_or_were_released(
    bench: Bench, told: dict[str, ClaimResponse]
) -> None:
    assert (found(look(bench)), look(bench).running) == ([], 5)
    assert bench.release(told["released"], "[1]")
    assert bench.finish(told["ended"])
    (record,) = look(bench).expired
    assert record.to_run() == bench.run(job="released")
    bench.clock.advance(10)
    assert bench.beat(told["live"])
    bench.clock.advance(12)
    assert found(look(bench)) == ["dead {x}:y", "forgötten", "released"]
    bench.clock.advance(40)
    sight = look(bench)
    assert found(sight) == ["dead {x}:y", "forgötten", "live", "released"]
    assert (sight.running, set(sight.idle) <= {"ended"}) == (4, True)
    assert abs(sight.now_ms - to_ms(bench.store.now())) < 1_000
    assert sight.epoch == bench.store.ping().epoch


def test_a_run_that_was_taken_over_is_named_again_when_that_lease_is_over(
    bench: Bench, told: dict[str, ClaimResponse]
) -> None:
    assert bench.release(told["released"])
    second = bench.win(job="released", takeover_of=1, lease=20)
    assert bench.claim(job="released").outcome == "running"
    assert found(look(bench)) == []
    bench.expire(second)
    assert "released" in found(look(bench))
    assert run_in(bench.win(job="released", takeover_of=2)).attempt == 3


def test_a_run_is_named_only_to_whoever_asked_last_before_it_was_adrift(
    bench: Bench, told: dict[str, ClaimResponse]
) -> None:
    """A removed job's dead runs are nobody's to take over, and would be named for ever."""
    assert bench.release(told["released"])
    bench.clock.advance(5)
    assert found(look(bench, to_ms(bench.store.now()) - 1_000)) == []
    assert found(look(bench)) == ["released"]


def test_a_run_that_was_released_is_named_though_nobody_was_told_of_it(bench: Bench) -> None:
    """In a cluster to whoever asks for its job."""
    assert bench.release(bench.win(job="live"))
    assert found(look(bench)) == ["live"]


def test_a_run_that_others_can_not_claim_or_only_asked_about_is_named(bench: Bench) -> None:
    """Nobody else claims a run by hand. Whoever starts, or had no free worker, asks about the job."""
    bench.win(job="live", reason="manual", lease=20)
    bench.win(job="dead {x}:y", lease=20)
    assert bench.store.unfinished(["dead {x}:y"])
    bench.clock.advance(25)
    assert found(look(bench)) == ["dead {x}:y", "live"]
