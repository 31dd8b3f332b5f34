"""Which process runs the jobs in a server that forks, and what the master reports.

The schedulers, their threads and the forks are real. tests/system/host_safety uses real servers.
"""

import logging

import pytest

from leaselib import Scheduler
from leaselib._engine.runtime.launcher import MAX_JOBS_FOR_NEXT_SLOT
from tests.support.schedulers.runtime import RARELY, run_once
from tests.system.scripts import run_script

SERVER = '''
import logging, types
from leaselib._system.process import receipt, starting
from tests.support.waiting import until

logging.basicConfig(stream=sys.stdout, level=logging.ERROR)
process = "master"

# leaselib recognizes a master by the module that loads the application or forks.
gunicorn = sys.modules["gunicorn"] = types.ModuleType("gunicorn.app.base")
exec("def run(function): return function()", vars(gunicorn))

# A worker's delay and the master's wait for its workers last until the script ends them.
delays_may_end = threading.Event()
starting.clock = types.SimpleNamespace(sleep=lambda seconds: delays_may_end.wait())

receipt.WAIT_S = 3600

def end_delays():
    delays_may_end.set()
    for thread in threading.enumerate():
        if thread.name == "leaselib-delayed-start":
            thread.join()
    for awaited in receipt._awaited:
        awaited._check()

def load_application(url="sqlite:///jobs.db"):
    global scheduler
    scheduler = Scheduler(url, runner="web", catch_up=0)
    scheduler.every(days=36_500, name="sync")(lambda: print("ran in", process))
    scheduler.start()

def run_worker(name, hook=lambda: None):
    """Fork a worker, call a hook while it boots, and wait until it has exited."""
    global process
    sys.stdout.flush()
    if gunicorn.run(os.fork):
        assert os.wait()[1] == 0
        return
    process = name
    hook()
    end_delays()
    if scheduler.health().started:
        until(lambda: not scheduler.health().attempts_running)
        print(name, "has started")
    sys.exit()
'''
NO_JOBS = "No jobs run yet"


@pytest.fixture
def serve(tmp_path):
    """A function that runs a server's script, and returns the output of all its processes."""

    def serve(script):
        outcome = run_script(tmp_path, SERVER, script, "end_delays()")
        assert outcome.status == 0
        return outcome.output

    return serve


@pytest.mark.slow
@pytest.mark.system
def test_master_without_workers_runs_no_jobs_and_reports_that_once(serve):
    output = serve("""
        gunicorn.run(load_application)
        gunicorn.run(scheduler.start)
        gunicorn.run(lambda: scheduler.run_now("sync"))
    """)
    assert output.count(NO_JOBS) == 1
    assert "ran in" not in output


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("has_waiting_run", [False, True])
def test_stopped_master_reports_only_a_run_that_still_waits(serve, has_waiting_run):
    output = serve(f"""
        gunicorn.run(load_application)
        if {has_waiting_run}:
            gunicorn.run(lambda: scheduler.run_now("sync"))
        scheduler.stop()
    """)
    assert (NO_JOBS in output) == has_waiting_run


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize(("url", "runs"), [("sqlite:///jobs.db", 1), ("memory://", 2)])
def test_run_now_of_the_master_runs_in_one_worker_per_store(serve, url, runs):
    output = serve(f"""
        gunicorn.run(lambda: load_application({url!r}))
        assert gunicorn.run(lambda: scheduler.run_now("sync")) == "won"
        run_worker("worker")
        run_worker("worker")
    """)
    assert sorted(output.splitlines()) == ["ran in worker"] * runs + ["worker has started"] * 2


@pytest.mark.slow
@pytest.mark.system
def test_fork_server_expects_no_worker(serve):
    assert NO_JOBS not in serve("""
        from leaselib._engine.runtime import launcher

        launcher.is_fork_server = lambda: True
        gunicorn.run(load_application)
    """)


@pytest.mark.slow
@pytest.mark.system
def test_master_refuses_to_run_an_unknown_job(serve):
    assert "snyc" in serve("""
        from leaselib import ConfigurationError

        gunicorn.run(load_application)
        try:
            gunicorn.run(lambda: scheduler.run_now("snyc"))
        except ConfigurationError as error:
            print(error)
    """)


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("hook", ["scheduler.stop()", "os.environ.update(LEASELIB_DISABLED='1')"])
def test_hook_that_keeps_the_workers_from_starting_is_reported(serve, hook):
    output = serve(f"""
        gunicorn.run(load_application)
        run_worker("worker", lambda: {hook})
    """)
    assert NO_JOBS in output
    assert "worker has started" not in output


@pytest.mark.slow
@pytest.mark.system
def test_hook_that_restarts_the_scheduler_keeps_the_run_of_the_master(serve):
    output = serve("""
        gunicorn.run(load_application)
        gunicorn.run(lambda: scheduler.run_now("sync"))
        run_worker("worker", lambda: (scheduler.stop(), scheduler.start()))
    """)
    assert sorted(output.splitlines()) == ["ran in worker", "worker has started"]


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize(("in_thread", "has_workers", "reports"), [(True, True, 1), (True, False, 0), (False, True, 0)])
def test_job_that_the_workers_miss_is_reported_once(serve, in_thread, has_workers, reports):
    output = serve(f"""
        def add_jobs():
            for name in ("backup", "report"):
                scheduler.every(hours=1, name=name)(lambda: None)

        gunicorn.run(load_application)
        if {has_workers}:
            run_worker("worker")
        if {in_thread}:
            thread = threading.Thread(target=add_jobs)
            thread.start()
            thread.join()
        else:
            add_jobs()
    """)
    assert output.count("The running workers will not see") == reports


@pytest.mark.slow
@pytest.mark.system
def test_process_that_becomes_a_master_leaves_its_jobs_to_a_worker_with_its_own_name(serve):
    output = serve("""
        def live_runners():
            return [instance.name for instance in scheduler.store.instances() if instance.alive]

        def print_successor():
            end_delays()
            until(lambda: "web" not in live_runners())
            print(*until(live_runners))  # The worker's first report can follow the master's last one.

        load_application()
        until(lambda: live_runners() == ["web"])
        run_worker("worker", print_successor)
    """)
    assert output.startswith("web-")
    assert NO_JOBS not in output


def test_machine_without_a_host_name_still_has_a_runner_name(monkeypatch):
    monkeypatch.setattr("socket.gethostname", lambda: "")
    assert run_once(lambda: None).runner.startswith("host-")


@pytest.mark.slow
def test_start_message_omits_the_next_slot_of_many_jobs(caplog):
    caplog.set_level(logging.INFO, "leaselib")
    scheduler, count = Scheduler("memory://", catch_up=0), MAX_JOBS_FOR_NEXT_SLOT + 1
    for number in range(count):
        scheduler.add(lambda: None, RARELY, name=f"job-{number}")
    with scheduler:
        assert any(message.endswith(f": {count} jobs") for message in caplog.messages)
