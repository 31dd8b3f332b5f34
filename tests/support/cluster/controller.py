"""Start the processes of a cluster, wait for their facts, and check their history at the end."""

import contextlib
import json
import os
import signal
import sqlite3
import subprocess
import sys
import time

import psutil

from leaselib import open_store
from leaselib._util.clock import from_ms
from tests.support import history
from tests.support.cluster.checks import assert_invariants, unreported_slots
from tests.support.cluster.instance import Instance
from tests.support.cluster.journal import Journal
from tests.support.cluster.profiles import Profiles
from tests.support.cluster.stores import all_runs, start_audit
from tests.support.cluster.timing import LEASE_S, OPTIONS, SLACK_S, wall_ms
from tests.support.history import audit
from tests.support.plugins.deadlines import deadline
from tests.support.processes import has_exited
from tests.support.programs import PROJECT_ROOT
from tests.support.waiting import until

FORBIDDEN_OUTPUT = ("internal error", "fatal python error", "exception in thread", "exception ignored", "logging error")
"""Text that no instance may print, whatever faults a test injects."""


class Cluster:
    """Instances that share a store and a journal. Pass `own_server=True` to audit a server that no other test uses."""

    def __init__(self, url, folder, *, own_server=False):
        self.url = url
        self.folder = folder
        self.journal = Journal(folder / "journal")
        self.instances = []
        self.killed = set()  # IDs of killed processes, which cannot report how their runs ended.
        self.stopping = []  # A fact for each SIGTERM, with the time allowed for the shutdown.
        self.store = open_store(url)
        if hasattr(self.store, "create_schema"):
            self.store.create_schema()
        self._audit = start_audit(url, own_server=own_server)
        self._profiles = Profiles()
        self._excused = set()
        self._wall_minus_monotonic_ms = wall_ms() - time.monotonic() * 1000

    # Processes

    def make_config(self, jobs, options, **extra):
        """Return a configuration for `instance_program`."""
        options = {**OPTIONS, **options}
        self.record_options(jobs, options)
        conf = {"url": self.url, "journal": str(self.journal.path), "jobs": jobs, "options": options, **extra}
        if isinstance(self._audit, audit.RedisAudit):
            conf.setdefault("before_scripts", self._audit.script)
        return conf

    def record_options(self, jobs, scheduler_options):
        """Remember the effective options of jobs and handlers, which the invariants depend on."""
        for job in jobs:
            self._profiles.record(job, scheduler_options)

    def environment(self, conf, env):
        """Return the environment variables for a child process."""
        paths = [str(PROJECT_ROOT)]
        if env.get("PYTHONPATH"):
            paths.append(env["PYTHONPATH"])
        return {**os.environ, "LEASELIB_TEST": json.dumps(conf), **env, "PYTHONPATH": os.pathsep.join(paths)}

    def run(self, command, conf, env):
        """Start any command as a member of the cluster."""
        stderr = self.folder / f"stderr-{len(self.instances)}"
        with stderr.open("wb") as file:
            popen = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=file,
                stderr=file,
                env=self.environment(conf, env),
                cwd=self.folder,
            )
        instance = Instance(self, popen, conf, stderr)
        self.instances.append(instance)
        return instance

    def spawn(self, *jobs, then="forever", env=None, conf=None, **options):
        """Start an instance without waiting for it. `then` names one of `instance_program.SCENARIOS`."""
        conf = self.make_config(list(jobs), options, then=then, **(conf or {}))
        return self.run([sys.executable, "-m", "tests.support.instance_program"], conf, env or {})

    def boot(self, count, *jobs, **options):
        """Start several instances and wait until their schedulers are running."""
        instances = [self.spawn(*jobs, **options) for _ in range(count)]
        for instance in instances:
            self.wait("up", 20, pid=instance.pid)
        return instances

    def add(self, instances, *jobs, **job_fields):
        """Register jobs on running instances. A single job may be given as keyword arguments."""
        jobs = jobs or [job_fields]
        pending = [(instance, instance.send("add", job=job)) for instance in instances for job in jobs]
        for instance, command_id in pending:
            error = instance.wait_reply(command_id)
            assert error is None, error

    def instance_of(self, fact):
        return next(instance for instance in self.instances if instance.pid == fact["pid"])

    def unblock(self, job):
        """Let a job's waiting handlers return, on every live instance."""
        for instance in self.instances:
            if instance.alive():
                instance.send("unblock", name=job)

    def stop_all(self, within_s=6):
        """Send SIGTERM to every live instance and assert that each exits cleanly."""
        live = [instance for instance in self.instances if instance.alive()]
        for instance in live:
            instance.terminate()
        for instance in live:
            began = time.monotonic()
            exited = instance.wait_exit(5 * within_s)
            with deadline():
                assert exited - began <= within_s, f"Process {instance.pid} took {exited - began:.2f} s to exit."

    def output(self):
        """Return the end of the instances' output, for failure messages."""
        text = "".join(instance.stderr.read_text(errors="replace") for instance in self.instances)
        return f"stderr: {text[-3000:] or 'empty'}"

    # Facts and time

    def facts(self, fact=None, **filters):
        return self.journal.facts(fact, **filters)

    def events(self, name, **filters):
        return self.journal.facts("event", event=name, **filters)

    def until(self, condition, what, within_s=10):
        """Wait for a condition and return its value. On timeout, show the instances' output."""
        try:
            return until(condition, what, within_s)
        except AssertionError as error:
            raise AssertionError(f"{error}; {self.output()}") from None

    def wait(self, fact, within_s=10, count=1, **filters):
        """Wait for `count` matching facts and return the last of them."""
        self.until(lambda: len(self.facts(fact, **filters)) >= count, f"{count} x {fact} {filters}", within_s)
        return self.facts(fact, **filters)[count - 1]

    def wait_event(self, name, within_s=10, **filters):
        return self.wait("event", within_s, event=name, **filters)

    def wait_slots(self, job, slots_ms):
        """Wait for a start or skip of every slot. Slots on different instances can start out of order."""
        self.until(lambda: not unreported_slots(self.facts(), job, slots_ms), f"every slot of {job}", 15)

    def wait_until(self, monotonic_time):
        time.sleep(max(0.0, monotonic_time - time.monotonic()))

    def to_monotonic(self, unix_ms):
        return (unix_ms - self._wall_minus_monotonic_ms) / 1000

    # The store

    @property
    def file(self):
        """The path of the SQLite database, or None for other stores."""
        return self.url.partition(":///")[2] if self.url.startswith("sqlite") else None

    def store_is_free(self):
        """Return whether no process holds SQLite's write lock. A frozen client cannot block the other stores."""
        if self.file is None:
            return True
        try:
            with contextlib.closing(sqlite3.connect(self.file, timeout=0.1, isolation_level=None)) as database:
                database.execute("BEGIN IMMEDIATE")
                database.execute("ROLLBACK")
        except sqlite3.OperationalError:
            return False
        return True

    def stored(self, job, slot_ms):
        """Return the stored run of a slot."""
        run = self.store.get(job, from_ms(slot_ms))
        assert run is not None, f"{job} has no run at {slot_ms}"
        return run

    def wait_status(self, job, slot_ms, status):
        """Wait until a run has a final status, and return the run."""
        self.until(lambda: self.stored(job, slot_ms).status == status, f"status {status} of {job} at {slot_ms}", 5)
        return self.stored(job, slot_ms)

    def wait_heartbeat(self, job, slot_ms):
        lease_end = self.stored(job, slot_ms).lease_end
        self.until(lambda: self.stored(job, slot_ms).lease_end > lease_end, f"a heartbeat of {job}")

    # Final checks

    def history(self):
        """Return the journal and the stored runs, with the store's decisions if it is audited."""
        profiles = self._profiles.by_job(self.store)
        decisions = []
        if self._audit is not None:
            decisions = audit.decisions(self._audit.changes(), profiles, self.store.namespace)
        runs = all_runs(self.store)
        kills = [{"fact": "killed", "pid": pid} for pid in self.killed]
        clock_steps = [(step["t"], step["t"] + LEASE_S + SLACK_S) for step in self.facts("fault", kind="store-clock")]
        return history.History(decisions, self.facts() + kills + self.stopping, runs, profiles, clock_steps)

    def excuse(self, *invariant_ids, why):
        """Exempt invariants whose preconditions the test deliberately breaks."""
        assert why
        self._excused.update(invariant_ids)

    def close(self, *, check_invariants=True):
        """Kill all remaining processes, check the invariants if requested, and check the output."""
        for instance in self.instances:
            with contextlib.suppress(BrokenPipeError):
                instance.popen.stdin.close()
            if instance.alive():
                instance.kill()
        self._kill_descendants()
        with contextlib.closing(self.store), contextlib.closing(self.journal):
            if check_invariants:
                assert_invariants(self.history(), self._excused)
        output = self.output()
        assert not any(text in output.lower() for text in FORBIDDEN_OUTPUT), output

    def _kill_descendants(self):
        pids = {fact["pid"] for fact in self.facts()}
        for fact in self.facts("forked"):
            pids.update(fact.get("children", ()))  # These may not have written a fact yet.
        for pid in pids - {instance.pid for instance in self.instances}:
            with contextlib.suppress(OSError, psutil.Error):  # The process has already exited.
                if any(str(self.journal.path) in value for value in psutil.Process(pid).environ().values()):
                    os.kill(pid, signal.SIGKILL)
                    self.killed.add(pid)
                    until(lambda pid=pid: has_exited(pid), f"process {pid} to exit")
