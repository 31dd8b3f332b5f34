"""The default of `stop_timeout` under servers and debug reloaders that cannot wait for the usual time."""

from leaselib._jobs.config.options import DEFAULT_STOP_TIMEOUT_S
from leaselib._system.hosts.reloaders import is_reloader_child
from leaselib._system.hosts.servers import is_mod_wsgi

RELOAD_STOP_TIMEOUT_S = 1
"""Under a debug reloader, a developer waits for every restart."""
APACHE_STOP_TIMEOUT_S = 2
"""Apache kills a process 3 seconds after asking it to stop."""


def default_stop_timeout_s() -> int:
    """Return the shorter timeout for a debug reloader or Apache, or else the object `DEFAULT_STOP_TIMEOUT_S`.

    The scheduler recognizes that object with `is`, and so knows that nobody has chosen a timeout. The command of a
    dedicated worker may then apply its own default.
    """
    if is_reloader_child():
        return RELOAD_STOP_TIMEOUT_S
    if is_mod_wsgi():
        return APACHE_STOP_TIMEOUT_S
    return DEFAULT_STOP_TIMEOUT_S
