"""Fixtures for tests on real time. After a test passes, they check its history against the lease invariants."""

import pytest

from leaselib import Scheduler
from tests.support.cluster import (
    CLUSTER_STORES,
    LONG_LEASE_S,
    OPTIONS,
    Cluster,
    Recorder,
    assert_invariants,
    start_audit,
)
from tests.support.cluster.recorder import recorded_history

PASSED = pytest.StashKey[bool]()


def pytest_generate_tests(metafunc):
    """Run cluster tests on the stores in `--stores`. By default, use SQLite and mark the other stores `slow`."""
    if "cluster_store" not in metafunc.fixturenames:
        return
    option = metafunc.config.getoption("--stores")
    selected = list(CLUSTER_STORES) if option is None else [name.strip() for name in option.split(",")]
    parameters = []
    for name in CLUSTER_STORES:
        if name in selected:
            is_variant = option is None and name != "sqlite"
            parameters.append(pytest.param(name, marks=pytest.mark.slow if is_variant else ()))
    metafunc.parametrize("cluster_store", parameters)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.when == "call":
        item.stash[PASSED] = report.passed
    return report


def has_passed(request):
    return request.node.stash.get(PASSED, False)


@pytest.fixture
def cluster_url(cluster_store, tmp_path):
    """The URL of an unused store."""
    with CLUSTER_STORES[cluster_store](tmp_path) as url:
        yield url


@pytest.fixture
def cluster(cluster_url, tmp_path, request):
    """An empty cluster on each selected store."""
    cluster = Cluster(cluster_url, tmp_path)
    yield cluster
    cluster.close(check_invariants=has_passed(request))


@pytest.fixture
def sqlite_cluster(tmp_path, request):
    """An empty cluster on SQLite only."""
    with CLUSTER_STORES["sqlite"](tmp_path) as url:
        cluster = Cluster(url, tmp_path)
        yield cluster
        cluster.close(check_invariants=has_passed(request))


@pytest.fixture
def make_scheduler(cluster_url, request):
    """A function that returns an unstarted scheduler in this process, together with its recorder."""
    store_audit = start_audit(cluster_url)
    recorders = []

    def make(**options):
        scheduler = Scheduler(cluster_url, **{**OPTIONS, "lease": LONG_LEASE_S, **options})
        recorder = Recorder(scheduler)
        recorders.append(recorder)
        return scheduler, recorder

    yield make
    for recorder in recorders:
        recorder.scheduler.stop(5)
        recorder.scheduler.store.close()
    if has_passed(request):
        assert_invariants(recorded_history(recorders, cluster_url, store_audit))


@pytest.fixture
def recorder(make_scheduler):
    """The recorder of the `scheduler` fixture."""
    _, recorder = make_scheduler()
    return recorder


@pytest.fixture
def scheduler(recorder):
    """An unstarted scheduler in this process."""
    return recorder.scheduler
