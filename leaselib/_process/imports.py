"""Keep handlers and forked children from waiting for an import that never ends."""

from __future__ import annotations

import sys
import traceback
from contextlib import suppress
from importlib import import_module

from leaselib._hosts.internals import report_unsupported
from leaselib._process.once import once

_TRACEBACK_MODULES = ("_colorize", "_suggestions", "ast", "tokenize", "unicodedata")


@once
def load_traceback_modules() -> None:
    """Import what `traceback` would import at the first failure, so that no fork finds a pool thread doing that."""
    for name in _TRACEBACK_MODULES:
        with suppress(ImportError):  # Not every version of Python has all of them.
            import_module(name)
    traceback.format_exception(Exception())  # Python 3.15 takes the import lock to resolve even a loaded lazy import.


def expose_modules_being_imported() -> None:
    """Keep other threads from waiting for the imports that the caller of `run_forever()` is in.

    Those modules then behave like a main script. Otherwise `import` would block in a handler, and so would the pickling
    of `ctx.call`.
    """
    for frame, _ in traceback.walk_stack(sys._getframe()):
        spec = frame.f_globals.get("__spec__")
        if spec is not None and frame.f_code.co_name == "<module>":
            spec._initializing = False  # The import system takes a module's lock only while this is set.
            if frame.f_globals.get("__name__") != "__main__":
                _check_import_flag()


def _check_import_flag() -> None:
    """Setting the flag cannot fail, so look for it on a module that Python has imported in the usual way."""
    if not hasattr(sys.modules[__name__].__spec__, "_initializing"):
        purpose = "keep a handler from hanging if it imports the module that calls run_forever()"
        report_unsupported("Python", purpose, "ModuleSpec has no _initializing")
