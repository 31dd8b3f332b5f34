"""Keep `-X lazy_imports=all` from deferring the imports that must run at once."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def eager_imports() -> Iterator[None]:
    """Let the modules that load in the block run their own imports at once, except those marked `lazy`.

    Use it for an application's modules, which may import others only to register their jobs. Also use it for the code
    of leaselib's threads. A deferred import would run in such a thread, where it fails if a deploy has removed the
    files, and where a fork can copy its lock.

    Python's mode is global, so the imports of other threads are eager meanwhile too.
    """
    if sys.get_lazy_imports() != "all":
        yield
        return
    sys.set_lazy_imports("normal")
    try:
        yield
    finally:
        sys.set_lazy_imports("all")
