"""The previous release and the current code finish and end each other's pause of all jobs."""

import subprocess
import sys

import pytest

from leaselib import Every, open_store, overview
from leaselib._monitoring.pause_of_all_jobs import find_pause_of_all_jobs
from leaselib._operations.storage import read_handler_pauses
from leaselib._util.clock import to_ms
from tests.support.instance_info import register_instance
from tests.support.interruptions import cut_off
from tests.support.releases import PREVIOUS_RELEASE, extract_release

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture
def url(tmp_path):
    return f"sqlite:///{tmp_path}/jobs.db"


@pytest.fixture
def store(url):
    with open_store(url) as store:
        store.put_job("digest", "mail", Every(days=1))
        register_instance(store, "api-1", {"sync": "every 1 h"}, to_ms(store.now()))
        yield store


@pytest.fixture
def old_command(url, tmp_path):
    root = extract_release(PREVIOUS_RELEASE, tmp_path)

    def run(command, *words):
        arguments = [sys.executable, "-m", "leaselib", command, url, *words]
        return subprocess.run(arguments, cwd=root, check=True, capture_output=True, text=True)

    return run


def state_of(store):
    jobs = overview(store)
    found = find_pause_of_all_jobs(read_handler_pauses(store._bind(10)), to_ms(store.now()), jobs)
    return found and found.state, [job.name for job in jobs if job.paused]


def test_pause_of_the_previous_release_is_complete_despite_its_exemption_and_can_be_ended(store, old_command):
    old_command("pause", "--yes")
    old_command("resume", "sync")
    assert state_of(store) == ("paused", ["digest"])
    with cut_off(store, after_writes=2):
        store.resume()
    assert state_of(store) == ("partly resumed", ["digest"])
    store.resume()
    assert state_of(store) == (None, [])


def test_previous_release_ignores_the_mark_of_an_unfinished_pause_and_can_end_that(store, old_command):
    with cut_off(store, after_writes=2):
        store.pause()
    assert state_of(store) == ("partly paused", ["digest"])
    assert old_command("resume").stderr == ""
    assert state_of(store) == (None, [])
