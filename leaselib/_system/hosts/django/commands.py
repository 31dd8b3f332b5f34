"""Recognize what Django is doing in this process: running a management command, running tests, or serving requests.

The answers decide whether jobs start, and whether the real store may be used.
"""

import sys
from types import ModuleType

from leaselib._system.hosts.stack import current_stack, function_of, loaded_module, main_stack, module_of, package_of
from leaselib.errors import ConfigurationError

# Django is loading the project if one of these (module, function) pairs is on the stack. Each internal function is
# followed by its documented caller, which still matches if Django renames the internal one.
PROJECT_LOADERS = {
    ("django.apps.registry", "populate"),  # Calls AppConfig.ready().
    ("django", "setup"),
    ("django.core.checks.registry", "run_checks"),  # Imports urls.py.
    ("django.core.management.base", "check"),
}
_COMMAND_RUNNERS = {("django.core.management", "execute"), ("django.core.management", "execute_from_command_line")}


def loading_django_command() -> str | None:
    """Return the Django command that is loading its project in this thread, unless its name suggests a server."""
    frames = {function_of(frame): frame for frame in current_stack()}
    is_command = not _COMMAND_RUNNERS.isdisjoint(frames)
    is_loading_project = not PROJECT_LOADERS.isdisjoint(frames)
    if not (is_command and is_loading_project):
        return None
    command = "".join(sys.argv[1:2])
    # Prefer Django's own variable, because a script can call `execute_from_command_line` with any arguments.
    for runner in _COMMAND_RUNNERS.intersection(frames):
        command = str(frames[runner].f_locals.get("subcommand", command))
    if command.startswith("run") or "serve" in command:
        return None
    return command


def is_django_test() -> bool:
    """Return whether this is `manage.py test`, a worker of it or pytest-django, or Django's test environment is set up.

    Raises:
        ConfigurationError: A test may be running, but this version of Django keeps that fact in an unknown place.
    """
    utils = loaded_module("django.test.utils")
    if hasattr(getattr(utils, "_TestState", None), "saved_data"):
        return True
    if sys.argv[1:2] == ["test"] and _is_management_command():
        return True
    if _is_preparing_tests():
        return True
    # Django creates the public `mail.outbox` for every test, but the in-memory email backend creates it too. So if the
    # outbox exists and the first check above cannot work, it is unknown whether a test is running.
    if hasattr(loaded_module("django.core.mail"), "outbox") and _has_unknown_test_state(utils):
        raise ConfigurationError(
            f"leaselib cannot detect tests in Django {sys.modules['django'].__version__}, which lacks "
            "_TestState.saved_data, so they could change the real store. Run `manage.py test`, or upgrade leaselib."
        )
    return False


def _is_preparing_tests() -> bool:
    """Return whether a test runner is running. It loads the project before it sets up the test environment.

    The workers of `test --parallel` are new processes, in which no management command is running.
    """
    if loaded_module("django.test.runner") and "django.test.runner" in map(module_of, current_stack()):
        return True
    if loaded_module("pytest_django.plugin") is None:
        return False
    # pytest loads that plugin wherever it is installed, but the plugin does nothing without Django's settings.
    settings = getattr(loaded_module("django.conf"), "settings", None)
    return settings is not None and settings.configured and "_pytest" in map(package_of, main_stack())


def _is_management_command() -> bool:
    return any(function_of(frame) in _COMMAND_RUNNERS for frame in main_stack())


def _has_unknown_test_state(utils: ModuleType | None) -> bool:
    """Return whether this version of Django records a running test somewhere other than in `_TestState.saved_data`.

    That attribute exists only during tests, so look for its name in the code of the function that deletes it.
    """
    code = getattr(getattr(utils, "teardown_test_environment", None), "__code__", None)
    return code is not None and not (hasattr(utils, "_TestState") and "saved_data" in code.co_names)


def serves_requests(sender: type) -> bool:
    """Return whether the sender of `request_started` is Django's WSGI or ASGI application, and not its test client."""
    packages = [base.__module__.split(".")[:2] for base in sender.__mro__]
    return ["django", "core"] in packages and ["django", "test"] not in packages
