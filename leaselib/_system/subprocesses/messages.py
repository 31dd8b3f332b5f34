"""The messages between an instance and its guard, which travel over the guard's standard input and output.

The *guard* is a helper process that runs one command of `ctx.run` or `ctx.call`, and kills it at the lease deadline.
Each renewal of the lease causes a new `Order` with a later deadline. If the instance freezes, the last order expires.
An attempt that may outlive its lease, as with `on_store_loss="continue"`, sends no such deadline.
"""

import json
import struct
from collections.abc import Mapping
from enum import IntEnum
from typing import IO, Any, Literal, NamedTuple

_HEADER = struct.Struct("!BQ")
INTERRUPT_SIGNAL = "SIGVTALRM"
"""The signal for `interruption`. No service manager sends it to all its processes, unlike SIGTERM or SIGUSR1."""


class Kind(IntEnum):
    """The type of a message."""

    # From the instance. It begins with one of each, in this order. Only orders follow.
    REQUEST = 1  # A `CommandSpec`.
    INPUT = 2  # The bytes for the command's standard input.
    ORDER = 3  # An `Order`.
    # From the guard.
    STARTED = 4  # The command's process ID.
    STDOUT = 5
    STDERR = 6
    RESULT = 7  # Bytes from the command's result pipe.
    WAITING = 8  # The names of the background processes for which a successful command's run is waiting.
    # The guard's last message is one of these.
    REFUSED = 9  # The arguments of the OSError that prevented the start.
    ENDED = 10  # An `Ending`.


class CommandSpec(NamedTuple):
    """The command to start.

    Attributes:
        merge_stderr: Whether the command's error output shares the pipe of its standard output.
        result_pipe: Whether the command gets a third output pipe, through which `ctx.call` receives the function's
            result. Its descriptor or handle is appended to `args`.
        is_job: Whether the command is the process of `subprocess=True`. It ignores SIGTERM, so that a stop does not
            affect it, and is asked to exit with `INTERRUPT_SIGNAL`.
    """

    args: str | list[str]
    env: Mapping[str, str]
    cwd: str | None = None
    shell: bool = False
    merge_stderr: bool = False
    result_pipe: bool = False
    is_job: bool = False


class Order(NamedTuple):
    """What the guard must do until the next order arrives.

    Attributes:
        kill_at_ms: When to kill the command, on the boot clock, which all processes share. None means never.
        terminate: Whether to ask the command to exit now.
        stopping: Whether the handler has been told to stop. This does not end the command, but can explain its exit.
            Suppose that systemd sends SIGTERM to every process, and the command exits. If the guard receives both that
            signal and this flag, it reports the exit as "terminated". The run is then handed over instead of failed.
    """

    kill_at_ms: int | None
    terminate: bool = False
    stopping: bool = False


Cause = Literal["exited", "terminated", "expired"]


class Ending(NamedTuple):
    """How a command ended.

    Attributes:
        returncode: The exit status of its first process, as in `subprocess`.
        cause: Whether it ended by itself, after a request to terminate, or because no order came in time.
        killed_leftovers: Whether it exited by itself and left processes behind, which were killed.
        has_survivors: Whether some of its processes could not be killed.
    """

    returncode: int
    cause: Cause
    killed_leftovers: bool = False
    has_survivors: bool = False


def send(stream: IO[bytes], kind: Kind, payload: bytes) -> None:
    """Write one message to a buffered stream."""
    stream.write(_HEADER.pack(kind, len(payload)))
    stream.write(payload)
    stream.flush()


def receive(stream: IO[bytes]) -> tuple[Kind, bytes]:
    """Read one message from a buffered stream, or raise EOFError."""
    kind, length = _HEADER.unpack(_read_exactly(stream, _HEADER.size))
    return Kind(kind), _read_exactly(stream, length)


def _read_exactly(stream: IO[bytes], length: int) -> bytes:
    data = stream.read(length)
    if len(data) < length:
        raise EOFError
    return data


def encode(value: object) -> bytes:
    """Return the payload for a number or a tuple."""
    return json.dumps(value, default=dict).encode()


def decode(payload: bytes) -> Any:
    """Reverse `encode`. A tuple is returned as a list."""
    return json.loads(payload)
