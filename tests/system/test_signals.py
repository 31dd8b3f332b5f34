"""SIGTERM and SIGINT in a program that has started a scheduler, and in the children that it forks."""

import os
import shutil
import signal
import subprocess
import sys

import psutil
import pytest

from tests.support.cluster import has_exited
from tests.support.waiting import until
from tests.system.scripts import Outcome, run_script, running_script, stored_runs

pytestmark = pytest.mark.system

MAIN_THREAD_ACTIVITIES = {
    "sleeps": "send_sigterm(); time.sleep(60)",
    "ends": "send_sigterm()",
    "enters run_forever": "send_sigterm(); scheduler.run_forever()",
    "holds a lock that the handler needs": """
        with cleanup_lock:
            send_sigterm()
            time.sleep(0.5)
        time.sleep(60)
    """,
    "receives three signals": """
        for _ in range(3):
            send_sigterm()
        time.sleep(60)
    """,
    "has restarted the scheduler": """
        scheduler.stop()
        started.clear()
        scheduler.start()
        assert started.wait(20)
        send_sigterm()
        time.sleep(60)
    """,
    "misses the final signal once": """
        real_kill = os.kill

        def drop_one_signal(pid, number):
            os.kill = real_kill

        os.kill = drop_one_signal
        real_kill(os.getpid(), signal.SIGTERM)
        time.sleep(60)
    """,
}


@pytest.mark.slow
@pytest.mark.parametrize("activity", MAIN_THREAD_ACTIVITIES)
def test_sigterm_hands_over_and_then_terminates_the_process(tmp_path, activity):
    outcome = run_script(tmp_path, "start_work()", MAIN_THREAD_ACTIVITIES[activity])
    assert outcome.status == -signal.SIGTERM
    assert set(outcome.output.split()) == {"aborted"}
    assert outcome.runs == ["handed-over"]


@pytest.mark.slow
def test_sigterm_under_uvicorn_hands_over_despite_a_non_daemon_thread(tmp_path):
    script = """
        import uvicorn

        async def app(scope, receive, send):
            await receive()
            start_work()
            threading.Thread(target=idle).start()
            send_sigterm()

        uvicorn.run(app, port=0)
    """
    assert run_script(tmp_path, script) == Outcome(status=-signal.SIGTERM, output="aborted\n", runs=["handed-over"])


@pytest.mark.slow
def test_sigterm_stops_all_schedulers_at_once(tmp_path):
    """Every scheduler in the process takes part, so the barrier breaks if any stop waits for another."""
    script = """
        schedulers = [scheduler] + [Scheduler("memory://", catch_up=0, stop_timeout=20) for _ in range(3)]
        all_aborted = threading.Barrier(len(schedulers))

        def wait_for_the_others(ctx):
            ctx.signal.wait()
            all_aborted.wait(5)
            os.write(1, b"passed;")

        for member in schedulers:
            member.every(days=300, name="job")(wait_for_the_others)
            assert member.start().run_now("job") == "won"
        send_sigterm()
        idle()
    """
    assert run_script(tmp_path, script) == Outcome(status=-signal.SIGTERM, output="passed;" * 4, runs=[])


@pytest.mark.slow
def test_pid_1_of_a_container_exits_on_sigterm(tmp_path):
    """The kernel ignores default signal actions for PID 1. Imitate that if PID namespaces are not permitted."""
    launcher = ["unshare", "--pid", "--fork", "--kill-child"]
    setup = "assert os.getpid() == 1"
    if not shutil.which("unshare") or subprocess.run([*launcher, "true"], check=False).returncode != 0:
        launcher = []
        setup = "signal.raise_signal = lambda number: None"
    outcome = run_script(tmp_path, setup, "start_work(); send_sigterm(); idle()", launcher=launcher)
    assert outcome == Outcome(status=128 + signal.SIGTERM, output="aborted\n", runs=["handed-over"])


@pytest.mark.slow
def test_sigterm_handling_can_be_disabled(tmp_path):
    setup = "scheduler = Scheduler('sqlite:///jobs.db', handle_sigterm=False)"
    outcome = run_script(tmp_path, setup, "start_work(); send_sigterm(); idle()")
    assert outcome == Outcome(status=-signal.SIGTERM, output="", runs=["running"])


INSTALL_HANDLER = "signal.signal(signal.SIGTERM, lambda *_: print('handled', flush=True))"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setup", "output"),
    [
        pytest.param(f"{INSTALL_HANDLER}; start_work()", "handled\n", id="installed earlier"),
        pytest.param(f"start_work(); {INSTALL_HANDLER}", "handled\n", id="installed later"),
        pytest.param("signal.signal(signal.SIGTERM, signal.SIG_IGN); start_work()", "", id="ignored"),
    ],
)
def test_applications_sigterm_handler_is_kept(tmp_path, setup, output):
    outcome = run_script(tmp_path, setup, "send_sigterm(); os._exit(3)")
    assert outcome == Outcome(status=3, output=output, runs=["running"])


@pytest.mark.slow
@pytest.mark.parametrize("process_name", [b"worker", "büro".encode(), b"\xff"])
@pytest.mark.skipif(sys.platform != "linux", reason="leaselib finds such handlers in /proc, which needs Linux.")
def test_sigterm_handler_installed_in_c_is_kept(tmp_path, process_name):
    setup = f"""
        import faulthandler
        faulthandler.register(signal.SIGTERM, open("trace", "w"))
        with open("/proc/self/comm", "wb") as name_file:
            name_file.write({process_name!r})
    """
    outcome = run_script(tmp_path, setup, "start_work(); send_sigterm(); os._exit(3)")
    assert outcome == Outcome(status=3, output="", runs=["running"])
    assert (tmp_path / "trace").read_bytes()  # It has the name of the thread.


@pytest.mark.slow
def test_handler_that_chains_to_leaselibs_decides_the_exit_status(tmp_path):
    script = """
        def chain_and_exit(number, frame):
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
            previous(number, frame)
            sys.exit(3)

        start_work()
        previous = signal.signal(signal.SIGTERM, chain_and_exit)
        send_sigterm()
        idle()
    """
    assert run_script(tmp_path, script) == Outcome(status=3, output="aborted\n", runs=["handed-over"])


FORKING_PARENTS = {
    "main thread": "start_work(); fork(); scheduler.stop()",
    "handler under run_forever": """
        @scheduler.every(seconds=0.3)
        def job():
            fork()
            scheduler.stop()

        scheduler.run_forever()
    """,
}


@pytest.mark.slow
@pytest.mark.parametrize("parent", FORKING_PARENTS)
def test_pool_worker_gets_the_original_signal_handlers(tmp_path, parent):
    script = """
        def fork():
            with forking.Pool(1) as pool:
                handlers = pool.map(signal.getsignal, [signal.SIGTERM, signal.SIGINT])
            print(handlers == [signal.SIG_DFL, signal.default_int_handler])
    """
    assert "True" in run_script(tmp_path, script, FORKING_PARENTS[parent]).output


@pytest.mark.slow
@pytest.mark.parametrize("parent", FORKING_PARENTS)
@pytest.mark.parametrize(
    "age_s",
    [0, 1.5],
    ids=["before its scheduler starts", "after its scheduler starts"],
)
def test_forked_child_can_be_terminated(tmp_path, parent, age_s):
    script = f"""
        def fork():
            child = forking.Process(target=time.sleep, args=(60,))
            child.start()
            time.sleep({age_s})
            child.terminate()
            child.join(20)
            print(child.exitcode)
    """
    assert "-15" in run_script(tmp_path, script, FORKING_PARENTS[parent]).output


@pytest.mark.slow
def test_commands_run_by_a_forked_child_do_not_inherit_blocked_signals(tmp_path):
    script = """
        scheduler.start()
        if os.fork():
            sys.exit(os.wait()[1])

        @scheduler.every(seconds=0.1)
        def job():
            with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as command:
                command.terminate()
            print(command.returncode, flush=True)
            os._exit(0)

        idle()
    """
    assert run_script(tmp_path, script) == Outcome(status=0, output="-15\n", runs=[])


SERVING_CHILD = """
    def serve(seconds=60):
        started.clear()
        assert started.wait(20)
        print(os.getpid(), flush=True)
        for _ in range(seconds * 10):  # Python handles a signal that arrives just before a sleep only after it.
            time.sleep(0.1)

    def fork_and_serve(seconds=60):
        if not os.fork():
            serve(seconds)

    scheduler.every(seconds=0.5, overlap="allow")(work)
    scheduler.start()
    assert started.wait(20)
"""
FORK_METHODS = {
    "os.fork": "fork_and_serve()",
    "multiprocessing": "forking.Process(target=serve).start(); os._exit(0)",
    "from a thread": "threading.Thread(target=fork_and_serve, args=(0,)).start(); idle()",
    "daemonize": """
        for _ in range(2):
            if os.fork():
                os._exit(0)
        assert scheduler.health().started
        serve()
    """,
}


def all_threads_exited(pid):
    try:
        return has_exited(pid) and psutil.Process(pid).num_threads() <= 1
    except psutil.NoSuchProcess:
        return True


@pytest.mark.slow
@pytest.mark.parametrize("method", FORK_METHODS)
def test_forked_child_runs_jobs_and_hands_them_over_when_it_exits(tmp_path, method):
    with running_script(tmp_path, SERVING_CHILD, FORK_METHODS[method]) as parent:
        pid = int(next(line for line in parent.stdout if line.strip().isdigit()))
        if method != "from a thread":  # That child exits by itself when the thread ends.
            os.kill(pid, signal.SIGTERM)
        until(lambda: all_threads_exited(pid), "the child to exit")
        runs = stored_runs(tmp_path)

    attempts = [(run, attempt) for run in runs for attempt in run.attempts if f"-{pid}-" in attempt.runner]
    assert attempts
    for run, attempt in attempts:
        if attempt.outcome is None:
            assert run.released
        else:  # The parent has already resumed the run.
            assert attempt.outcome == "handed-over"


@pytest.mark.slow
def test_disabled_scheduler_logs_the_reason_and_starts_nothing(tmp_path, monkeypatch):
    monkeypatch.setenv("LEASELIB_DISABLED", "1")
    script = """
        import logging

        logging.basicConfig(level=logging.INFO, stream=sys.stdout)
        scheduler.every(days=300)(work)
        scheduler.start()
        scheduler.run_forever()
        assert not os.path.exists("jobs.db")
        try:
            scheduler.run_now("work")  # This looks for another instance in the store.
        except ValueError as error:
            print(error)
        assert threading.active_count() == 1
        assert scheduler.stop()
    """
    start_log, run_forever_log, run_now_error = run_script(tmp_path, script).output.splitlines()
    assert start_log == run_forever_log
    assert "LEASELIB_DISABLED is set" in start_log
    assert "LEASELIB_DISABLED is set" in run_now_error


WINDOWS_SIGNALS = """
import importlib
from leaselib._system.process import signals

signal.SIGBREAK = signal.SIGUSR1  # Like SIGBREAK, it ends the process by default.
importlib.reload(signals)
start_work()
"""


@pytest.mark.parametrize(
    ("activity", "status"),
    [
        ("os.kill(os.getpid(), signal.SIGBREAK); time.sleep(60)", -signal.SIGUSR1),
        (
            """
            def send_when_replaced(first=signal.getsignal(signal.SIGBREAK)):
                while signal.getsignal(signal.SIGBREAK) is first:
                    time.sleep(0.01)
                os.kill(os.getpid(), signal.SIGBREAK)

            threading.Thread(target=send_when_replaced).start()
            scheduler.run_forever()
            """,
            0,
        ),
    ],
    ids=["start", "run_forever"],
)
@pytest.mark.slow
def test_sigbreak_hands_over(tmp_path, activity, status):
    outcome = run_script(tmp_path, WINDOWS_SIGNALS, activity)
    assert (outcome.status, outcome.runs) == (status, ["handed-over"])


SIGNAL_DURING_IMPORT = """
    def signal_at_import(event, arguments):
        if event == "import" and arguments[0] == {module!r}:
            signal.raise_signal(signal.{name})

    sys.addaudithook(signal_at_import)
    open("crontab", "w").write("@yearly true")
    open("app.py", "w").write("import leaselib, colorsys; scheduler = leaselib.Scheduler('memory://')")
    open("careless.py", "w").write("try: import colorsys\\nexcept: pass\\nfrom __main__ import scheduler")
    from leaselib.cli import main
"""


@pytest.mark.slow
@pytest.mark.parametrize("name", ["SIGTERM", "SIGINT"])
@pytest.mark.parametrize(
    ("module", "call"),
    [
        ("leaselib._engine.core", "scheduler.run_forever()"),
        ("leaselib._engine.core", "main(['worker', 'app'])"),
        ("colorsys", "main(['worker', 'app'])"),
        ("colorsys", "main(['worker', 'careless'])"),
        ("leaselib._engine.core", "main(['cron', '--tz=UTC', 'memory://', 'crontab'])"),
    ],
)
def test_signal_while_starting_ends_the_program_normally(tmp_path, module, call, name):
    setup = SIGNAL_DURING_IMPORT.format(module=module, name=name)
    assert run_script(tmp_path, setup, f"sys.exit({call})").status == 0
