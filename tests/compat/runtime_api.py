"""Print the parts of the public API that griffe does not compare, one per line.

This script describes the leaselib on PYTHONPATH, so it must also work with the previous release.
"""

import argparse
import inspect

import leaselib
import leaselib.stores.protocol
import leaselib.testing
from leaselib._config.options import JobOptionsDict, StoredOptionsDict
from leaselib._runtime.pings import PING_EVENTS
from leaselib.cli import build_parser
from leaselib.events import EVENT_NAMES
from leaselib.integrations.flask import Jobs
from leaselib.stores.postgres._config import _STORE_OPTIONS
from leaselib.stores.redis._config import _COMMON_PARAMETERS, _SENTINEL_PARAMETERS
from leaselib.stores.redis._driver_options import PARAMETERS, TLS_PARAMETERS

KEYS = {
    "job option": JobOptionsDict.__annotations__,
    "stored job option": StoredOptionsDict.__annotations__,
    "ping key": PING_EVENTS,
    "event": EVENT_NAMES,
    "PostgreSQL URL parameter": _STORE_OPTIONS,
    "Redis URL parameter": (*_COMMON_PARAMETERS, *_SENTINEL_PARAMETERS, *PARAMETERS, *TLS_PARAMETERS),
}


def describe_object(path, value):
    """Yield a name, with its public bases and its parameters. griffe assumes that `**options` accepts any keyword."""
    yield path
    if inspect.isfunction(value):
        for name, parameter in inspect.signature(value).parameters.items():
            if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY) and name[0] != "_":
                yield f"{path}({name}=)"
    elif inspect.isclass(value):
        for base in value.__mro__[1:]:
            if base.__module__ == "builtins" or base.__name__ in leaselib.__all__:
                yield f"base {base.__name__} of {path}"
        for name, method in inspect.getmembers(value, inspect.isfunction):
            if name == "__init__" or not name.startswith("_"):
                yield from describe_object(f"{path}.{name}", method)


def describe_command(command, parser):
    yield command
    for action in parser._actions:
        yield from (f"{command} {flag}" for flag in action.option_strings)
        if isinstance(action, argparse._SubParsersAction):
            for name, subparser in action.choices.items():
                yield from describe_command(f"{command} {name}", subparser)


def describe():
    for module in (leaselib, leaselib.schedules, leaselib.stores, leaselib.stores.protocol, leaselib.testing):
        for name in module.__all__:
            if hasattr(module, name):  # This resolves a lazy export.
                yield from describe_object(f"{module.__name__}.{name}", getattr(module, name))
    yield from describe_object("leaselib.integrations.flask.Jobs", Jobs)
    yield from (f"{kind} {key}" for kind, keys in KEYS.items() for key in keys)
    yield from describe_command("leaselib", build_parser())


if __name__ == "__main__":
    print(*describe(), sep="\n")
