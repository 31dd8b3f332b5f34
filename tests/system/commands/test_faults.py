"""In 100 crashes, freezes and partitions, the commands of two attempts never overlap.

Half of the faults hit an instance that has been told to stop and is waiting for its command.

Each command takes a file lock that its child inherits, so the next attempt sees any process that is left.
"""

import logging
import multiprocessing.connection
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from leaselib import Scheduler, open_store
from tests.support.cluster import CLUSTER_STORES
from tests.support.programs import PROJECT_ROOT, require_program
from tests.support.servers.proxy import Proxy
from tests.support.waiting import until
from tests.system.commands.helpers import POSIX_ONLY, read

pytestmark = [pytest.mark.system, pytest.mark.slow, POSIX_ONLY]

JOBS = 10
FAULTS_PER_JOB = 10
FAULTS = ("kill", "freeze", "partition")
# Starting a process polls all others. If two threads poll one that has exited, multiprocessing reports exit code 255.
POLLING = threading.Lock()
COMMAND = """
trap '' TERM
exec 9> $LEASELIB_JOB.lock
if flock -n 9; then state=alone; else state=overlap; fi
sleep 120 &
echo {instance} $LEASELIB_ATTEMPT $state >> $LEASELIB_JOB.journal
wait
"""


def serve(url, job, instance, folder):
    logging.disable()
    options = {"lease": 2, "heartbeat": 0.4, "max_attempts": 1000, "catch_up": 3650 * 86400, "jitter": 0}
    scheduler = Scheduler(url, stop_timeout=600, **options)

    @scheduler.every(days=3650, name=job)
    def work(ctx):
        def report_stop():
            ctx.signal.wait()
            if ctx.abort_reason == "stopping":
                Path(folder, f"{job}.{ctx.attempt}.stopping").touch()

        threading.Thread(target=report_stop, daemon=True).start()
        ctx.run(COMMAND.format(instance=instance), shell=True, cwd=folder)

    scheduler.run_forever()


class Instance:
    """A process that has one job, and reaches the store through a proxy of its own."""

    def __init__(self, url, job, number):
        address = urlsplit(url)
        self.proxy = Proxy((address.hostname, address.port))
        self.arguments = (url.replace(f":{address.port}", f":{self.proxy.port}"), job, number, Path.cwd())
        self.start()

    def start(self):
        self.process = multiprocessing.get_context("forkserver").Process(target=serve, args=self.arguments)
        with POLLING:
            self.process.start()

    def wait(self):
        """Wait for the process to exit, and return its exit code."""
        assert multiprocessing.connection.wait([self.process.sentinel], 30)
        with POLLING:
            return self.process.exitcode

    def kill(self):
        self.process.kill()
        self.wait()

    def close(self):
        self.kill()
        self.proxy.close()

    def send(self, number):
        with suppress(ProcessLookupError):  # A stopping instance exits if the load has cost it the lease.
            os.kill(self.process.pid, number)

    def inject(self, fault):
        """Start a fault, and return the function that ends it."""
        if fault == "kill":
            self.kill()
            return self.start
        if fault == "freeze":
            self.send(signal.SIGSTOP)
            return lambda: self.send(signal.SIGCONT)
        self.proxy.hold()
        return self.proxy.go_on


def journal(job):
    return [line.split() for line in read(f"{job}.journal").split("\n")[:-1]]


def break_runner(job, instances, fault, *, while_stopping):
    """Inject a fault into the instance that runs the job, until the next attempt's command has started."""
    before = until(lambda: journal(job), "all processes have started, and then the first command", within_s=60)
    number, attempt, _ = before[-1]
    instance = instances[int(number)]
    if while_stopping:
        instance.process.terminate()
        until(
            lambda: Path(f"{job}.{attempt}.stopping").exists() or len(journal(job)) > len(before),
            "the instance is stopping, unless the load has already cost it the lease",
        )
    repair = instance.inject(fault)
    until(lambda: len(journal(job)) > len(before), f"the takeover after a {fault}")
    repair()
    if while_stopping and fault != "kill":
        assert instance.wait() == 0
        instance.start()


def run_faults(url, index):
    job = f"job-{index}"
    with ExitStack() as stack:
        instances = [stack.enter_context(closing(Instance(url, job, number))) for number in range(2)]
        for step in range(FAULTS_PER_JOB):
            break_runner(job, instances, FAULTS[(index + step) % len(FAULTS)], while_stopping=step % 2 == 1)
    return journal(job)


@pytest.mark.timeout(300)
def test_commands_of_two_attempts_never_overlap(tmp_path, monkeypatch):
    require_program("flock")
    monkeypatch.setenv("PYTHONPATH", str(PROJECT_ROOT))  # The server preloads modules, so that restarts are fast.
    multiprocessing.set_forkserver_preload([__name__, "leaselib.stores.redis", "leaselib._engine.runtime.engine"])
    with CLUSTER_STORES["redis"](tmp_path) as url, closing(open_store(url)) as store, ThreadPoolExecutor(JOBS) as pool:
        store.ping()
        journals = list(pool.map(run_faults, [url] * JOBS, range(JOBS)))
    for lines in journals:
        attempts = [int(attempt) for _, attempt, _ in lines]
        assert len(attempts) > FAULTS_PER_JOB
        assert attempts == sorted(set(attempts))
        assert {state for _, _, state in lines} == {"alone"}
