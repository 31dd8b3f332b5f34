"""The instance's side of a command: starts a guard, keeps its deadline current, and receives the output.

The *guard* is a helper process that runs the command, and kills it when the lease ends or the instance dies. The
instance sends it *orders*, which say when to kill the command, and receives *reports*. See the package's docstring.
"""

import io
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import IO, Any, NamedTuple, Protocol

from leaselib._system.subprocesses import messages
from leaselib._system.subprocesses.interpreter import find_python
from leaselib._system.subprocesses.messages import CommandSpec, Ending, Kind, Order
from leaselib._util import clock, threads, waits
from leaselib._util.fork_lock import without_forks
from leaselib._util.logs import LogLine
from leaselib.errors import Aborted, CommandError

POLL_INTERVAL_S = 0.05
ORPHAN_WAIT_MS = 1_000

# An empty module stands in for `leaselib`, whose `__init__.py` would multiply the time that the guard takes to start.
_GUARD_PROGRAM = (
    "import sys; package = sys.modules['leaselib'] = type(sys)('leaselib'); package.__path__ = [sys.argv[1]]; "
    "from leaselib._system.subprocesses.guard import main; main()"
)
_PACKAGE_FOLDER = str(Path(__file__).absolute().parents[2])

Sink = Callable[[bytes], object]


class Limits(NamedTuple):
    """How long the commands of an attempt may run.

    Attributes:
        deadline_ms: The lease deadline on the boot clock, or None if there is none to enforce.
        grace_ms: None while the commands may keep running. Once they must end, the time between SIGTERM and SIGKILL.
        stopping: Whether the handler has been told to stop. During `stop()`, this is usually set before `grace_ms` is,
            so that commands have time to finish.
    """

    deadline_ms: int | None
    grace_ms: int | None
    stopping: bool = False


class CommandOwner(Protocol):
    """The attempt on whose behalf a command runs.

    Attributes:
        running_commands: An event for each running command, which is set when the command is gone.
    """

    running_commands: list[threading.Event]

    def command_limits(self) -> Limits:
        """Return the current limits. Any thread may call this."""

    def expire(self) -> None:
        """Abort the attempt, because a guard saw its deadline pass."""

    def note_failed_command(self) -> None:
        """Record that a command has failed or timed out, and was not ended by an abort.

        The handler usually gets an exception from such a command. During `stop()`, an exception from the handler
        normally hands the run over. But if this method was called during the stop, the exception fails the run,
        because the stop did not cause the failure.
        """

    def aborted_error(self) -> Aborted:
        """Create the exception to raise in a handler that should stop."""

    def add_to_log_tail(self, line: LogLine) -> None:
        """Keep a line in the run's log tail, if the job has one."""


def supervise(
    owner: CommandOwner, spec: CommandSpec, input_data: bytes, sinks: Mapping[Kind, Sink], timeout_ms: int | None = None
) -> Ending:
    """Run a command under a guard, and pass its output to the sinks. No exit from here leaves the command running.

    Returns:
        How the command ended. The cause is `terminated` only if `timeout_ms` has passed.

    Raises:
        Aborted: The command was ended because the attempt must stop.
        OSError: The command could not be started.
        CommandError: The guard died.
    """
    orders = _OrderSender(owner, timeout_ms)
    with _registered(owner), _start_guard() as guard:
        assert guard.stdin is not None
        sender = None
        try:
            sender = threads.spawn("command", partial(orders.send_all, guard.stdin, spec, input_data))
            ending = _receive_reports(guard, spec, sinks)
        finally:
            orders.finished.set()
            _close(guard, sender)
    if ending.cause == "expired":
        owner.expire()
    # If the command has timed out, but the attempt is ending its commands anyway, report the abort. `grace_ms` is None
    # until the attempt ends its commands.
    ended_by_timeout = orders.timed_out and owner.command_limits().grace_ms is None
    was_cut_short = ending.cause != "exited"
    if was_cut_short and not ended_by_timeout:
        raise owner.aborted_error()
    if was_cut_short or ending.returncode != 0:
        owner.note_failed_command()
    return ending


@contextmanager
def _registered(owner: CommandOwner) -> Iterator[None]:
    gone = threading.Event()
    owner.running_commands.append(gone)
    try:
        yield
    finally:
        owner.running_commands.remove(gone)
        gone.set()


class _OrderSender:
    """Turns an attempt's limits into orders, on a thread of its own so that a slow log cannot delay them."""

    def __init__(self, owner: CommandOwner, timeout_ms: int | None) -> None:
        self.finished = waits.Event()
        self.timed_out = False
        self._owner = owner
        self._timeout_at_ms = None if timeout_ms is None else clock.SYSTEM.boot_ms() + timeout_ms
        self._grace_end_ms: int | None = None

    def send_all(self, pipe: IO[bytes], spec: CommandSpec, input_data: bytes) -> None:
        with suppress(OSError), pipe:  # If the guard is gone, the reader of its reports finds out why.
            messages.send(pipe, Kind.REQUEST, messages.encode(spec))
            messages.send(pipe, Kind.INPUT, input_data)
            sent = None
            while not self.finished.is_set():
                order = self._current_order()
                if order != sent:
                    messages.send(pipe, Kind.ORDER, messages.encode(order))
                    sent = order
                self.finished.wait(POLL_INTERVAL_S)
            messages.send(pipe, Kind.ORDER, messages.encode(Order(kill_at_ms=0)))  # Kill at once what still runs.

    def _current_order(self) -> Order:
        deadline_ms, grace_ms, stopping = self._owner.command_limits()
        now_ms = clock.SYSTEM.boot_ms()
        if self._timeout_at_ms is not None and now_ms >= self._timeout_at_ms:
            self.timed_out = True
            grace_ms = 0  # As in subprocess.run().
        if grace_ms is not None:
            self._grace_end_ms = _earliest(self._grace_end_ms, now_ms + grace_ms)
        kill_at_ms = _earliest(deadline_ms, self._grace_end_ms)
        return Order(kill_at_ms, terminate=self._grace_end_ms is not None, stopping=stopping)


def _earliest(*times: int | None) -> int | None:
    return min((time_ms for time_ms in times if time_ms is not None), default=None)


def _start_guard() -> subprocess.Popen[bytes]:
    # The guard is detached, so that Ctrl-C, Ctrl-Z and signals to the instance's process group do not reach it.
    options: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    if sys.platform == "win32":
        options.update(creationflags=subprocess.CREATE_NO_WINDOW, stderr=subprocess.DEVNULL)
    else:
        options.update(start_new_session=True)
    # The guard ignores PYTHON* variables and site-packages, but must encode file names as this process does.
    flags = ["-I", "-S", "-X", f"utf8={int(sys.getfilesystemencoding() == 'utf-8')}"]
    args = [find_python(), *flags, "-c", _GUARD_PROGRAM, _PACKAGE_FOLDER]
    with without_forks():
        return subprocess.Popen(args, **options)  # noqa: S603


def _receive_reports(guard: subprocess.Popen[bytes], spec: CommandSpec, sinks: Mapping[Kind, Sink]) -> Ending:
    assert guard.stdout is not None
    command_pid = None
    while True:
        try:
            kind, payload = messages.receive(guard.stdout)
        except EOFError:
            break
        if kind is Kind.STARTED:
            command_pid = messages.decode(payload)
        elif kind is Kind.REFUSED:
            raise OSError(*messages.decode(payload))
        elif kind is Kind.ENDED:
            return Ending(*messages.decode(payload))
        else:
            sinks[kind](payload)
    if command_pid is not None:
        _kill_orphaned_command(command_pid)
    raise CommandError(guard.wait(), spec.args, subject="The command's guard process")


def _kill_orphaned_command(pid: int) -> None:
    """Kill the command of a guard that has died. On Windows the system has done so."""
    if sys.platform != "win32":
        from leaselib._system.subprocesses.posix import signal_session

        # Limit the wait, because killed processes stay in the session as zombies if nobody reaps them.
        give_up_ms = clock.SYSTEM.boot_ms() + ORPHAN_WAIT_MS
        while signal_session(pid, signal.SIGKILL) and clock.SYSTEM.boot_ms() < give_up_ms:
            clock.sleep(POLL_INTERVAL_S)


def _close(guard: subprocess.Popen[bytes], sender: threading.Thread | None) -> None:
    """Wait until the guard has exited, and discard the output that it still reports.

    If the sender thread could not be started, the guard is still waiting for its request, so do not wait. The guard
    exits when `Popen.__exit__` closes its input.
    """
    assert guard.stdout is not None
    if sender is not None:
        while guard.stdout.read(io.DEFAULT_BUFFER_SIZE):
            pass
        sender.join()
