"""Run the project of `programs.py` under a host, and read what its jobs, requests and tasks have recorded."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import leaselib
from tests.support.hosts.web import responds
from tests.support.processes import signal_group
from tests.support.servers.ports import free_port
from tests.support.waiting import until
from tests.system.host_safety.programs import PROGRAMS

FORK_WARNING = "runs jobs and also forks child processes"
CHECKOUT = Path(leaselib.__file__).parents[1]


class Site:
    def __init__(self, folder, style, apps="", programs=PROGRAMS, checkout=CHECKOUT):
        self.folder = folder
        self.checkout = checkout
        self.port = free_port()
        for name, source in {**programs, "facts": "", "log": ""}.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(source, "utf-8")
        self.environment = {
            **os.environ,
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": f"{folder}{os.pathsep}{checkout}",
            "HOME": str(folder),
            "FACTS": str(folder / "facts"),
            "STORE": f"sqlite:///{folder}/jobs.db",
            "PORT": str(self.port),
            "STYLE": style,
            "APPS": apps,
        }
        if "django" in style:
            self.environment["DJANGO_SETTINGS_MODULE"] = "settings"

    def run_without_jobs(self, *arguments):
        environment = {**self.environment, "LEASELIB_DISABLED": "1"}
        subprocess.run([sys.executable, *arguments], cwd=self.folder, env=environment, check=True)

    @contextlib.contextmanager
    def hosted_by(self, command):
        words = [word.format(python=sys.executable, **self.environment) for word in command.split()]
        with (
            (self.folder / "log").open("a") as log,
            subprocess.Popen(
                words, cwd=self.folder, env=self.environment, stdout=log, stderr=log, start_new_session=True
            ) as process,
        ):
            try:
                yield process
            finally:
                process.terminate()
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(5)
                signal_group(process.pid, signal.SIGKILL)
                print(self.log()[-5000:])  # pytest shows this if the test fails.

    def log(self):
        return (self.folder / "log").read_text()

    def facts(self, kind):
        complete_lines = (self.folder / "facts").read_text().split("\n")[:-1]
        return [fact for fact in map(json.loads, complete_lines) if fact["kind"] == kind]

    def pids(self, kind):
        return {fact["pid"] for fact in self.facts(kind)}

    def request_until(self, condition, what):
        return until(lambda: responds(self.port) and condition(), what, 50)

    def wait_for_new_worker(self, old_pids=frozenset()):
        """Send requests until another process has both answered one and run a job."""
        self.request_until(lambda: self.pids("request") & self.pids("exit") - old_pids, "a worker to run jobs")

    def harmed_requests(self):
        return [fact for fact in self.facts("request") if fact["harmed"]]

    def exit_statuses(self):
        return {fact["status"] for fact in self.facts("exit")}
