"""Name, compare and check the functions that users register."""

import inspect
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import FunctionType
from typing import Any

from leaselib._jobs.config.signatures import signature_of
from leaselib._system.hosts.stack import loaded_module
from leaselib._util.formatting import short_repr
from leaselib._util.validation import MAX_NAME_LENGTH
from leaselib.errors import ConfigurationError

PLAIN_FUNCTION_ADVICE = (
    "Register a plain function that loops over the generator or runs the coroutine. If the coroutine uses connections "
    "of the application's event loop, call asyncio.run_coroutine_threadsafe(coroutine, loop).result(). Use "
    "asyncio.run() only if it opens its own."
)


def name_of(func: Callable[..., Any]) -> str:
    """Return the default job name for a function, or raise ConfigurationError if it has none."""
    name = getattr(func, "__name__", None)
    if not isinstance(name, str) or name == "<lambda>":
        raise ConfigurationError(f"The handler {describe(func)} has no name. Name the job with name='...'.")
    return name


def qualified_name(func: Callable[..., Any]) -> str:
    """Return a function's module and name. A top-level script has the same name whether run or imported."""
    while isinstance(func, partial):
        func = func.func
    named = func if isinstance(getattr(func, "__qualname__", None), str) else type(func)
    module = getattr(named, "__module__", None)
    if module in ("__main__", "__mp_main__"):
        namespace = getattr(inspect.unwrap(named), "__globals__", {})
        module = getattr(namespace.get("__spec__"), "name", None) or Path(namespace.get("__file__", "__main__")).stem
    return f"{module}.{named.__qualname__}"[:MAX_NAME_LENGTH]


def describe(func: object) -> str:
    """Return a function's name and location. A partial's arguments are omitted because they may be secret."""
    if isinstance(func, partial):
        return f"a partial of {describe(func.func)}"
    name: str = getattr(func, "__name__", f"a {type(func).__name__}")
    # A decorator's wrapper has the function's name, but its code is in the decorator's file.
    code = getattr(inspect.unwrap(func) if callable(func) else func, "__code__", None)
    return f"{name} ({code.co_filename}, line {code.co_firstlineno})" if code else name


def name_conflict(kind: str, name: str, previous: Callable[..., Any], func: Callable[..., Any]) -> ConfigurationError:
    """Return the error for a job's or handler's name that is taken.

    The message suggests another name before `replace=True`, because two modules that clash usually both need to run.
    """
    removal = f", or call scheduler.remove({name!r}) first" if kind == "Job" else ""
    return ConfigurationError(
        f"{kind} {name!r} is already registered for {qualified_name(previous)}. Register {qualified_name(func)} under "
        f"another name, with name='...'. If it should run instead of the first function, pass replace=True{removal}."
    )


def is_defined_anew(func: Callable[..., Any], previous: Callable[..., Any]) -> bool:
    """Return whether `func` results from running the definition of `previous` again, as a notebook cell does."""
    func = inspect.unwrap(func)
    previous = inspect.unwrap(previous)
    if not (isinstance(func, FunctionType) and isinstance(previous, FunctionType)):
        return False
    if "<" in func.__qualname__:  # Lambdas and local functions are created repeatedly in normal use.
        return False
    same_name = func.__qualname__ == previous.__qualname__ and func.__globals__ is previous.__globals__
    return same_name and func.__code__ is not previous.__code__


def check_runnable(func: Callable[..., Any]) -> None:
    """Raise ConfigurationError for anything that would not do its work when it is called as a job."""
    refuse_method(func, "scheduler.every(minutes=5)")
    if not callable(func):
        raise ConfigurationError(
            f"A job must be a function or another callable, got {short_repr(func)}. If you called the function, pass "
            "it without parentheses, and give its arguments separately: add(sync, schedule, args=['paris'])"
        )
    click = loaded_module("click")
    if click is not None and isinstance(func, click.Command):
        raise ConfigurationError(
            f"{short_repr(func)} is a command, which would parse this program's command line. Register its callback "
            f"instead: scheduler.every(minutes=5)({func.name}.callback)"
        )
    for body in (func, getattr(func, "__call__", None)):  # noqa: B004  An object's __call__ may be async.
        if inspect.iscoroutinefunction(body) or inspect.isgeneratorfunction(body) or inspect.isasyncgenfunction(body):
            raise ConfigurationError(
                f"{describe(func)} is async or a generator function, so its body would never run. "
                f"{PLAIN_FUNCTION_ADVICE}"
            )


def refuse_method(func: object, example_decorator: str) -> None:
    """Raise ConfigurationError for an unbound method, which results from using a decorator in a class body."""
    function = func.__func__ if isinstance(func, classmethod) else func
    if not inspect.isfunction(function):
        return
    scope, _, name = function.__qualname__.rpartition(".")
    if not scope or scope.endswith("<locals>"):
        return
    class_name = scope.rpartition(".")[2]
    first_parameter = next(iter(signature_of(function).parameters), None)
    if isinstance(func, classmethod) or first_parameter == "cls":
        bound_method = f"{class_name}.{name}"
    elif first_parameter == "self":
        bound_method = f"{class_name}().{name}"
    else:
        return
    raise ConfigurationError(
        f"{name!r} is a method of {class_name} and is not bound to an object. Register the bound method after the "
        f"class definition: {example_decorator}({bound_method})"
    )


def takes(func: Callable[..., Any], *args: object) -> bool:
    """Return whether a function accepts these arguments. Assume that it does if it has no signature."""
    try:
        signature = signature_of(func, follow_wrapped=False)
    except TypeError, ValueError:
        return True
    try:
        signature.bind(*args)
    except TypeError:
        return False
    return True
