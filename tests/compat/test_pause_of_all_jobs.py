"""The previous release and the current code finish and end each other's pause of all jobs.

Release 2.1.0 stored such a pause without `delayed_from`, so the current code must also end what that release has begun.
"""

import subprocess
import sys
from contextlib import ExitStack
from datetime import timedelta
from functools import partial

import pytest

from leaselib import Every, open_store, overview
from leaselib._monitoring.pause_of_all_jobs import find_pause_of_all_jobs
from leaselib._operations.storage import read_handler_pauses
from leaselib._util.clock import to_ms
from tests.support.operators.interruptions import cut_off
from tests.support.plugins.deadlines import deadline
from tests.support.programs import PROJECT_ROOT
from tests.support.records.instance_info import register_instance
from tests.support.releases import PREVIOUS_RELEASE, RELEASE_2_1, extract_release
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]
WORKER = """
import sys
from datetime import datetime
from leaselib import Every, Scheduler

scheduler = Scheduler(sys.argv[1], jitter=0, poll_interval=0.2)
scheduler.add(lambda: None, Every(1), name="tick")
scheduler.handler("mail", catch_up="50m")(lambda: None)
with scheduler:
    scheduler.add(lambda: None, Every(hours=1, start=datetime.fromisoformat(input())), name="billing", catch_up="50m")
    sys.stdin.read()
"""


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
def release():
    return PREVIOUS_RELEASE


@pytest.fixture
def old_command(release, url, tmp_path):
    root = extract_release(release, tmp_path)

    def run(command, *words):
        arguments = [sys.executable, "-m", "leaselib", command, url, *words]
        return subprocess.run(arguments, cwd=root, check=True, capture_output=True, text=True)

    return run


def state_of(store):
    jobs = overview(store)
    found = find_pause_of_all_jobs(read_handler_pauses(store._bind(10)), to_ms(store.now()), jobs)
    return found and found.state, [job.name for job in jobs if job.paused]


@pytest.mark.parametrize("release", [RELEASE_2_1, PREVIOUS_RELEASE])
def test_pause_of_an_earlier_release_is_complete_despite_its_exemption_and_can_be_ended(store, old_command):
    old_command("pause", "--yes")
    old_command("resume", "sync")
    assert state_of(store) == ("paused", ["digest"])
    with cut_off(store, after_writes=2):
        store.resume()
    assert state_of(store) == ("partly resumed", ["digest"])
    store.resume()
    assert state_of(store) == (None, [])


def test_previous_release_can_end_an_unfinished_pause(store, old_command):
    with cut_off(store, after_writes=2):
        store.pause()
    assert state_of(store) == ("partly paused", ["digest"])
    assert old_command("resume").stderr == ""
    assert state_of(store) == (None, [])


@pytest.mark.parametrize(
    ("workers", "pauses", "resumes"),
    [
        (["old", "new"], "old", "new"),
        (["old", "new"], "new", "new"),
        (["old"], "new", "new"),
        (["new"], "old", "new"),
        (["new"], "old", "timed"),
        (["new"], "2.1", "new"),
        (["new"], "2.1", "timed"),
        (["old", "new"], "new", "old"),
        (["old"], "new", "timed"),
    ],
)
def test_instances_of_both_releases_obey_a_pause_of_either(url, tmp_path, workers, pauses, resumes):
    roots = {"old": extract_release(PREVIOUS_RELEASE, tmp_path), "new": PROJECT_ROOT}
    if pauses == "2.1":
        roots[pauses] = extract_release(RELEASE_2_1, tmp_path)

    def command(release, *words):
        arguments = [sys.executable, "-m", "leaselib", words[0], url, *words[1:]]
        subprocess.run(arguments, cwd=roots[release], check=True, capture_output=True)

    def outcomes():
        return [(len(store.runs(job.name)), len(job.lost)) for job in overview(store, ["billing", "digest"])]

    with open_store(url) as store, ExitStack() as stack:
        start = partial(subprocess.Popen, [sys.executable, "-c", WORKER, url], stdin=subprocess.PIPE, text=True)
        processes = [stack.enter_context(start(cwd=roots[release])) for release in workers]
        until(lambda: len(store.instances()) == len(workers) and store.runs("tick"), within_s=60)
        slot = store.now().replace(microsecond=0) + timedelta(seconds=10)
        store.put_job("digest", "mail", Every(hours=1, start=slot))
        for process in processes:
            print(slot.isoformat(), file=process.stdin, flush=True)
        until(lambda: store.has_job("billing"))
        end = slot + timedelta(seconds=3)
        command(pauses, "pause", "--yes", *(["--until", end.isoformat()] if resumes == "timed" else []))
        paused = store.now()
        with deadline():
            assert paused < slot
        until(lambda: store.now() > slot + timedelta(seconds=1.5))
        assert (store.runs("tick")[0].slot <= paused, store.runs("billing"), store.runs("digest")) == (True, [], [])
        if resumes != "timed":
            command(resumes, "resume")
        until(lambda: store.runs("tick")[0].slot > end + timedelta(seconds=1))
        until(lambda: outcomes() == [(1, 0), (1, 0)], "both jobs have caught up")
