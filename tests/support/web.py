"""Web projects that are made of a page's examples, and the programs that serve them. Used by the test's thread."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path

from leaselib import Run, open_store
from tests.support.waiting import until

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "leaselib" / "integrations" / "README.md").read_text("utf-8")
WAIT_S = 40.0

# Every Python process of a project imports this by itself, and writes down that it started a scheduler.
SITE = """
import os
from leaselib import Scheduler

start = Scheduler.start

def noted(self):
    with open(os.environ["STARTED"], "a") as file:
        print(os.getpid(), file=file)
    return start(self)

Scheduler.start = noted
"""


def examples(chapter: str) -> list[tuple[str, str]]:
    """The files that a chapter of the page shows: the name that a block's first line begins with, and the block."""
    text = re.split(r"^##+ ", PAGE.partition(f"# {chapter}\n")[2], maxsplit=1, flags=re.MULTILINE)[0]
    found = re.findall(r"^```python\n(# ([\w/.]+).*?)^```$", text, re.MULTILINE | re.DOTALL)
    assert found, f"the page has no examples in its chapter {chapter!r}"
    return [(name, block) for block, name in found]


def answers(port: int) -> bool:
    """Whether a server there answers a request, whatever it says."""
    try:
        urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=5).close()
    except urllib.error.HTTPError as error:
        error.close()
    except OSError:
        return False
    return True


def _python(arguments: Sequence[str]) -> list[str]:
    return [sys.executable, *(() if arguments[0].endswith(".py") else ("-m",)), *arguments]


class Project:
    """A folder with a program, and what is run there."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._started = folder / "started.txt"
        self.environment = {**os.environ, "PYTHONPATH": f"{folder}:{ROOT}", "STARTED": str(self._started)}
        self.write("sitecustomize.py", SITE)

    def write(self, name: str, text: str) -> None:
        """Writes a file, and the folder that it is in."""
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text, "utf-8")

    def run(self, *arguments: str, typed: str = "") -> str:
        """Runs a script, or a module as `python -m` does, to its end, and returns what it printed.

        Raises:
            AssertionError: it failed.
        """
        done = subprocess.run(
            _python(arguments),
            cwd=self.folder, env=self.environment, input=typed, capture_output=True, text=True, timeout=60, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    @contextlib.contextmanager
    def running(self, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
        """A script or a module at work, ended by SIGTERM with all that it started. What they print is in output.txt."""
        with (self.folder / "output.txt").open("ab") as output:
            process = subprocess.Popen(
                _python(arguments),
                cwd=self.folder, env=self.environment, stdout=output, stderr=output, start_new_session=True,
            )  # fmt: skip
            try:
                yield process
            finally:
                with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
                    os.killpg(process.pid, signal.SIGTERM)
                    process.wait(20)
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()

    def started(self) -> set[int]:
        """The processes that have started a scheduler so far."""
        return set(map(int, self._started.read_text().split())) if self._started.exists() else set()

    def ended_run(self, url: str, job: str) -> Run:
        """The first run of a job that has ended, awaited."""
        store = open_store(url)
        try:
            return until(
                lambda: next((run for run in reversed(store.runs(job)) if run.status != "running"), None),
                f"a run of {job}; output: {self.output()}",
                WAIT_S,
            )
        finally:
            store.close()

    def output(self) -> str:
        """The end of what servers have printed."""
        return (self.folder / "output.txt").read_text()[-3000:]
