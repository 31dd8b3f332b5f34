"""Looks at leaselib's frames as an error reporter does."""

import sys
import traceback
from collections.abc import Mapping

SECRET = "reset-token-7f3a"


def shows_in_repr(value):
    try:
        return SECRET in repr(value)
    except AttributeError:  # The object's constructor has failed.
        return False


def shows_in_sentry(value):
    """Return whether Sentry could show the secret. It lists the items of a container, whatever its `repr` is."""
    if shows_in_repr(value):
        return True
    if isinstance(value, Mapping):  # A context of variables is one too.
        return any(map(shows_in_sentry, value.values()))
    return isinstance(value, tuple | list | set) and any(map(shows_in_sentry, value))


def shows_in_elastic_apm(value):
    """Return whether Elastic APM could show the secret. It sends a string's text, also within built-in containers."""
    if isinstance(value, str):
        return SECRET in value
    if isinstance(value, dict):
        return any(map(shows_in_elastic_apm, value.values()))
    if isinstance(value, tuple | list | set):
        return any(map(shows_in_elastic_apm, value))
    return shows_in_repr(value)


def leaking_variables(shows_secret=shows_in_sentry):
    """Name the variables that show the secret, in leaselib's frames above the caller or in the current traceback."""
    frames = [*traceback.walk_stack(sys._getframe()), *traceback.walk_tb(sys.exc_info()[2])]
    return _leaks_in(frames, shows_secret)


def variables_leaked_by(error):
    """Name the variables that show the secret, in leaselib's frames of an exception and of those that led to it."""
    return _leaks_in(_chained_frames(error), shows_in_sentry)


def _chained_frames(error):
    yield from traceback.walk_tb(error.__traceback__)
    for earlier in {error.__cause__, error.__context__} - {None}:
        yield from _chained_frames(earlier)


def _leaks_in(frames, shows_secret):
    ours = [frame for frame, _ in frames if frame.f_globals["__name__"].startswith("leaselib.")]
    assert ours
    return {
        f"{frame.f_globals['__name__']}.{frame.f_code.co_name}: {name}"
        for frame in ours
        for name, value in frame.f_locals.items()
        if shows_secret(value)
    }
