"""Complete a fixed set of runs while runner processes kill or freeze themselves at random points.

Usage: python -m tests.transactions.postgres.crash_program URL. The program prints one line for each notable event.
"""

import itertools
import os
import random
import signal
import sys
import time
from contextlib import closing

import psycopg

from leaselib import PostgresStore, StoreError
from tests.support.stores.sql_stores import MS, current_slot

JOBS = [f"job{number}" for number in range(10)]
RUNS_PER_JOB = 10
RUNNERS = 4
FAULT_PROBABILITY = 0.18
FAULT_POINTS = ("before confirm", "before effect", "after effect", "before commit", "after commit")
FAULT_SIGNALS = (signal.SIGKILL, signal.SIGSTOP)
FREEZE_DURATIONS_S = (0.05, 0.2, 0.6, 0.9)
CLAIM_OPTIONS = {"lease": 0.4, "max_attempts": 10**6, "max_late": 10**6}


def report(event):
    os.write(sys.stdout.fileno(), f"{event}\n".encode())


def maybe_fail(point):
    if random.random() < FAULT_PROBABILITY:
        fault = random.choice(FAULT_SIGNALS)
        report(f"{fault.name} {point}")
        os.kill(os.getpid(), fault)


def handle(url, store, run):
    with psycopg.connect(url) as connection:
        maybe_fail("before confirm")
        if not store.confirm(connection, run.job, run.slot, run.token):
            report("confirm refused")
            return
        maybe_fail("before effect")
        connection.execute("INSERT INTO effects VALUES (%s)", (run.token,))
        maybe_fail("after effect")
        assert store.finish_in_transaction(connection, run.job, run.slot, run.token)
        maybe_fail("before commit")
    maybe_fail("after commit")


def work(url, first_slot):
    """Claim each job's slots in order until all of them have finished."""
    store = PostgresStore(url)
    pending = {job: [first_slot + number * MS for number in range(RUNS_PER_JOB)] for job in JOBS}
    observed_attempts = {}
    while jobs := [job for job in JOBS if pending[job]]:
        job = random.choice(jobs)
        token = str(random.random())
        takeover_of = observed_attempts.pop(job, None)
        try:
            response = store.claim(job, pending[job][0], token, "runner", takeover_of=takeover_of, **CLAIM_OPTIONS)
        except StoreError as error:
            if not error.transient:
                raise
            continue
        if response.outcome == "won":
            report(response.run.reason)
            handle(url, store, response.run)
        elif response.outcome == "running":
            observed_attempts[job] = response.run.attempt
            time.sleep(0.02)
        elif response.outcome == "finished":
            pending[job].pop(0)
        else:
            assert response.outcome == "gone", response


def start_runner(url, first_slot, seed):
    pid = os.fork()
    if pid == 0:
        random.seed(seed)
        work(url, first_slot)
        os._exit(0)
    return pid


def supervise(url):
    """Replace killed runners and resume frozen ones until all have exited."""
    random.seed(0)
    with closing(PostgresStore(url)) as store:
        first_slot = current_slot(store)
    seeds = itertools.count(1)
    runners = {start_runner(url, first_slot, next(seeds)) for _ in range(RUNNERS)}
    resume_at = {}
    while runners:
        pid, status = os.waitpid(-1, os.WNOHANG | os.WUNTRACED)
        if pid and os.WIFSTOPPED(status):
            resume_at[pid] = time.monotonic() + random.choice(FREEZE_DURATIONS_S)
        elif pid:
            runners.remove(pid)
            if os.WIFSIGNALED(status):
                runners.add(start_runner(url, first_slot, next(seeds)))
        for frozen, due in list(resume_at.items()):
            if due <= time.monotonic():
                del resume_at[frozen]
                os.kill(frozen, signal.SIGCONT)
        time.sleep(0.002)


if __name__ == "__main__":
    supervise(sys.argv[1])
