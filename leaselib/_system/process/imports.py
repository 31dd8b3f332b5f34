"""Keep handlers and forked children from waiting for an import that never ends."""

import sys
import traceback
from contextlib import suppress
from importlib import import_module

from leaselib._system.process.once import once

_TRACEBACK_MODULES = ("_colorize", "_suggestions", "ast", "tokenize", "unicodedata")


@once
def load_traceback_modules() -> None:
    """Import now what `traceback` would import when the first handler fails.

    If the process forked during that later import, the child could inherit the import's lock and wait for it forever.
    """
    for name in _TRACEBACK_MODULES:
        with suppress(ImportError):  # A frozen program may lack some.
            import_module(name)
    # Resolve the lazy imports of `traceback` too. That takes the import lock even for a loaded module.
    traceback.format_exception(Exception())


def expose_modules_being_imported() -> None:
    """Mark the modules that the caller of `run_forever()` is still importing as fully imported.

    Suppose that `jobs.py` calls `run_forever()` at its top level, so that `import jobs` never finishes. The same import
    would then block in a handler, and so would the pickling of `ctx.call`. After this call, other threads get the
    partly executed module at once, as they do with a main script.
    """
    for frame, _ in traceback.walk_stack(sys._getframe()):
        spec = frame.f_globals.get("__spec__")
        if spec is not None and frame.f_code.co_name == "<module>":
            spec._initializing = False  # The import system takes a module's lock only while this is set.
