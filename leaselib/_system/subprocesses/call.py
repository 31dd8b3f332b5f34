"""The implementation of `ctx.call`. `child` is the other side.

Values are pickled, as in `multiprocessing`. They travel only between a process and its child, never through a store.
"""

import io
import marshal
import os
import pickle  # noqa: TID251
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from leaselib._system.hosts.stack import loaded_module
from leaselib._system.subprocesses.child import MAIN_ALIAS, CallResult, Setup
from leaselib._system.subprocesses.interpreter import find_python
from leaselib._system.subprocesses.run import Commands
from leaselib.errors import CommandError, ConfigurationError, LeaselibError

_CHILD_PROGRAM = (
    "import marshal, sys; sys.path[:] = marshal.load(sys.stdin.buffer); "
    "from leaselib._system.subprocesses.child import main; main()"
)


class ChildTraceback(Exception):
    """The traceback of an exception in the child process. It is shown as that exception's cause."""


def call(commands: Commands, func: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
    """Call a function in a new interpreter, and return its result or raise its exception."""
    setup = _describe_process()
    request = _pickle_call(func, args, kwargs, setup)
    search_path = [str(entry) for entry in sys.path]
    subject = f"The process for {getattr(func, '__qualname__', type(func).__name__)}()"
    response = io.BytesIO()
    arguments = [find_python(), "-u", "-X", "faulthandler", "-c", _CHILD_PROGRAM]
    commands.run(
        arguments,
        input=marshal.dumps(search_path) + pickle.dumps(setup) + request,
        env={**os.environ, "LEASELIB_DISABLED": "1"},
        on_result=response.write,
        subject=subject,
    )
    try:
        if not response.tell():
            raise CommandError(0, arguments, subject=subject, error_tail="It ended before the function returned.")
        return _unpack(_unpickle(response.getvalue()))
    except BaseException:
        # During `stop()`, an exception from the handler normally hands the run over, which would repeat this call.
        # But the call has failed by itself, and was not killed by the stop. So make the error fail the run.
        commands.owner.note_failed_command()
        raise


def call_in_process(
    variables: Mapping[str, str], func: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]
) -> Any:
    """Call a function in this thread, where a test's databases and mocks apply. Pickle everything as `call` does."""
    mock = loaded_module("unittest.mock")
    if mock is not None and isinstance(func, mock.Mock):  # The test has replaced the function itself.
        return func(*args, **kwargs)
    func, args, kwargs = _unpickle(_pickle_call(func, args, kwargs, _describe_process()))
    with _environment(variables):
        try:
            outcome = CallResult.of_call(func, args, kwargs)
        except Exception as error:  # noqa: BLE001  Ctrl-C and pytest.fail() propagate unchanged.
            outcome = CallResult.of_error(error)
    return _unpack(outcome)


@contextmanager
def _environment(variables: Mapping[str, str]) -> Iterator[None]:
    previous = {name: os.environ[name] for name in variables if name in os.environ}
    os.environ.update(variables)
    try:
        yield
    finally:
        for name in variables:
            os.environ.pop(name, None)
        os.environ.update(previous)


def _describe_process() -> Setup:
    main = loaded_module("__main__")
    path = getattr(main, "__file__", None)
    django_apps = loaded_module("django.apps")
    return Setup(
        argv=list(sys.argv),
        main_path=path if path and os.path.isfile(path) else None,  # noqa: PTH113
        main_package=getattr(main, "__package__", None),
        uses_django=django_apps is not None and django_apps.apps.ready and "DJANGO_SETTINGS_MODULE" in os.environ,
    )


def _pickle_call(func: object, args: Sequence[Any], kwargs: Mapping[str, Any], setup: Setup) -> bytes:
    if not callable(func):
        raise ConfigurationError(
            f"ctx.call() needs a function, got {type(func).__name__}. Write ctx.call(func, 1), not ctx.call(func(1))."
        )
    if getattr(func, "__module__", None) == "__main__" and setup.main_path is None:
        raise ConfigurationError(
            "ctx.call() cannot import a function that is defined in a console, a notebook or `python -c`. "
            "Move it to a module."
        )
    try:
        return pickle.dumps((func, args, kwargs))
    except Exception as error:
        raise ConfigurationError(
            f"ctx.call() cannot send this call to another process: {error}. Define the function at the top level of a "
            "module, and pass only values that can be pickled, such as ctx.slot instead of ctx."
        ) from error


def _unpack(outcome: CallResult) -> Any:
    if outcome.traceback is None:
        return _unpickle(outcome.pickled)
    try:
        error = _unpickle(outcome.pickled)
    except Exception:  # noqa: BLE001  The class may be local, or unknown in this process.
        error = None
    if not isinstance(error, BaseException):
        error = LeaselibError(outcome.summary)
    raise error from ChildTraceback(f"\n{outcome.traceback}")


class _Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        return super().find_class("__main__" if module == MAIN_ALIAS else module, name)


def _unpickle(data: bytes) -> Any:
    return _Unpickler(io.BytesIO(data)).load()
