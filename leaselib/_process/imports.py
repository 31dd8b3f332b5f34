"""Let handlers use a module whose import never ends, because it calls `run_forever()`."""

from __future__ import annotations

import sys
import traceback


def expose_modules_being_imported() -> None:
    """Keep other threads from waiting for the imports that the calling thread is in.

    Those modules then behave like a main script. Otherwise `import` would block in a handler, and so would the pickling
    of `ctx.call`.
    """
    for frame, _ in traceback.walk_stack(sys._getframe()):
        spec = frame.f_globals.get("__spec__")
        if spec is not None and frame.f_code.co_name == "<module>":
            spec._initializing = False  # The import system takes a module's lock only while this is set.
