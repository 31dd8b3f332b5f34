"""Decide which warnings fail a test: all of them in CI, and elsewhere all but third-party deprecations.

`filterwarnings` in pyproject.toml lets every deprecation pass. This module makes errors of those that must not.
It imports only the standard library, because it also runs on other interpreters and beside earlier releases.
"""

import os
import runpy
import sys
import warnings

NO_DEPRECATIONS_VARIABLE = "LEASELIB_TEST_NO_DEPRECATIONS"
CATEGORIES = (DeprecationWarning, PendingDeprecationWarning, FutureWarning)
STRICT_PYTHON = (sys.executable, __file__)
"""Runs a script like `python -W error`, except for the deprecations that fail only CI."""


class _MatchesByCaller(type):
    def __subclasscheck__(cls, category):
        caller = sys._getframe(1)  # warnings.warn() is written in C, so it has no frame of its own.
        module = caller.f_globals.get("__name__", "")
        is_ours = module.partition(".")[0] in ("leaselib", "tests")
        calls_warn = "warn" in caller.f_code.co_names  # Otherwise it has called a deprecated C function.
        return is_ours and calls_warn


class OwnWarning(Warning, metaclass=_MatchesByCaller):
    """In a filter, matches every warning that leaselib or a test issues.

    A filter's `module` cannot do that. With `stacklevel`, a package attributes its deprecation to our calling code.
    """


def are_errors():
    """Return whether all deprecations fail, as the scripts in .ci request."""
    return bool(os.environ.get(NO_DEPRECATIONS_VARIABLE))


def tighten_current_filters():
    """Make errors of the deprecations that must not pass. Under pytest, this lasts until the current phase ends."""
    warnings.simplefilter("error", Warning if are_errors() else OwnWarning)


def tighten_pytest_filters(config):
    """Do the same for the collection and for each test. A later filter overrides an earlier one."""
    if are_errors():
        filters = [line for line in config.getini("filterwarnings") if not line.startswith("default:")]
    else:
        filters = [f"error::{__name__}.OwnWarning"]
    for line in filters:
        config.addinivalue_line("filterwarnings", line)


def hide_in_child_processes():
    """Outside CI, keep deprecations out of the output of child processes, which tests compare."""
    if not are_errors():
        os.environ.setdefault("PYTHONWARNINGS", ",".join(f"ignore::{category.__name__}" for category in CATEGORIES))


def raise_warnings():
    """In a child process, make errors of the warnings that would fail a test."""
    warnings.simplefilter("error")
    for category in CATEGORIES:
        warnings.simplefilter("ignore", category)
    warnings.filterwarnings("ignore", ".*deprecated", UserWarning)
    tighten_current_filters()


if __name__ == "__main__":
    del sys.argv[0]
    sys.path[0] = os.path.dirname(sys.argv[0])
    raise_warnings()
    runpy.run_path(sys.argv[0], run_name="__main__")
