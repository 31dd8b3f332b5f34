"""The guard process: starts one command, relays its output, and kills it when the instance's orders say so.

An *order* from the instance says when to end the command, and a *report* is any message that the guard sends back.
A command's *first process* is the one that the guard starts. A process is *detached* if it has left the command's
session, as a daemon does. *Leftovers* are the processes of the session that outlive the first.

The main thread never reads or writes a pipe while the command runs, so a frozen instance cannot block it. The guard
runs without site-packages and without `leaselib/__init__.py`. Keep its imports few: every command waits for them.
"""

import os
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from functools import partial
from typing import IO, NoReturn

from leaselib._system.subprocesses import messages
from leaselib._system.subprocesses.messages import Cause, CommandSpec, Ending, Kind, Order
from leaselib._util import clock, threads, waits

if sys.platform == "win32":
    from leaselib._system.subprocesses.windows import ProcessGroup
else:
    from leaselib._system.subprocesses.posix import ProcessGroup

POLL_INTERVAL_MS = 100
"""How often the guard checks the deadline, and whether the instance is alive. It polls the deadline because a long wait
would not count the time of a system suspend. It polls the instance because that can die without closing its pipe."""
EXIT_POLL_INTERVAL_MS = 20
LEFTOVER_GRACE_MS = 1_000
"""How long other processes may run after the first has exited, before they are killed or reported."""
STOP_ORDER_WAIT_MS = 1_000
"""How long to wait for an order with `stopping`, if the command exits after the guard has received a stop signal."""
SURVIVOR_WAIT_MS = 10_000
"""How long to wait for killed processes other than the first. They may belong to another user."""
DRAIN_ROUNDS = 50
"""How many times to wait 10 ms for the end of each output pipe, once the command is gone."""
CHUNK_BYTES = 64 * 1024
KILL_NOW = Order(kill_at_ms=0)


class Guard:
    """Supervises one command for the parent process."""

    def __init__(self, orders: IO[bytes], reports: IO[bytes]) -> None:
        self._instance_pid = os.getppid()
        self._orders = orders
        self._reports = reports
        self._reports_lock = threading.Lock()
        self._changed = waits.Event()
        self._order = KILL_NOW
        self._relays: list[threading.Thread] = []
        self._got_stop_signal = False
        self._report_leftovers_at_ms: float | None = None

    def handle_signals(self) -> None:
        """Survive stop signals, which a service manager may send to every process. The instance stops the command."""
        if sys.platform != "win32":
            # Unlike SIG_IGN, a handler is not inherited by the command.
            for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR2):
                signal.signal(number, self._on_stop_signal)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # If it is ignored, exit statuses are lost.
            signal.pthread_sigmask(signal.SIG_SETMASK, ())

    def _on_stop_signal(self, *_: object) -> None:
        self._got_stop_signal = True

    def run(self) -> None:
        """Run the requested command and report how it ended. Raise EOFError if no request arrives."""
        spec = CommandSpec(*messages.decode(messages.receive(self._orders)[1]))
        _, input_data = messages.receive(self._orders)
        self._receive_order()
        if self._order.terminate or self._remaining_ms() <= 0:
            self._report(Kind.ENDED, messages.encode(Ending(returncode=1, cause=self._cause_of_kill())))
            return
        if spec.is_job and sys.platform != "win32":
            for number in (signal.SIGTERM, signal.SIGINT):
                signal.signal(number, signal.SIG_IGN)  # The command inherits this.
        try:
            group = self._start(spec, input_data)
        except OSError as error:
            details = (error.errno, error.strerror, error.filename, getattr(error, "winerror", None))
            self._report(Kind.REFUSED, messages.encode(details))
            return
        ending = self._supervise(group, spec)
        self._drain_output()
        self._report(Kind.ENDED, messages.encode(ending))

    def _start(self, spec: CommandSpec, input_data: bytes) -> ProcessGroup:
        result_reader, result_writer = os.pipe() if spec.result_pipe else (None, None)
        group = ProcessGroup(
            spec.args,
            result_writer,
            env=spec.env,
            cwd=spec.cwd,
            shell=spec.shell,
            stdin=subprocess.PIPE if input_data else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT if spec.merge_stderr else subprocess.PIPE,
        )
        process = group.process
        try:
            self._report(Kind.STARTED, messages.encode(process.pid))  # The pipe is empty, so this cannot block.
            threads.spawn("wait", partial(group.wait, self._changed.set))
            threads.spawn("orders", self._follow_orders)
            if process.stdin is not None:
                threads.spawn("input", partial(_feed, process.stdin, input_data))
            for kind, pipe in ((Kind.STDOUT, process.stdout), (Kind.STDERR, process.stderr)):
                if pipe is not None:
                    self._start_relay(kind, pipe.fileno())
            if result_reader is not None and result_writer is not None:
                os.close(result_writer)
                self._start_relay(Kind.RESULT, result_reader)
        except BaseException:
            group.kill(detached=True)
            raise
        return group

    # Supervision

    def _supervise(self, group: ProcessGroup, spec: CommandSpec) -> Ending:
        """Return once all processes of the command are gone.

        Detached processes, such as daemons, may remain if the command exits by itself. If the command is terminated or
        its deadline passes, they are ended too, provided that the guard can find them.

        If the first process succeeds, the others may be the actual work, as after `backup &`, so `awaits_leftovers`
        waits for them. If it fails, they are probably helpers that it could not end, and must not delay the failure.
        """
        awaits_leftovers = not spec.result_pipe  # A function, unlike a program, has done its work when it returns.
        cause: Cause = "exited"
        signal_at_remaining_ms: list[float] = []  # When to send the two signals that `interruption` expects.
        while group.process.returncode is None or (
            awaits_leftovers and cause == "exited" and self._keep_waiting_for_leftovers(group)
        ):
            if self._order.terminate and cause == "exited":
                cause = "terminated"
                if spec.is_job and sys.platform != "win32":
                    signal_at_remaining_ms = [self._remaining_ms(), self._remaining_ms() / 10]
                else:
                    group.terminate()
            if signal_at_remaining_ms and 0 < self._remaining_ms() <= signal_at_remaining_ms[0]:
                del signal_at_remaining_ms[0]
                with suppress(ProcessLookupError):
                    os.kill(group.process.pid, signal.Signals[messages.INTERRUPT_SIGNAL])
            if self._remaining_ms() <= 0:
                return self._kill(group, self._cause_of_kill(), detached=True)
            self._sleep(min(self._remaining_ms(), POLL_INTERVAL_MS))
        if cause == "exited" and self._got_stop_signal and self._await_stop_order():
            # A service manager has probably signalled the command too, so its exit status is the result of the stop.
            cause = "terminated"

        # The first process has exited. If it did so by itself, any leftovers get `LEFTOVER_GRACE_MS`. If it was
        # terminated, they get until the order's `kill_at_ms`, because a shell exits on SIGTERM before its children.
        leftovers_end_ms = clock.SYSTEM.boot_ms() + LEFTOVER_GRACE_MS
        while not group.is_empty(detached=cause != "exited"):
            if self._remaining_ms() <= 0:
                return self._kill(group, cause, detached=True)
            if cause == "exited" and clock.SYSTEM.boot_ms() >= leftovers_end_ms:
                return self._kill(group, cause, detached=False)
            self._sleep(min(self._remaining_ms(), EXIT_POLL_INTERVAL_MS))
        return Ending(group.process.returncode, cause)

    def _keep_waiting_for_leftovers(self, group: ProcessGroup) -> bool:
        """Return whether the first process has succeeded and left others. Report them once, after the grace period."""
        if group.process.returncode != 0 or group.is_empty(detached=False):
            return False
        now_ms = clock.SYSTEM.boot_ms()
        if self._report_leftovers_at_ms is None:
            self._report_leftovers_at_ms = now_ms + LEFTOVER_GRACE_MS
        elif now_ms >= self._report_leftovers_at_ms:
            report = partial(self._report, Kind.WAITING, messages.encode(group.names()))
            with suppress(RuntimeError):  # If no thread can be started, the next poll tries again.
                self._relays.append(threads.spawn("report", report))
                self._report_leftovers_at_ms = float("inf")
        return True

    def _await_stop_order(self) -> bool:
        """Wait briefly for an order that says that the handler has been told to stop, and return whether one came."""
        give_up_ms = clock.SYSTEM.boot_ms() + STOP_ORDER_WAIT_MS
        while not self._order.stopping and self._remaining_ms() > 0 and clock.SYSTEM.boot_ms() < give_up_ms:
            self._sleep(min(self._remaining_ms(), EXIT_POLL_INTERVAL_MS))
        return self._order.stopping

    def _kill(self, group: ProcessGroup, cause: Cause, *, detached: bool) -> Ending:
        give_up_ms = clock.SYSTEM.boot_ms() + SURVIVOR_WAIT_MS
        while True:
            group.kill(detached=detached)
            is_empty = group.is_empty(detached=detached)
            returncode = group.process.returncode
            if returncode is not None and (is_empty or clock.SYSTEM.boot_ms() >= give_up_ms):
                return Ending(returncode, cause, killed_leftovers=cause == "exited", has_survivors=not is_empty)
            self._sleep(EXIT_POLL_INTERVAL_MS)

    def _cause_of_kill(self) -> Cause:
        return "terminated" if self._order.terminate else "expired"

    def _remaining_ms(self) -> float:
        """Return the time until the command must be killed."""
        # Check whether the instance has died. The pipe of orders may not show that, because a fork can keep it open.
        if sys.platform != "win32" and os.getppid() != self._instance_pid:
            return 0
        kill_at_ms = self._order.kill_at_ms
        return float("inf") if kill_at_ms is None else kill_at_ms - clock.SYSTEM.boot_ms()

    def _sleep(self, duration_ms: float) -> None:
        self._changed.wait(duration_ms / 1000)
        self._changed.clear()

    # Pipes

    def _receive_order(self) -> None:
        self._order = Order(*messages.decode(messages.receive(self._orders)[1]))
        self._changed.set()

    def _follow_orders(self) -> None:
        with suppress(EOFError, OSError):
            while True:
                self._receive_order()
        self._order = KILL_NOW
        self._changed.set()

    def _start_relay(self, kind: Kind, fd: int) -> None:
        def relay() -> None:
            while chunk := os.read(fd, CHUNK_BYTES):
                self._report(kind, chunk)

        self._relays.append(threads.spawn("relay", relay))

    def _drain_output(self) -> None:
        """Relay what is left in the pipes. Do not wait long, because a daemon may keep them open."""
        for relay in self._relays:
            for _ in range(DRAIN_ROUNDS):
                # A relay holds this lock while it waits for a slow instance to read. Wait for the lock first, so that
                # this time does not use up `DRAIN_ROUNDS`.
                with self._reports_lock:
                    pass
                relay.join(0.01)

    def _report(self, kind: Kind, payload: bytes) -> None:
        with self._reports_lock, suppress(OSError):  # The instance is gone.
            messages.send(self._reports, kind, payload)


def _feed(pipe: IO[bytes], data: bytes) -> None:
    with suppress(OSError), pipe:  # The command need not read its input.
        pipe.write(data)


def main() -> NoReturn:
    """Run the guard on the standard streams."""
    guard = Guard(sys.stdin.buffer, sys.stdout.buffer)
    guard.handle_signals()
    waits.Waker().start(threads.spawn)
    with suppress(EOFError):
        guard.run()
    os._exit(0)  # A normal exit would wait for the streams that other threads are blocked on.
