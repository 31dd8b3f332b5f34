"""Count leaselib's function calls in all threads, on virtual time, and print them as JSON.

Usage: python -m tests.search.stress.calls EMPTY_FOLDER

The program imports leaselib only after virtual threads have been installed.
"""

import json
import sys
import time
from collections import Counter
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

from tests.support.clocks import virtual_threads

JOBS = 100
ONE_OFFS = 300

calls = Counter()


def count_call(frame, event, argument):
    if event == "call":
        calls[frame.f_code.co_filename, frame.f_code.co_name] += 1


class CountedThread(virtual_threads.Thread):
    def _run(self):
        sys.setprofile(count_call)
        super()._run()


@contextmanager
def measured(report, name, done):
    """Report the calls in the block by file, for each item that it adds to `done`."""
    import leaselib

    package = Path(leaselib.__file__).parent
    calls.clear()
    before = len(done)
    yield
    counted = calls.copy()
    report[name] = Counter()
    for (file, _), count in counted.items():
        if package in Path(file).parents:
            report[name][str(Path(file).relative_to(package))] += count / (len(done) - before)


def measure(folder):
    from leaselib import At, Scheduler

    report, runs, puts = {}, [], []

    def handler(user=None):
        time.sleep(0)  # Like a write to a file, this lets other threads run.
        runs.append(user)

    scheduler = Scheduler(f"sqlite:///{folder}/code.db", max_workers=10, jitter=0)
    for number in range(JOBS):
        scheduler.every(seconds=1, name=f"job{number}")(lambda: handler())
    with scheduler:
        time.sleep(2.5)
        runs_before, batches_before = len(runs), scheduler.health().store_calls
        with measured(report, "scheduled run", runs):
            time.sleep(3)
        report["runs per batch"] = (len(runs) - runs_before) / (scheduler.health().store_calls - batches_before)

    scheduler = Scheduler(f"sqlite:///{folder}/stored.db", max_workers=10, jitter=0)
    scheduler.handler("job")(handler)
    due = datetime.fromtimestamp(time.time(), UTC)
    with measured(report, "put_job", puts):
        for number in range(ONE_OFFS):
            puts.append(scheduler.put_job(f"job:{number}", "job", At(due), kwargs={"user": number}))
    runs.clear()
    with measured(report, "one-off", runs), scheduler:
        while len(runs) < ONE_OFFS:
            time.sleep(0.01)
    return report


if __name__ == "__main__":
    virtual_threads.Thread = CountedThread
    virtual_threads.MAX_DELAY_S = 0
    virtual_threads.KERNEL.delay_probability = 0
    virtual_threads.install(seed=0)
    sys.setprofile(count_call)
    print(json.dumps(measure(sys.argv[1])))
    virtual_threads.exit_process()
