"""`leaselib cron` and `leaselib worker` as processes."""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from leaselib import SQLiteStore
from tests.support.waiting import until
from tests.system.commands.helpers import POSIX_ONLY, ended_run, read

pytestmark = [pytest.mark.slow, pytest.mark.system, POSIX_ONLY]

CRONTAB = r"""
GREETING = " grüß dich "
HOME={home}
# leaselib: name=greet catch_up=400d jitter=0
@yearly echo "$GREETING|$PWD|$SHELL|5\%|é" >> journal; cat >> journal; echo done%one%two
"""
PROGRAM = """
from leaselib import Scheduler
jobs = Scheduler("sqlite:///jobs.db")

@jobs.every(days=3000, run_on_start=True, jitter=0)
def work(ctx):
    open("started", "w").write("yes")
    ctx.sleep(60)
"""


def test_crontab_runs_once_on_two_machines(start_python, tmp_path):
    home = tmp_path / "home"
    home.mkdir()
    Path("crontab").write_text(CRONTAB.format(home=home), "utf-8")
    variables = {"SHELL": "/no/such/shell", "LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    arguments = ("-m", "leaselib", "cron", "sqlite:///jobs.db", "crontab", "--tz", "UTC")
    machines = [start_python(*arguments, **variables) for _ in range(2)]
    with closing(SQLiteStore("jobs.db")) as store:
        run = ended_run(store, "greet")
        until(lambda: len(store.instances()) == 2, "both instances have started")
    for machine in machines:
        machine.terminate()
    assert [machine.wait() for machine in machines] == [0, 0]
    assert not any("different jobs" in machine.stderr.read() for machine in machines)
    assert (run.status, [entry.message for entry in run.logs]) == ("success", ["greet: done"])
    assert (home / "journal").read_text("utf-8") == f" grüß dich |{home}|/bin/sh|5%|é\none\ntwo\n"


def test_sigterm_to_every_process_hands_over_a_command_that_exits_with_zero(start_python, tmp_path):
    command = 'trap "exit 0" TERM; sleep 60 & echo $PPID $$ $! > pids; wait'
    Path("crontab").write_text(f"HOME={tmp_path}\n# leaselib: name=work run_on_start=yes jitter=0\n@yearly {command}")
    instance = start_python("-m", "leaselib", "cron", "sqlite:///jobs.db", "crontab", "--tz=UTC")
    until(lambda: read("pids"), "the command has started")
    for pid in (instance.pid, *map(int, Path("pids").read_text().split())):
        os.kill(pid, signal.SIGTERM)
    assert instance.wait(20) == 0
    with closing(SQLiteStore("jobs.db")) as store:
        assert [(run.status, run.released) for run in store.runs("work")] == [("running", True)]


@pytest.fixture
def start_crontab(start_python):
    def start(database="shop", **variables):
        file = Path(f"{database}.crontab")
        if not file.exists():
            file.write_text(f"DB={database}\n# leaselib: catch_up=0\n@yearly /bin/backup $DB")
        variables = {"LOGNAME": "alice", "HOME": "/home/alice", **variables}
        return start_python("-m", "leaselib", "cron", "sqlite:///jobs.db", file, "--tz=UTC", **variables)

    return start


def wait_for_registration():
    with closing(SQLiteStore("jobs.db")) as store:
        until(lambda: any(instance.jobs for instance in store.instances()), "an instance has registered its job")


def test_same_line_with_other_variables_is_reported(start_crontab):
    start_crontab("shop")
    wait_for_registration()
    warning = next(line for line in start_crontab("blog").stderr if "WARNING" in line)
    assert "'crontab.alice." in warning
    assert "its own namespace" in warning


@pytest.mark.parametrize(
    ("variables", "cause"), [({"LOGNAME": "bob"}, "user 'alice'"), ({"HOME": "/"}, "another HOME")]
)
def test_same_line_of_another_owner_is_refused(start_crontab, variables, cause):
    first = start_crontab()
    wait_for_registration()
    second = start_crontab(**variables)
    [error] = second.communicate(timeout=30)[1].splitlines()
    assert (first.poll(), second.returncode) == (None, 2)
    assert cause in error
    assert "?namespace=" in error


def test_one_of_two_owners_that_start_together_is_refused(start_crontab):
    instances = [start_crontab(), start_crontab(LOGNAME="bob")]
    until(lambda: any(instance.poll() for instance in instances), "one has exited", 40)
    assert {instance.poll() for instance in instances} == {None, 2}


@pytest.mark.parametrize(
    ("target", "last_line"),
    [
        ("app:jobs", "jobs.start()"),
        ("./app.py:create()", "create = lambda: jobs"),
        ("app:jobs", "jobs.run_forever()"),
    ],
)
def test_worker_runs_until_sigterm_and_hands_over(start_python, target, last_line):
    Path("app.py").write_text(PROGRAM + last_line)
    worker = start_python("-m", "leaselib", "worker", target)
    until(lambda: read("started"), "the job has started")
    worker.terminate()
    assert worker.wait(20) == 0
    with closing(SQLiteStore("jobs.db")) as store:
        assert [run.released for run in store.runs("work")] == [True]


ENDLESS_IMPORT = """
from leaselib import Scheduler
scheduler = Scheduler("sqlite:///jobs.db")

class Total(int):
    pass

def double(number):
    return Total(2 * number)

@scheduler.every(days=3000, run_on_start=True, jitter=0)
def work(ctx):
    import app
    return ctx.call(double, 21)

scheduler.run_forever()
"""


@pytest.mark.parametrize(
    "arguments",
    [
        "-m leaselib worker app",
        "-m leaselib worker outer",
        "outer.py",
    ],
)
def test_handlers_can_use_a_module_that_runs_forever_while_it_is_imported(start_python, arguments):
    Path("app.py").write_text(ENDLESS_IMPORT)
    Path("outer.py").write_text("from app import scheduler")
    start_python(*arguments.split())
    with closing(SQLiteStore("jobs.db")) as store:
        assert ended_run(store).result == 42


@pytest.mark.skipif(sys.platform != "linux", reason="This needs Linux.")
def test_crontab_as_pid_1_collects_daemons(start_python, tmp_path):
    container = ["unshare", "--pid", "--fork", "--kill-child"]
    if not shutil.which("unshare") or subprocess.run([*container, "true"], check=False).returncode != 0:
        container = []  # Imitate PID 1 with a subreaper, which inherits orphans in the same way.
    program = (
        "import os, signal, sys; from leaselib.cli import main; from leaselib._system.subprocesses import posix\n"
        "if os.getpid() != 1: posix._adopt_orphans(); os.getpid = lambda: 1\n"
        "main(['cron', 'sqlite:///jobs.db', 'crontab', '--tz=UTC'])"
    )
    Path("daemon").write_text("echo $$ > daemon.pid; until [ -e go ]; do sleep 0.05; done")
    Path("crontab").write_text(
        f"HOME={tmp_path}\n# leaselib: name=work catch_up=400d\n@yearly setsid sh daemon > /dev/null 2>&1 & sleep 0.3\n"
        "# leaselib: name=watch catch_up=400d\n"
        "@yearly until [ -e go -a -s daemon.pid ] && ! kill -0 $(cat daemon.pid); do sleep 0.05; done\n"
    )
    start_python(
        "-c", "import os, sys; os.execvp(sys.argv[1], sys.argv[1:])", *container, sys.executable, "-c", program
    )
    with closing(SQLiteStore("jobs.db")) as store:
        try:
            assert ended_run(store).status == "success"
        finally:
            Path("go").touch()
        assert ended_run(store, "watch").status == "success"  # A zombie would still accept signals.


@pytest.mark.parametrize("hard_limit", [76, 1024])
def test_crontab_with_more_commands_than_open_files_runs_them_all(start_python, hard_limit):
    jobs = [f"job{number}" for number in range(40)]
    lines = (f"# leaselib: name={job} catch_up=400d jitter=0\n@yearly sleep 0.2\n" for job in jobs)
    Path("crontab").write_text("".join(lines))
    program = (
        f"import resource; resource.setrlimit(resource.RLIMIT_NOFILE, (40, {hard_limit}))\n"
        "from leaselib.cli import main; main(['cron', 'sqlite:///jobs.db', 'crontab', '--tz=UTC'])"
    )
    instance = start_python("-c", program)
    with closing(SQLiteStore("jobs.db")) as store:
        assert {ended_run(store, job).status for job in jobs} == {"success"}
    instance.terminate()
    assert ("allows only 2 commands" in instance.communicate()[1]) is (hard_limit == 76)
