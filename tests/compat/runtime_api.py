"""Print the parts of the public API that griffe does not compare, one per line.

This script describes the leaselib on PYTHONPATH, so it must also work with the previous release.
"""

import argparse
import contextlib
import inspect

from django.conf import settings
from flask import Flask

import leaselib
import leaselib.stores.protocol
import leaselib.testing
from leaselib._engine.runtime.notifications.pings.sending import PING_EVENTS
from leaselib._jobs.config.options import JobOptionsDict, StoredOptionsDict, field_name, job_options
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
# The settings that are not keyword arguments of `Scheduler`.
DJANGO_SETTINGS = {
    "URL": {"URL": "memory://"},
    "DATABASE": {"DATABASE": "default"},
    "NAMESPACE": {"DATABASE": "default", "NAMESPACE": "shop"},
    "TEST_URL": {"URL": "memory://", "TEST_URL": "sqlite:///test.db"},
    "START": {"URL": "memory://", "START": False},
    "TIME_ZONE": {"URL": "memory://", "TIME_ZONE": "Europe/Paris"},
}
FLASK_SETTINGS = {
    "LEASELIB_URL": "memory://",
    "LEASELIB_TEST_URL": "memory://",
    "LEASELIB_START": False,
    "LEASELIB_ALLOW_SHARED_CACHE": True,
}


def describe_object(path, value):
    """Yield a name, with its public bases and its parameters. griffe assumes that `**options` accepts any keyword."""
    yield path
    if inspect.isfunction(value):
        for name, parameter in inspect.signature(value).parameters.items():
            if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY) and name[0] != "_":
                yield f"{path}({name}=)"
                if isinstance(parameter.default, (int, float, str)):  # griffe sees only the name of a constant.
                    yield f"default {parameter.default} of {path}({name}=)"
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


def describe_job_defaults():
    defaults = job_options({})
    for option in JobOptionsDict.__annotations__:
        yield f"default {getattr(defaults, field_name(option))} of job option {option}"


def describe_settings():
    """Yield the effect of each framework setting."""
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "/srv/shop.db"}
    settings.configure(DATABASES={"default": database}, TIME_ZONE=None)  # A project's zone would add to each effect.
    from leaselib.integrations.django._settings import read_project_settings

    for name, config in DJANGO_SETTINGS.items():
        settings.LEASELIB = config
        with contextlib.suppress(leaselib.ConfigurationError):  # A refused setting is then reported as removed.
            found = read_project_settings()
            yield f"effect {found.url} {found.test_url} {found.start} {found.options} of Django setting {name}"
    for name, value in FLASK_SETTINGS.items():
        app = Flask("shop")
        app.config[name] = value
        with contextlib.suppress(leaselib.ConfigurationError):
            Jobs().init_app(app, start=False)
            is_configured = isinstance(app.extensions["leaselib"].store, leaselib.MemoryStore)
            yield f"effect {is_configured=} of Flask setting {name}"


def describe():
    for module in (leaselib, leaselib.schedules, leaselib.stores, leaselib.stores.protocol, leaselib.testing):
        for name in module.__all__:
            if hasattr(module, name):  # This resolves a lazy export.
                yield from describe_object(f"{module.__name__}.{name}", getattr(module, name))
    yield from describe_object("leaselib.integrations.flask.Jobs", Jobs)
    yield from (f"{kind} {key}" for kind, keys in KEYS.items() for key in keys)
    yield from describe_job_defaults()
    yield from describe_settings()
    yield from describe_command("leaselib", build_parser())


if __name__ == "__main__":
    print(*describe(), sep="\n")
