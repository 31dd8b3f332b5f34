"""Real instances that start together run a job with `run_on_start` once, however short the run is."""

import threading

import pytest

pytestmark = pytest.mark.system

CENTURY_MS = 36_500 * 86_400_000


def startup_job(name, **options):
    return {"name": name, "do": "quick", "every_ms": CENTURY_MS, "run_on_start": True, **options}


@pytest.mark.slow
def test_simultaneous_and_staggered_starts_share_one_run(cluster):
    jobs = [startup_job(f"job-{number}", overlap="allow" if number % 2 else "skip") for number in range(10)]
    names = [job["name"] for job in jobs]
    instances = cluster.boot(3)
    cluster.add(instances, *jobs)
    cluster.wait_event("success", 20, count=len(jobs))

    # Runs are claimed in order, so the success of this last job shows that the newcomer has decided on the others.
    cluster.boot(1, *jobs, startup_job("last"))
    cluster.wait_event("success", 20, job="last")
    cluster.stop_all()
    assert [len(cluster.store.runs(name)) for name in names] == [1] * len(jobs)

    restarted = cluster.boot(2, *jobs)
    cluster.wait_event("success", 20, count=2 * len(jobs) + 1)
    # An instance that has not decided before the other one stops would rightly start a run of its own.
    for number, instance in enumerate(restarted):
        cluster.add([instance], startup_job(f"last-{number}"))
        cluster.wait_event("success", 20, job=f"last-{number}")
    cluster.stop_all()
    assert [len(cluster.store.runs(name)) for name in names] == [2] * len(jobs)


def test_run_waits_until_the_only_worker_is_free(make_scheduler):
    scheduler, recorder = make_scheduler(max_workers=1)
    release = threading.Event()
    scheduler.every(CENTURY_MS / 1000, name="slow", run_on_start=True)(lambda: release.wait(20))
    scheduler.start()
    recorder.wait("start", job="slow")
    scheduler.every(CENTURY_MS / 1000, name="waiting", run_on_start=True)(lambda: None)
    assert scheduler.run_now("waiting") == "busy"
    release.set()
    recorder.wait("success", job="waiting")
    assert len(scheduler.store.runs("waiting")) == 1
