"""Store operations are atomic under concurrent threads and clients."""

import threading
from collections import Counter
from collections.abc import Callable

import pytest

from leaselib.stores._base import Store
from tests.contract.store_driver import JOB, StoreDriver, reported_run
from tests.support.stores.store_registry import each_store

THREADS = 8


def run_concurrently[T](count: int, call: Callable[[int], T]) -> list[T]:
    """Start `call(0)` to `call(count - 1)` together in threads, and return their results in completion order."""
    barrier = threading.Barrier(count)
    results: list[T] = []
    errors: list[BaseException] = []

    def run(n: int) -> None:
        barrier.wait(30)
        try:
            results.append(call(n))
        except BaseException as error:
            errors.append(error)

    threads = [threading.Thread(target=run, args=(n,)) for n in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert not errors, errors
    assert len(results) == count
    return results


@pytest.fixture(params=["shared", "separate"])
def clients(request: pytest.FixtureRequest, driver: StoreDriver) -> list[Store]:
    """One store object per thread: either the same object or separate clients."""
    if request.param == "shared":
        return [driver.store] * THREADS
    return [driver.connect("default") for _ in range(THREADS)]


def test_concurrent_claims_have_one_winner(driver: StoreDriver, clients: list[Store]) -> None:
    for n in range(10):
        driver.set_now(driver.slot(n))
        slot = driver.slot(n)
        responses = run_concurrently(
            THREADS, lambda i, slot=slot, n=n: clients[i].claim(JOB, slot, f"t-{n}-{i}", f"r-{i}")
        )
        assert Counter(a.outcome for a in responses) == {"won": 1, "running": THREADS - 1}
        assert len({reported_run(a).token for a in responses}) == 1
        winner = next(a for a in responses if a.outcome == "won")
        assert reported_run(winner).runner == f"r-{winner.token.rpartition('-')[2]}"
        assert driver.finish(winner)


def test_concurrent_takeovers_have_one_winner(driver: StoreDriver, clients: list[Store]) -> None:
    latest = driver.win(max_attempts=99)
    for n in range(1, 9):
        driver.expire(latest)
        responses = run_concurrently(
            THREADS,
            lambda i, n=n: clients[i].claim(JOB, driver.base, f"t-{n}-{i}", "r", takeover_of=n, max_attempts=99),
        )
        assert Counter(a.outcome for a in responses) == {"won": 1, "running": THREADS - 1}
        assert {reported_run(a).attempt for a in responses} == {n + 1}
        latest = next(a for a in responses if a.outcome == "won")


@each_store("sqlite", others=pytest.mark.slow)
def test_concurrent_claims_for_different_slots_do_not_overlap(driver: StoreDriver, clients: list[Store]) -> None:
    for n in range(6):
        driver.set_now(driver.slot(n * 10))
        slots = [driver.slot(n * 10 + i / 10) for i in range(THREADS)]
        responses = run_concurrently(
            THREADS, lambda i, slots=slots, n=n: clients[i].claim(JOB, slots[i], f"t-{n}-{i}", "r")
        )
        assert Counter(a.outcome for a in responses) == {"won": 1, "overlap": THREADS - 1}
        assert len({reported_run(a).slot for a in responses}) == 1
        assert driver.finish(next(a for a in responses if a.outcome == "won"))


@each_store("sqlite", others=pytest.mark.slow)
def test_concurrent_resends_start_one_attempt(driver: StoreDriver, clients: list[Store]) -> None:
    for job in (f"new-{n}" for n in range(5)):  # The first claim of a job also creates its record.
        responses = run_concurrently(THREADS, lambda i, job=job: clients[i].claim(job, driver.base, "same", "r"))
        assert {(a.outcome, reported_run(a).attempt, reported_run(a).fence) for a in responses} == {
            ("won", 1, reported_run(responses[0]).fence)
        }


@each_store("sqlite", others=pytest.mark.slow)
def test_finish_racing_a_takeover_has_one_winner(driver: StoreDriver, clients: list[Store]) -> None:
    for n in range(10):
        driver.set_now(driver.slot(n * 40))
        response = driver.win(n * 40)
        driver.expire(response)
        slot = driver.slot(n * 40)

        def race(i: int, slot=slot, response=response, n=n) -> object:
            if i == 0:
                return clients[0].finish(JOB, slot, response.token, "success")
            return clients[i].claim(JOB, slot, f"t-{n}-{i}", "r", takeover_of=1)

        results = run_concurrently(THREADS, race)
        finished = next(r for r in results if isinstance(r, bool))
        outcomes = Counter(r.outcome for r in results if not isinstance(r, bool))
        run = driver.run(n * 40)
        if finished:
            assert outcomes == {"finished": THREADS - 1}
            assert (run.status, run.attempt) == ("success", 1)
        else:
            assert outcomes == {"won": 1, "running": THREADS - 2}
            assert (run.status, run.attempt) == ("running", 2)
            assert driver.store.finish(JOB, slot, run.token, "success")


@each_store("sqlite", others=pytest.mark.slow)
def test_fences_are_unique_and_ordered_under_contention(driver: StoreDriver, clients: list[Store]) -> None:

    def start_runs(i: int) -> list[tuple[int, int]]:
        found = []
        for n in range(10):
            response = clients[i].claim(JOB, driver.slot((i * 10 + n) / 100), f"t-{i}-{n}", "r", overlap="allow")
            assert response.outcome == "won"
            found.append((reported_run(response).fence, response.now_ms))
        return found

    results = run_concurrently(THREADS, start_runs)
    for found in results:
        assert found == sorted(found)
    pairs = sorted(pair for found in results for pair in found)
    fences = [fence for fence, _ in pairs]
    assert len(set(fences)) == THREADS * 10
    assert [now for _, now in pairs] == sorted(now for _, now in pairs)


@each_store("sqlite", others=pytest.mark.slow)
def test_different_jobs_run_concurrently(driver: StoreDriver, clients: list[Store]) -> None:

    def run_job(i: int) -> bool:
        store = clients[i]
        job = f"job-{i}"
        for n in range(8):
            slot = driver.slot(n / 100)
            assert store.claim(job, slot, f"t-{n}", "r").outcome == "won"
            assert store.heartbeat(job, slot, f"t-{n}", 30, f"{n}")
            assert store.release(job, slot, f"t-{n}")
            assert store.claim(job, slot, f"u-{n}", "r", takeover_of=1).outcome == "won"
            assert store.finish(job, slot, f"u-{n}", "success")
        return True

    assert run_concurrently(THREADS, run_job) == [True] * THREADS
    for i in range(THREADS):
        runs = driver.store.runs(f"job-{i}")
        assert [(run.status, run.attempt) for run in runs] == [("success", 2)] * 8
