"""The process of `ctx.call` or `subprocess=True`. It reads a call from its input, and writes the outcome to a pipe.

Before the outcome, the pipe may carry *notes*. Each is a JSON list on a line of its own.
"""

import json
import os
import pickle  # noqa: TID251
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from importlib import import_module
from importlib.machinery import SourceFileLoader
from types import ModuleType
from typing import IO, Any, NamedTuple

from leaselib._system.process import role
from leaselib._system.process.failures import call_allowing_exit
from leaselib._system.subprocesses.pickled_errors import pickle_error
from leaselib.errors import ConfigurationError

MAIN_ALIAS = "__mp_main__"
"""The name under which the parent's main script is imported, as in `multiprocessing`."""

_pipe: IO[bytes]


class Setup(NamedTuple):
    """What the child needs to resemble its parent."""

    argv: list[str]
    main_path: str | None
    main_package: str | None
    uses_django: bool
    is_job: bool = False


class CallResult(NamedTuple):
    """The pickled result or, if there is a traceback, the pickled exception."""

    pickled: bytes
    summary: str = ""
    traceback: str | None = None

    @classmethod
    def of_call(cls, func: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> CallResult:
        """Call a function. `sys.exit(0)` counts as returning None, and any other exception propagates."""
        return cls(pickle.dumps(call_allowing_exit(partial(func, *args, **kwargs))))

    @classmethod
    def of_error(cls, error: BaseException) -> CallResult:
        """Describe a call that raised."""
        summary = "".join(traceback.format_exception_only(error)).strip()
        return cls(pickle_error(error), summary, "".join(traceback.format_exception(error)).rstrip())


class _CallUnpickler(pickle.Unpickler):
    """Imports the parent's main script only if the call refers to it, because that script may start a web server."""

    def __init__(self, file: IO[bytes], setup: Setup) -> None:
        super().__init__(file)
        self._setup = setup

    def find_class(self, module: str, name: str) -> Any:
        if module in ("__main__", MAIN_ALIAS) and self._setup.main_path is not None:
            import_main(self._setup.main_path, self._setup.main_package)
        return super().find_class(module, name)


@cache
def import_main(path: str, package: str | None) -> None:
    """Import the parent's main script, once."""
    module = sys.modules["__main__"] = sys.modules[MAIN_ALIAS] = ModuleType(MAIN_ALIAS)
    module.__file__ = path
    module.__package__ = package
    loader = SourceFileLoader(MAIN_ALIAS, path)
    exec(loader.source_to_code(loader.get_data(path), path), vars(module))  # noqa: S102


def _call(request: IO[bytes]) -> CallResult:
    try:
        return CallResult.of_call(*_load_call(request))
    except BaseException as error:  # noqa: BLE001
        return CallResult.of_error(error)


def _load_call(request: IO[bytes]) -> Any:
    """Import what the call needs, and return the function with its positional and keyword arguments."""
    try:
        setup = pickle.load(request)  # noqa: S301
        sys.argv = setup.argv
        role.job_process = "loading" if setup.is_job else None
        if setup.uses_django:
            import_module("django").setup()
        return _CallUnpickler(request, setup).load()
    except SystemExit as error:  # `ctx.call` would raise it in the handler, where status 0 counts as a success.
        raise ConfigurationError(
            f"A new process could not import the function, because a module called sys.exit({error.code!r}). Put the "
            'main code of a script under `if __name__ == "__main__":`.'
        ) from error


def _open_result_pipe(number: int) -> IO[bytes]:
    if sys.platform == "win32":
        import msvcrt

        number = msvcrt.open_osfhandle(number, os.O_WRONLY)
    os.set_inheritable(number, False)
    return os.fdopen(number, "wb")


def send_note(*values: object) -> None:
    """Send a note. Any thread may call this."""
    _pipe.write(f"{json.dumps(values, default=str, skipkeys=True)}\n".encode())
    _pipe.flush()


def main() -> None:
    """Make the call, and send its outcome. The interpreter then exits normally, and `ctx.call` waits for that exit."""
    global _pipe
    pid = os.getpid()
    with _open_result_pipe(int(sys.argv[1])) as _pipe:
        outcome = _call(sys.stdin.buffer)
        if os.getpid() == pid:  # A process that the function forked may return here too.
            _pipe.write(pickle.dumps(outcome))  # With one write, no other thread's note can split it.
