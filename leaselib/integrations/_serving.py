"""When the integrations start a scheduler, and when its first runs may begin. Owns nothing; any thread may ask."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from leaselib import ConfigurationError, Schedule, Scheduler

F = TypeVar("F", bound=Callable[..., Any])
SERVERS = {"cheroot", "daphne", "granian", "gunicorn", "hypercorn", "mod_wsgi", "uvicorn", "uwsgi", "waitress"}
_LOADERS = SERVERS | {"flask", "__main__"}
"""Their calls last as long as the server. Of one in C, such as pyuwsgi, only its script is seen."""
LOOK_S = 0.05


def serves() -> bool:
    """Whether the program is a server: `gunicorn`, `python -m gunicorn`, `waitress-serve`, Apache with mod_wsgi."""
    program = Path(sys.argv[0])
    name = program.parent.name if program.name == "__main__.py" else program.stem
    return name.partition("-")[0] in SERVERS


def check_start(start: object) -> None:
    """Refuses what comes from the environment as text: 'False' would start jobs.

    Raises:
        ConfigurationError: it is neither True nor False, nor None.
    """
    if start not in (None, True, False):
        raise ConfigurationError(f"START must be True or False, not a text; this is {start!r:.100}")


class HostedScheduler(Scheduler):
    """Enters `outer` around each handler, also of a job that has an `around` of its own."""

    def __init__(self, url: str, outer: Callable[[], object], options: dict[str, Any]) -> None:
        super().__init__(url, **options)
        self._outer, self._inner = outer, options.get("around")

    def add(self, func: F, schedule: Schedule, **options: Any) -> F:
        options["around"] = [self._outer, options.get("around", self._inner)]
        return super().add(func, schedule, **options)


class Loading:
    """A server's call that loads the application, made from within it. It ends before the server serves."""

    def __init__(self) -> None:
        frame = sys._getframe()
        while frame.f_back is not None and _package(frame.f_back.f_globals) not in _LOADERS:
            frame = frame.f_back
        self._frame = frame

    def wait(self) -> None:
        """Returns once the application is complete, or has failed."""
        pause = threading.Event()
        while self._goes_on():
            pause.wait(LOOK_S)

    def _goes_on(self) -> bool:
        try:
            self._frame.clear()
        except RuntimeError:  # it is still being executed
            return True
        return False


def _package(names: dict[str, object]) -> str:
    return str(names.get("__name__")).partition(".")[0]
