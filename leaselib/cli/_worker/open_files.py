"""Fit the number of shell commands that `leaselib cron` runs at once to the process's limit on open files."""

import sys
from contextlib import suppress

FILES_PER_COMMAND = 6
"""A running command needs two descriptors, and one that is starting needs more."""
OTHER_FILES = 64


def make_room_for_commands(count: int) -> int:
    """Raise the soft limit as far as `count` commands need and the hard limit allows. Return how many fit."""
    if sys.platform == "win32":
        return count
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = OTHER_FILES + FILES_PER_COMMAND * count
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return count
    raised = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    with suppress(ValueError, OSError):  # The kernel may have a lower maximum than the hard limit.
        resource.setrlimit(resource.RLIMIT_NOFILE, (raised, hard))
        soft = raised
    return max(1, (soft - OTHER_FILES) // FILES_PER_COMMAND)
