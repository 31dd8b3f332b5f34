"""With production settings, the example projects' jobs do no harm to the application around them."""

import time
from collections import Counter
from contextlib import suppress

import pytest

from leaselib.stores._pool import MAX_IDLE_CONNECTIONS
from tests.support.hosts.production import JOBS, SETUPS, WORKERS, deploy
from tests.support.releases import extract_release
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.timeout(300)]

# Threads end between two rounds of jobs, and a worker is replaced every few seconds.
PACE = {"interval_s": 1, "idle_s": 0.1, "max_requests": 40}


def wait_for_rounds(site, rounds=1, meanwhile=lambda: None):
    since = time.time()

    def have_run():
        meanwhile()
        return sum(run.began > since for run in site.runs()) >= rounds * JOBS

    until(have_run, "the jobs to run", 60)


def assert_right_answers(site):
    harmed = site.harmed()
    assert not harmed, f"{len(harmed)} wrong or failed reads of {len(site.reads())}: {harmed[:3]}"


def check_answers_while_workers_change(site):
    """Replace the workers by both means, and restart the database, while requests and jobs read their rows."""
    wait_for_rounds(site)  # New workers could now inherit what a job has opened.
    with site.traffic(clients=4, pause_s=0.05):
        for disturb in (site.reload, site.restart_database):
            earlier = site.workers()
            disturb()
            until(lambda earlier=earlier: site.harmed() or not earlier & site.workers(), "new workers", 90)
            wait_for_rounds(site, meanwhile=lambda: assert_right_answers(site))
        reminder = site.example.remind(0)
    site.example.wait_until_sent(reminder)
    assert_right_answers(site)


def usage_without_alert_threads(site):
    """Leave out one alert thread per worker. It starts on demand, as in the first scan for overdue jobs, and stays."""
    alerting = site.workers_with_an_alert_thread()
    usage = site.usage()
    usage["threads"] -= len(alerting & site.workers_with_an_alert_thread())
    return usage


def check_resources_return_to_their_level(site, setup):
    """Run jobs without traffic, because `--max-requests` would hide a leak by replacing the worker."""

    def all_have_run_jobs():
        # A worker may still be exiting. Its successor begins with fewer threads, which would make the level too low.
        workers = {worker.pid for worker in site.workers()} - site.recycled_pids()
        return len(workers) == WORKERS and workers <= {read.pid for read in site.reads() if read.source == "listener"}

    until(all_have_run_jobs, "a job in each worker", 60)
    workers, earlier_runs, samples = site.workers(), len(site.runs()), []
    wait_for_rounds(site, 2, lambda: samples.append(usage_without_alert_threads(site)))
    level = {
        "database": WORKERS * setup.kept_database,
        "cache": WORKERS * setup.kept_cache,
        "store": WORKERS * (MAX_IDLE_CONNECTIONS + 1),  # Heartbeats have their own connection.
        "threads": min(sample["threads"] for sample in samples),
        # A connection that closes while it is counted distorts one sample.
        "descriptors": sorted(sample["descriptors"] for sample in samples)[len(samples) // 2],
    }
    # One worker never needs more threads at once than there are jobs.
    until(lambda: len({run.thread for run in site.runs()[earlier_runs:]}) > WORKERS * JOBS, "threads to end", 60)
    wait_for_rounds(site)

    def is_back():
        samples.append(usage_without_alert_threads(site))
        return not samples[-1] - Counter(level)

    with suppress(AssertionError):
        until(is_back, within_s=10)
    assert not samples[-1] - Counter(level), f"leaked: {dict(samples[-1])} exceeds {level}"
    assert site.workers() == workers


@pytest.mark.parametrize("preload", [True, False], ids=["preload", "no_preload"])
@pytest.mark.parametrize("name", SETUPS)
def test_jobs_do_no_harm(tmp_path, name, preload):
    with deploy(tmp_path / "project", SETUPS[name], preload=preload, **PACE) as site:
        check_answers_while_workers_change(site)
        assert site.server.pid not in {run.pid for run in site.runs()}, "the master ran jobs"
        check_resources_return_to_their_level(site, SETUPS[name])
        assert_right_answers(site)
        assert "leaselib.W" not in site.example.log()


@pytest.fixture
def release_0_6(tmp_path):
    return extract_release("3eda18c0", tmp_path)


@pytest.mark.parametrize("name", ["flask", "django_pool"])
def test_release_0_6_shares_connections_between_workers(tmp_path, release_0_6, name):
    def check_repeatedly(site):
        for _ in range(4):  # The fault shows only if two workers use an inherited connection at the same moment.
            check_answers_while_workers_change(site)

    with (
        deploy(tmp_path / "project", SETUPS[name], checkout=release_0_6, **PACE) as site,
        pytest.raises(AssertionError, match="wrong or failed reads"),
    ):
        check_repeatedly(site)


def test_release_0_6_leaks_connections(tmp_path, release_0_6):
    with (
        deploy(tmp_path / "project", SETUPS["django"], checkout=release_0_6, preload=False, **PACE) as site,
        pytest.raises(AssertionError, match="leaked"),
    ):
        check_resources_return_to_their_level(site, SETUPS["django"])
