"""Recognize uWSGI's processes, and follow its forks, which may not run the interpreter's hooks."""

import os
import sys
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from importlib import import_module

from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.stack import uwsgi_api

_MASTER_DETECTION = "always tell the master process from its workers"
_OFF = (False, b"0", b"false", b"off", b"no")


def is_uwsgi() -> bool:
    """Return whether uWSGI embeds this interpreter."""
    return uwsgi_api() is not None


def is_uwsgi_master() -> bool:
    """Return whether uWSGI forks its workers from this process."""
    uwsgi = uwsgi_api()
    if uwsgi is None:
        return False
    with best_effort("uWSGI", _MASTER_DETECTION):
        # Accept 0 too, which `masterpid()` returns if uWSGI runs without the option `master`.
        return bool(uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid()))
    return False


def is_spooler_beside_workers() -> bool:
    """Return whether this is uWSGI's spooler, which is killed at each reload and stop, and workers can run the jobs.

    If uWSGI has no workers, or none while it is idle, the spooler keeps the jobs. A repeated run is better than none.
    """
    uwsgi = uwsgi_api()
    is_spooler = getattr(uwsgi, "i_am_the_spooler", bool)  # The function exists only if a spooler is configured.
    if not is_spooler() or getattr(uwsgi, "numproc", None) == 0:
        return False
    options = _options()
    return all(options.get(name, False) in _OFF for name in ("cheap", "idle"))


def has_uwsgi_workers() -> bool:
    """In the master, return whether it has forked at least one worker."""
    with best_effort("uWSGI", "report changes that its master makes after it has forked the workers"):
        return any(worker["pid"] not in (0, os.getpid()) for worker in sys.modules["uwsgi"].workers())
    return False


def has_uwsgi_gevent_loop() -> bool:
    """Return whether uWSGI serves with gevent. It then runs no exit hooks, and may patch threading after our start."""
    return "gevent" in _options()


def has_uwsgi_threads_off() -> bool:
    """Return whether uWSGI keeps the GIL between requests, as it does by default up to version 2.0.26."""
    return not getattr(uwsgi_api(), "has_threads", True)


def _options() -> Mapping[str, object]:
    uwsgi = uwsgi_api()
    with best_effort("uWSGI", "let jobs finish under the option skip-atexit-teardown"):
        return {} if uwsgi is None else dict(uwsgi.opt)
    return {}


def after_uwsgi_fork(callback: Callable[[], None]) -> None:
    """Extend the post-fork hook, if this is uWSGI."""
    uwsgi = uwsgi_api()
    if uwsgi is None:
        return
    # Import uwsgidecorators now, because a later import would overwrite our hook. Ignore the exception that the import
    # raises if uWSGI has no master process.
    before_import = dict(vars(uwsgi))
    with suppress(Exception):
        import_module("uwsgidecorators")
    hook_after_import = getattr(uwsgi, "post_fork_hook", None)
    # The import replaces any `post_fork_hook`, `spooler` and `mule_msg_hook` of the application, so put them back.
    vars(uwsgi).update(before_import)
    hook_before_import = before_import.get("post_fork_hook")

    def post_fork_hook() -> None:
        # Call each hook even if an earlier one raises, because uWSGI only prints the exception, and the worker goes on.
        with ExitStack() as afterwards:  # It makes its calls in reverse order.
            afterwards.callback(callback)
            if hook_after_import is not None:
                afterwards.callback(hook_after_import)
            # The two hooks are the same if the import has failed, or had already happened.
            if hook_before_import is not None and hook_before_import is not hook_after_import:
                hook_before_import()

    vars(uwsgi)["post_fork_hook"] = post_fork_hook


def at_uwsgi_exit(callback: Callable[[], None]) -> None:
    """Extend the exit hook, if this is uWSGI with `skip-atexit-teardown`. Python's own exit hooks then never run."""
    if "skip-atexit-teardown" not in _options():
        return
    uwsgi = sys.modules["uwsgi"]
    previous_hook = getattr(uwsgi, "atexit", None)
    if getattr(previous_hook, "__module__", None) == __name__:  # It is still ours.
        return

    def exit_hook() -> None:
        try:
            if previous_hook is not None:
                previous_hook()  # It goes first, because uWSGI may kill the worker while we wait for jobs.
        finally:
            callback()

    vars(uwsgi)["atexit"] = exit_hook
