"""Control one process of a cluster."""

import itertools
import json
import signal
import subprocess
import time

import psutil

from tests.support.cluster.timing import SLACK_S, STOP_FLUSH_S


class Instance:
    """A child process. The methods that signal it or wait for its exit return the monotonic time of that event."""

    def __init__(self, cluster, popen, conf, stderr):
        self.popen = popen
        self.pid = popen.pid
        self.conf = conf
        self.stderr = stderr
        self._cluster = cluster
        self._command_ids = itertools.count()

    def alive(self):
        return self.popen.poll() is None

    def kill(self):
        killed_at = time.monotonic()
        self._cluster.killed.add(self.pid)
        self.popen.kill()
        self.popen.wait()
        return killed_at

    def freeze(self):
        """Suspend the process, but never inside a SQLite transaction, which would block every instance."""
        process = psutil.Process(self.pid)
        while True:
            self.popen.send_signal(signal.SIGSTOP)
            self._cluster.until(lambda: process.status() == psutil.STATUS_STOPPED, "the process to be suspended")
            if self._cluster.store_is_free():
                return time.monotonic()
            self.thaw()

    def thaw(self):
        thawed_at = time.monotonic()
        self.popen.send_signal(signal.SIGCONT)
        return thawed_at

    def terminate(self):
        """Send SIGTERM, and record the deadline by which the scheduler must have stopped."""
        if self.conf.get("then") == "forever":
            self._cluster.until(lambda: not self.alive() or self._cluster.facts("up", pid=self.pid), "startup")
        sent_at = time.monotonic()
        within_s = self.conf["options"]["stop_timeout"] + STOP_FLUSH_S + SLACK_S
        self._cluster.stopping.append({"t": sent_at, "fact": "stopping", "pid": self.pid, "within_s": within_s})
        self.popen.send_signal(signal.SIGTERM)
        return sent_at

    def wait_exit(self, within_s=10, status=0):
        """Assert that the process exits in time and with the given status."""
        try:
            actual = self.popen.wait(within_s)
        except subprocess.TimeoutExpired:
            raise AssertionError(
                f"Process {self.pid} did not exit in {within_s:.2f} s; {self._cluster.output()}"
            ) from None
        assert actual == status, f"Process {self.pid} exited with status {actual}; {self._cluster.output()}"
        return time.monotonic()

    def call(self, command, **arguments):
        """Send one of `instance_program.COMMANDS` and return its result."""
        return self.wait_reply(self.send(command, **arguments))

    def send(self, command, **arguments):
        """Send a command without waiting for it, and return its ID."""
        if command == "add":
            self._cluster.record_options([arguments["job"]], self.conf["options"])
        command_id = next(self._command_ids)
        line = json.dumps({"id": command_id, "do": command, **arguments})
        self.popen.stdin.write(f"{line}\n".encode())
        self.popen.stdin.flush()
        return command_id

    def wait_reply(self, command_id):
        return self._cluster.wait("answer", pid=self.pid, id=command_id)["answer"]
