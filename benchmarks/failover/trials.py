"""Run the instances of a library, inflict a fault on them, and keep the journal of each trial."""

import contextlib
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.common import BENCHMARKS, PROJECT, store_url

from failover.programs import FASTEST_STOP_TIMEOUT_S, JOBS, LIBRARIES, STEP_S, record
from failover.results import FAULTS, Case, Journal, Results

PACKAGES = [package for library in LIBRARIES.values() for package in library.packages]
STEPS_BEFORE_FAULT = 5
GRACE_PERIOD_S = 30
RESTART_DELAY_S = 2
PHASE_SPREAD_S = 5
"""The rounds spread the fault over this period, so that it meets the libraries' timers at different points."""
STAGGER_S = 6
STAGGER_HELP = "Start a failover trial every this many seconds."
TIMEOUT_S = 300
JOURNALS_HELP = "Keep the journals and logs of failover trials in this folder, and reuse the finished trials in it."
Instance = list[subprocess.Popen[bytes]]


def kill(processes: Instance) -> None:
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.kill()  # It may not have created its group yet.
        process.wait()


class Trial:
    """The instances of one library, which suffer one fault."""

    def __init__(self, case: Case, folder: Path, url: str) -> None:
        self.case, self.folder, self.url = case, folder, url
        self.instances: dict[str, Instance] = {}

    def wait_for(self, what: str, condition: Callable[[Journal], object], interval_s: float = 0.25) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not condition(Journal(self.folder)):
            has_crashed = any(process.poll() is not None for group in self.instances.values() for process in group)
            if has_crashed or time.monotonic() > deadline:
                problem = "A process exited" if has_crashed else "The trial timed out"
                log = (self.folder / "log").read_text(errors="replace")[-2000:]
                raise RuntimeError(f"{problem} before {what}. The log ends:\n{log}")
            time.sleep(interval_s)

    def start(self, name: str) -> None:
        environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join([str(BENCHMARKS), str(PROJECT)]),
            "TZ": "UTC",
            "FAILOVER_FAULT": self.case.fault,
            "FAILOVER_URL": self.url,
            "FAILOVER_INSTANCE": name,
            "FAILOVER_SETTINGS": self.case.settings,
        }
        starts = len(Journal(self.folder).times("ready"))
        with (self.folder / "log").open("ab") as log:
            options = {"cwd": self.folder, "env": environment, "stdout": log, "stderr": log}
            for program in LIBRARIES[self.case.library].programs:
                code = f"import os; os.setpgrp(); from failover import programs; programs.{program.__name__}()"
                self.instances.setdefault(name, []).append(subprocess.Popen([sys.executable, "-c", code], **options))
        self.wait_for(f"instance {name} started", lambda journal: len(journal.times("ready")) > starts)

    def stop(self, processes: Instance) -> None:
        """Send SIGTERM, and SIGKILL when the instance has exited or the grace period is over."""
        # procrastinate cannot end a plain function, so a short grace period stands in for its stop timeout.
        is_short = (self.case.library, self.case.settings) == ("procrastinate", "fastest")
        deadline = time.monotonic() + (FASTEST_STOP_TIMEOUT_S if is_short else GRACE_PERIOD_S)
        for process in processes:
            process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            for process in processes:
                process.wait(deadline - time.monotonic())
        kill(processes)

    def start_again(self, name: str) -> None:
        time.sleep(RESTART_DELAY_S)
        self.start(name)

    def run(self, phase_s: float) -> None:
        self.start("a")
        self.wait_for("the jobs started", lambda journal: len(journal.times("waiting")) == len(JOBS))
        self.start("b")
        if self.case.fault == "replace":  # Here, b and c are the new instances. An idle old one would just exit.
            self.start("c")
        self.wait_for("the first tick", lambda journal: journal.times("tick"))
        time.sleep(phase_s)
        if len(Journal(self.folder).times("waiting")) > len(JOBS):
            raise RuntimeError("A job started again before the fault. The machine is too busy: raise --stagger.")
        (self.folder / "go").touch()
        time.sleep((STEPS_BEFORE_FAULT + 0.5) * STEP_S)
        record("load", os.getloadavg()[0], self.folder)
        record("fault", folder=self.folder)
        if self.case.fault == "kill":
            kill(self.instances.pop("a"))
        elif self.case.fault == "restart":
            kill(self.instances.pop("a"))
            self.start_again("a")
        elif self.case.fault == "replace":
            self.stop(self.instances.pop("a"))
        else:
            for name in ("a", "b"):
                self.stop(self.instances.pop(name))
                self.start_again(name)
        self.wait_for("the jobs ended", lambda journal: journal.is_decided(time.time()), interval_s=1)
        record("load", os.getloadavg()[0], self.folder)
        record("end", folder=self.folder)

    def close(self) -> None:
        for name in list(self.instances):
            kill(self.instances.pop(name))


TrialFactory = Callable[[Case, Path, str], Trial]


def run_trial(create: TrialFactory, case: Case, folder: Path, phase_s: float) -> None:
    try:
        with store_url(LIBRARIES[case.library].store) as url, contextlib.closing(create(case, folder, url)) as trial:
            trial.run(phase_s)
    except Exception as error:
        print(f"Failed {folder.name}: {error}", file=sys.stderr)  # The other trials continue.
    else:
        print(f"Finished {folder.name}", file=sys.stderr)


def all_cases(libraries: Iterable[str] = LIBRARIES, faults: Iterable[str] = FAULTS) -> list[Case]:
    return [Case(fault, name, each) for fault in faults for name in libraries for each in LIBRARIES[name].settings]


def trial_folder(journals: Path, case: Case, index: int) -> Path:
    return journals / f"{'-'.join(case)}-{index + 1}"


def load(rounds: int, journals: Path, cases: Iterable[Case]) -> Results:
    """Read the saved trials, or exit if any is unfinished."""
    results = {case: [Journal(trial_folder(journals, case, index)) for index in range(rounds)] for case in cases}
    if unfinished := sum(not trial.times("end") for trials in results.values() for trial in trials):
        sys.exit(f"{unfinished} trials in {journals} are unfinished. Measure again with --journals to add only those.")
    return results


def compare(
    rounds: int, journals: Path | None, cases: Sequence[Case], stagger_s: float, create: TrialFactory = Trial
) -> Results:
    """Run each case once per round. Starting a process takes most of a trial's CPU time, so stagger the trials."""
    with tempfile.TemporaryDirectory() as temporary:
        journals = journals or Path(temporary)
        with ThreadPoolExecutor(len(cases) * rounds) as pool:
            for index in range(rounds):
                for case in random.Random(index).sample(cases, len(cases)):  # This spreads the costly trials.
                    folder = trial_folder(journals, case, index)
                    if not Journal(folder).times("end"):
                        shutil.rmtree(folder, ignore_errors=True)
                        folder.mkdir(parents=True)
                        pool.submit(run_trial, create, case, folder, PHASE_SPREAD_S * index / rounds)
                        time.sleep(stagger_s)
        return load(rounds, journals, cases)
