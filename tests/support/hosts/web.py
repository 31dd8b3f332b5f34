"""Create web projects in a temporary directory, and run their commands and servers."""

import contextlib
import os
import signal
import subprocess
import sys
import urllib.error
import urllib.request

from leaselib import open_store
from tests.support.processes import signal_group
from tests.support.programs import PROJECT_ROOT
from tests.support.waiting import until

# Python imports sitecustomize at startup, so every process of a project records its calls to start().
# The garbage collector skips leaselib's modules, because scanning them takes a fifth of a short command's time.
SITECUSTOMIZE = """
import gc, os
gc.disable()
from leaselib import Scheduler
gc.freeze()
gc.enable()

original_start = Scheduler.start

def recording_start(self):
    with open(os.environ["STARTED_PIDS_FILE"], "a") as file:
        print(os.getpid(), file=file)
    return original_start(self)

Scheduler.start = recording_start
"""


def responds(port):
    """Return whether the local server on a port responds to a request, with any status."""
    try:
        urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=5).close()
    except urllib.error.HTTPError as error:
        error.close()
    except OSError:
        return False
    return True


def _python_command(arguments):
    if arguments[0].endswith(".py"):
        return [sys.executable, *arguments]
    return [sys.executable, "-m", *arguments]


class Project:
    """A directory with an application. `url` is the store that the application is expected to use."""

    def __init__(self, folder):
        self.folder = folder
        self.url = f"sqlite:///{folder}/jobs.db"
        self._pids_file = folder / "started.txt"
        self._pids_file.touch()
        self._output_file = folder / "output.txt"
        self.environment = {
            **os.environ,
            "PYTHONPATH": f"{folder}{os.pathsep}{PROJECT_ROOT}",
            "STARTED_PIDS_FILE": str(self._pids_file),
        }
        self.write("sitecustomize.py", SITECUSTOMIZE)

    def write(self, name, text):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, "utf-8")

    def append(self, name, text):
        with (self.folder / name).open("a", encoding="utf-8") as file:
            print(text, file=file)

    def run(self, *arguments, stdin="", succeeds=True, timeout=60):
        """Run a script or module, assert that it succeeds or fails as expected, and return its output."""
        result = subprocess.run(
            _python_command(arguments),
            cwd=self.folder,
            env=self.environment,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
        )
        output = result.stdout + result.stderr
        assert (result.returncode == 0) is succeeds, output
        return output

    @contextlib.contextmanager
    def running(self, *arguments):
        """Run a script or module in the background, and end its whole process group afterwards."""
        with self._output_file.open("ab") as output:
            process = subprocess.Popen(
                _python_command(arguments),
                cwd=self.folder,
                env=self.environment,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        try:
            yield process
        finally:
            signal_group(process.pid, signal.SIGTERM)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(20)
            signal_group(process.pid, signal.SIGKILL)
            process.wait()
            print(self.output())  # pytest shows this if the test fails.

    def started_pids(self):
        """Return the IDs of the processes that have called `Scheduler.start`."""
        return {int(pid) for pid in self._pids_file.read_text().split()}

    def wait_for_success(self, job):
        """Wait for the job's first finished run, assert that it succeeded, and return it."""
        with contextlib.closing(open_store(self.url)) as store:
            finished = until(lambda: [run for run in store.runs(job) if run.status != "running"], f"a run of {job}", 40)
        oldest = finished[-1]
        assert oldest.status == "success", oldest
        return oldest

    def output(self):
        """Return the latest output of the background processes."""
        return self._output_file.read_text()[-3000:]
