"""The user who runs a crontab, and the environment and directory that cron would give their commands."""

import os
import sys
from collections.abc import Mapping
from contextlib import suppress

from leaselib._util.hidden import hide
from leaselib._util.user import current_user

if sys.platform != "win32":
    import pwd


def user_id(name: str) -> int | None:
    """Return the ID of a user, or None if this machine has no such user."""
    if sys.platform != "win32":
        with suppress(KeyError, ValueError):
            return pwd.getpwnam(name).pw_uid
    return None


def is_current_user(name: str) -> bool:
    """Return whether commands run as this user. Prefer IDs, because `su -m` keeps another user's environment."""
    if sys.platform != "win32" and (uid := user_id(name)) is not None:
        return uid == os.geteuid()
    return name == current_user()


def environment(variables: Mapping[str, str]) -> dict[str, str]:
    """Return this process's environment with a file's variables. As in cron, the password file supplies defaults."""
    env = {name: hide(value) for name, value in os.environ.items()}  # `hide` changes only `repr`, for error reports.
    if sys.platform != "win32":
        with suppress(KeyError):
            user = pwd.getpwuid(os.geteuid())
            for name, value in (("HOME", user.pw_dir), ("LOGNAME", user.pw_name), ("USER", user.pw_name)):
                env[name] = env.get(name) or value
    return {**env, **{native(name): native(value) for name, value in variables.items()}}


def inherited_home() -> str | None:
    """Return the HOME of this process, or None if it is unset or the same as in the password file."""
    home = os.environ.get("HOME") or None
    if sys.platform != "win32":
        with suppress(KeyError):
            if home == pwd.getpwuid(os.geteuid()).pw_dir:
                return None
    return home


def native(text: str) -> str:
    """Convert text from the crontab so that a command receives it as UTF-8, even if this process has another locale."""
    return os.fsdecode(text.encode())


def can_enter(path: str) -> bool:
    """Return whether a command can start in a directory."""
    return os.path.isdir(path) and os.access(path, os.X_OK)  # noqa: PTH112  Path.is_dir() may raise.
