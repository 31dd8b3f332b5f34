"""The implementation of `ctx.run`: the arguments and results of `subprocess.run`, on top of the supervisor."""

import io
import logging
import os
import subprocess
from collections.abc import Mapping, Sequence
from typing import IO, Any

from leaselib._system.subprocesses.messages import CommandSpec, Ending, Kind, decode
from leaselib._system.subprocesses.output import OutputLog, Tail, default_encoding
from leaselib._system.subprocesses.supervisor import CommandOwner, Sink, supervise
from leaselib._util.hidden import hide, hide_environment
from leaselib._util.validation import Duration, duration_ms
from leaselib.errors import CommandError, ConfigurationError

Argument = str | bytes | os.PathLike[str] | os.PathLike[bytes]
Redirect = int | IO[Any] | None

LEFTOVERS_KILLED = "The command left background processes, which were killed. Wait for them if their work matters."
MAX_NAMED_LEFTOVERS = 5
SURVIVORS = "Some processes of the command could not be killed. They may belong to another user."


class Stream:
    """One output stream of a command, which is logged, captured, discarded or written to a file.

    Only captured output uses memory without limit.
    """

    def __init__(self, name: str, redirect: Redirect, log: OutputLog) -> None:
        self.tail = Tail()
        self.captured = io.BytesIO() if redirect == subprocess.PIPE else None
        self.log = log
        self._write: Sink | None = None
        if redirect is None:
            self._write = log.write
        elif self.captured is not None:
            self._write = self.captured.write
        elif redirect != subprocess.DEVNULL:
            self._write = _file_writer(name, redirect)

    def write(self, chunk: bytes) -> None:
        """Handle a chunk of output."""
        self.tail.write(chunk)
        if self._write is not None:
            self._write(chunk)


def _shares_destination(stdout: Redirect, stderr: Redirect) -> bool:
    """Return whether both streams go to one place. They then need one pipe, which keeps their order."""
    is_file = stderr not in (None, subprocess.PIPE, subprocess.DEVNULL)
    return stderr == subprocess.STDOUT or (is_file and stderr == stdout)


def _file_writer(name: str, file: Any) -> Sink:
    try:
        fd = file if isinstance(file, int) else file.fileno()
        os.fstat(fd)
    except AttributeError, OSError, ValueError:
        raise ConfigurationError(
            f"{name} must be an open file, subprocess.PIPE or subprocess.DEVNULL, got {file!r:.100}."
        ) from None

    def write(chunk: bytes) -> None:
        while chunk:
            chunk = chunk[os.write(fd, chunk) :]

    return write


class Commands:
    """Runs the commands of one attempt.

    Args:
        variables: The environment variables that describe the attempt.
    """

    def __init__(self, owner: CommandOwner, job: str, variables: Mapping[str, str]) -> None:
        self.owner = owner
        self._job = job
        self._variables = variables

    def run(
        self,
        args: Argument | Sequence[Argument],
        *,
        input: str | bytes | None = None,  # noqa: A002  The name in subprocess.run().
        env: Mapping[str, str] | None = None,
        cwd: Argument | None = None,
        shell: bool = False,
        check: bool = True,
        timeout: Duration | None = None,
        stdout: Redirect = None,
        stderr: Redirect = None,
        text: bool = False,
        encoding: str | None = None,
        errors: str | None = None,
        on_result: Sink | None = None,
        subject: str | None = None,
        is_job: bool = False,
    ) -> subprocess.CompletedProcess[Any]:
        """Run a command as `RunContext.run` describes.

        Args:
            on_result: Receives what the command writes to a third pipe.
            subject: What a `CommandError` calls the command.
            is_job: See `CommandSpec`.
        """
        text = bool(text or encoding or errors)  # As in subprocess.run(), either of the others implies text.
        encoding = encoding or default_encoding()
        errors = errors or "strict"
        # Error reports show each frame's variables. Replace the argument with a copy whose values hide their `repr`.
        env = self._environment(env)
        spec = CommandSpec(
            args=_arguments(args),
            env=env,
            cwd=None if cwd is None else _text("cwd", cwd),
            shell=bool(shell),
            merge_stderr=_shares_destination(stdout, stderr),
            result_pipe=on_result is not None,
            is_job=is_job,
        )
        input_data = _encode_input(input, text, encoding, errors)
        timeout_ms = None if timeout is None else duration_ms("timeout", timeout, min_ms=0)
        out = Stream("stdout", stdout, OutputLog(self.owner, self._job, logging.INFO, encoding))
        error_log = OutputLog(self.owner, self._job, logging.WARNING, encoding)
        err = Stream("stderr", None if spec.merge_stderr else stderr, error_log)
        sinks: dict[Kind, Sink] = {Kind.STDOUT: out.write, Kind.STDERR: err.write}
        sinks[Kind.WAITING] = lambda names: _warn_about_waiting(decode(names), error_log)
        if on_result is not None:
            sinks[Kind.RESULT] = on_result
        try:
            ending = supervise(self.owner, spec, input_data, sinks, timeout_ms)
        finally:
            out.log.close()
            err.log.close()
        _warn_about_other_processes(ending, error_log)

        timed_out = ending.cause != "exited"  # `supervise` has raised `Aborted` for an abort or an expired lease.
        failed = check and ending.returncode != 0
        if errors == "strict" and (timed_out or failed):
            errors = "replace"  # A decoding error must not hide the failure.
        output = _captured(out, text, encoding, errors)
        error_output = _captured(err, text, encoding, errors)
        if timed_out:
            raise subprocess.TimeoutExpired(_program(spec), (timeout_ms or 0) / 1000, output, error_output)
        if failed:
            error_stream = out if spec.merge_stderr else err
            raise CommandError(
                ending.returncode,
                args,
                output,
                error_output,
                subject=subject or f"Command {_program(spec)!r}",
                error_tail=error_stream.tail.text(encoding),
            )
        return subprocess.CompletedProcess(args, ending.returncode, output, error_output)

    def _environment(self, env: Mapping[str, str] | None) -> Mapping[str, str]:
        variables = hide_environment({})
        for key, value in (os.environ.copy() if env is None else env).items():
            name = _text("The name of an environment variable", key)
            if "=" in name[1:]:  # Windows has variables that begin with this character.
                raise ConfigurationError("The name of an environment variable must not contain '='.")
            variables[name] = hide(_text(f"The environment variable {name}", value))
        return hide_environment({**variables, **self._variables})


def _arguments(args: Any) -> str | list[str]:
    if isinstance(args, str):
        arguments: str | list[str] = _text("args", args)
    elif isinstance(args, (bytes, os.PathLike)) or not hasattr(args, "__iter__"):
        arguments = [_text("args", args)]
    else:
        arguments = [_text(f"args[{index}]", argument) for index, argument in enumerate(args)]
    if not arguments:
        raise ConfigurationError('args is empty. Pass a program and its arguments, as in ctx.run(["ls", "-l"]).')
    return arguments


def _text(name: str, value: Any) -> str:
    """Convert a string or path for the operating system. The value may be a secret, so errors do not show it."""
    try:
        encoded = os.fsencode(value)
    except TypeError:
        raise ConfigurationError(f"{name} must be a string or a path, got {type(value).__name__}. Use str().") from None
    except UnicodeError:
        raise ConfigurationError(f"{name} has a character that the system's encoding lacks.") from None
    if b"\0" in encoded:
        raise ConfigurationError(f"{name} must not contain a NUL character.")
    return os.fsdecode(encoded)


def _encode_input(value: object, text: bool, encoding: str, errors: str) -> bytes:
    if value is None:
        return b""
    if text and isinstance(value, str):
        return value.replace("\n", os.linesep).encode(encoding, errors)
    if not text and isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    raise ConfigurationError(f"input must be a string with text=True and bytes without it, got {type(value).__name__}.")


def _captured(stream: Stream, text: bool, encoding: str, errors: str) -> Any:
    if stream.captured is None:
        return None
    data = stream.captured.getvalue()
    if not text:
        return data
    return data.decode(encoding, errors).replace("\r\n", "\n").replace("\r", "\n")


def _program(spec: CommandSpec) -> str:
    """Name a command for an error, which is logged and stored. Its arguments may contain passwords."""
    if spec.shell:
        return "cmd" if os.name == "nt" else "sh"
    return spec.args.partition(" ")[0] if isinstance(spec.args, str) else spec.args[0]


def _warn_about_waiting(names: list[str], log: OutputLog) -> None:
    listed = f": {', '.join(names[:MAX_NAMED_LEFTOVERS])}" if names else ""
    advice = "End a helper before the command exits"
    if os.name == "posix":
        advice += ", as with `trap 'kill $!' EXIT`, and start a daemon with `setsid`"
    log.log(f"The command has exited, but the run lasts until its background processes end{listed}. {advice}.")


def _warn_about_other_processes(ending: Ending, log: OutputLog) -> None:
    if ending.has_survivors:
        log.log(SURVIVORS)
    elif ending.killed_leftovers:
        log.log(LEFTOVERS_KILLED)
