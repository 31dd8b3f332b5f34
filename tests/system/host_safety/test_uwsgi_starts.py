"""Wherever an application calls `start()` under uWSGI, each worker gets exactly one scheduler."""

import signal
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.processes import has_exited, signal_group
from tests.support.waiting import until
from tests.system.host_safety.lifecycle_hosts import UWSGI
from tests.system.host_safety.uwsgi_site import uwsgi_site

pytestmark = [pytest.mark.system, pytest.mark.slow]

START_WITH_A_RUNNING_JOB = """
has_begun = threading.Event()

def report(ctx):
    has_begun.set()
    ctx.signal.wait(60)  # The signal only times the rest of the work. The job does not give up.
    time.sleep(0.3)
    probe.record("finished")

def start():
    '''Return only once this scheduler has the job, so that a second one cannot get it instead.'''
    name = f"report-{uwsgi.worker_id()}"
    scheduler.every(days=36_500, catch_up=0, name=name)(report)
    scheduler.start().run_now(name)
    assert has_begun.wait(20)
"""
CREATE = "scheduler = Scheduler(os.environ['STORE'])"
OWN_HOOK = "uwsgi.post_fork_hook = start"
DECORATED_HOOK = "import uwsgidecorators\nuwsgidecorators.postfork(start)"
START_AGAIN = "def start(): scheduler.start()"
RUN_AT_IMPORT = """
scheduler.every(days=36_500, catch_up=0, name="mail")(lambda: probe.record("mail"))
scheduler.start().run_now("mail")
"""


def settled_workers(site):
    """Return the workers that have answered a request while no start was waiting for its delay."""
    return {fact["pid"] for fact in site.facts("request") if "leaselib-delayed-start" not in fact["threads"]}


def is_asleep(pid):
    """Return whether all threads of a process are waiting, so that none of them is just starting."""
    with suppress(FileNotFoundError, ProcessLookupError):  # A thread has just ended.
        return all("State:\tS" in file.read_text() for file in Path(f"/proc/{pid}/task").glob("*/status"))
    return False


@pytest.mark.parametrize(
    ("master", "parts", "workers"),
    [
        pytest.param(False, [OWN_HOOK, CREATE], 1, id="own hook without master"),
        pytest.param(False, [OWN_HOOK, CREATE], 2, id="own hook without master, two workers"),
        pytest.param(True, [OWN_HOOK, CREATE], 2, id="own hook"),
        pytest.param(True, [DECORATED_HOOK, CREATE], 1, id="decorated before"),
        pytest.param(True, [CREATE, DECORATED_HOOK], 2, id="decorated after"),
        pytest.param(True, [CREATE, "scheduler.start()", DECORATED_HOOK], 1, id="also at import"),
    ],
)
def test_start_in_a_post_fork_hook_gives_one_scheduler_whose_job_finishes_in_a_stop(tmp_path, master, parts, workers):
    site = uwsgi_site(tmp_path, START_WITH_A_RUNNING_JOB, *parts, master=master)
    with site.hosted_by(f"{UWSGI} --processes {workers}") as server:
        site.request_until(lambda: len(settled_workers(site)) == workers, "each worker to finish starting")
        pids = settled_workers(site)
        # A starting thread can receive the stop signal. uWSGI then exits in two threads, and one skips the exit hooks.
        until(lambda: all(map(is_asleep, pids)), "the workers' threads to start")
        if master:
            server.terminate()
        else:  # No process passes the signal on.
            signal_group(server.pid, signal.SIGTERM)
        server.wait(20)
        until(lambda: all(map(has_exited, pids)), "the workers to exit")
    assert (site.log().count("Started "), site.pids("finished")) == (workers, pids)
    assert "Traceback" not in site.log()


@pytest.mark.parametrize(("workers", "options"), [(1, ""), (3, ""), (2, "--lazy-apps")], ids=str)
def test_start_at_import_runs_jobs_in_each_worker_without_a_master(tmp_path, workers, options):
    site = uwsgi_site(tmp_path, "scheduler = start_ticking()", master=False)
    with site.hosted_by(f"{UWSGI} --processes {workers} {options}") as server:
        until(lambda: len(site.pids("job")) == workers, "a job in each worker")
    assert server.pid in site.pids("job")  # The process that has loaded the application is itself the first worker.
    assert site.log().count("Started ") == workers


@pytest.mark.parametrize(
    ("master", "hook", "store", "mails"),
    [
        pytest.param(True, DECORATED_HOOK, "os.environ['STORE']", 1, id="decorated"),
        pytest.param(True, OWN_HOOK, "'memory://'", 2, id="a store for each worker"),
        pytest.param(False, OWN_HOOK, "os.environ['STORE']", 1, id="without master"),
    ],
)
def test_run_now_at_import_is_carried_out_if_a_post_fork_hook_also_calls_start(tmp_path, master, hook, store, mails):
    site = uwsgi_site(tmp_path, START_AGAIN, hook, f"scheduler = Scheduler({store})", RUN_AT_IMPORT, master=master)
    with site.hosted_by(f"{UWSGI} --processes 2"):
        site.request_until(lambda: len(settled_workers(site)) == 2, "each worker to finish starting")
        until(lambda: len(site.facts("mail")) >= mails, "the requested run")
    assert (len(site.facts("mail")), site.log().count("Started ")) == (mails, 2)
