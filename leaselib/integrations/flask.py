"""Jobs of a Flask application: `jobs = Jobs()`, `@jobs.every(minutes=5)`, `jobs.init_app(app)`.

`Jobs` keeps what is registered, and passes it on to a scheduler for each application, `app.extensions["leaselib"]`.
Registering belongs to the thread that builds the application; the schedulers may be used by any.
"""

from __future__ import annotations

import contextlib
import sys
import weakref
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any, TypeVar

import click
from flask import Flask, current_app, request, request_started
from flask.cli import run_command
from flask.helpers import get_debug_flag
from werkzeug.serving import is_running_from_reloader

from leaselib import ConfigurationError, MemoryStore, Scheduler
from leaselib.integrations import _command, _serving

F = TypeVar("F", bound=Callable[..., Any])


class Jobs:
    """Scheduled jobs, registered before or after there is an application.

    Args:
        app: calls `init_app(app)`.
    """

    def __init__(self, app: Flask | None = None) -> None:
        self._registered: list[Callable[[Scheduler], object]] = []
        # Never started: it refuses what is wrong where that is written. Which heartbeat fits, an application decides.
        self._plan = Scheduler(MemoryStore(), lease=timedelta(days=365))
        self._schedulers: weakref.WeakSet[Scheduler] = weakref.WeakSet()
        if app is not None:
            self.init_app(app)

    def every(self, interval: Any = None, **options: Any) -> Callable[[F], F]:
        """A decorator with the arguments of `Scheduler.every`."""
        self._plan.every(interval, **options)  # now: a bare @jobs.every would else drop the job without a word
        return lambda func: self._register(func, lambda scheduler: scheduler.every(interval, **options)(func))

    def cron(self, expression: str, **options: Any) -> Callable[[F], F]:
        """A decorator with the arguments of `Scheduler.cron`."""
        self._plan.cron(expression, **options)
        return lambda func: self._register(func, lambda scheduler: scheduler.cron(expression, **options)(func))

    def on(self, event: str) -> Callable[[F], F]:
        """A decorator for listeners, as `Scheduler.on`."""
        self._plan.on(event)
        return lambda func: self._register(func, lambda scheduler: scheduler.on(event, func))

    def _register(self, func: F, step: Callable[[Scheduler], object]) -> F:
        for scheduler in (self._plan, *self._schedulers):
            step(scheduler)
        self._registered.append(step)
        return func

    @property
    def scheduler(self) -> Scheduler:
        """The current application's: `jobs.scheduler.run_now("report")`, `jobs.scheduler.health()`."""
        found: Scheduler | None = current_app.extensions.get("leaselib")
        if found is None:
            raise ConfigurationError(f"{current_app.name!r} has no scheduler yet: call jobs.init_app(app)")
        return found

    def init_app(self, app: Flask, *, start: bool | None = None) -> None:
        """Makes the application's scheduler, as `app.config` says, and starts it if this process serves requests.

        Args:
            start: True or False decides that, and goes before `LEASELIB_START`.
        """
        if "leaselib" in app.extensions:
            raise ConfigurationError(f"{app.name!r} has a scheduler already: call init_app once, or only Jobs(app)")
        options = app.config.get_namespace("LEASELIB_")
        url, configured = options.pop("url", None), options.pop("start", None)
        if not url:
            raise ConfigurationError(
                "app.config has no LEASELIB_URL: set it before init_app(app), such as "
                "app.config['LEASELIB_URL'] = 'sqlite:///jobs.db'"
            )
        start, served = configured if start is None else start, _serves()
        _serving.check_start(start)
        scheduler = _serving.HostedScheduler(url, _around(app) if served else app.app_context, options)
        for step in self._registered:
            step(scheduler)
        self._schedulers.add(scheduler)
        app.extensions["leaselib"] = scheduler
        app.cli.add_command(_cli(scheduler, url))
        if served if start is None else start:
            scheduler.start()
        elif start is None:
            _start_with_first_request(app, scheduler)


def _serves() -> bool:
    """Whether this process is known to serve requests: a server, or `flask run` but for its reloader's parent."""
    context = click.get_current_context(silent=True)
    if context is None or context.command is not run_command:
        return _serving.serves()
    reloads = context.params["reload"]
    return is_running_from_reloader() or not (get_debug_flag() if reloads is None else reloads)


def _around(app: Flask) -> Callable[[], contextlib.AbstractContextManager[None]]:
    """The application's context, once the code that builds the application is done: what jobs use may come last."""
    loading = _serving.Loading()

    @contextlib.contextmanager
    def around() -> Iterator[None]:
        loading.wait()
        with app.app_context():
            yield

    return around


def _start_with_first_request(app: Flask, scheduler: Scheduler) -> None:
    """For servers that aren't known, such as one in a script. Tests don't count, also where TESTING was forgotten."""

    def start(_: Flask, **__: Any) -> None:
        if not app.testing and not request.user_agent.string.startswith("Werkzeug/"):  # so Flask's test client says
            request_started.disconnect(start, app)
            scheduler.start()

    request_started.connect(start, app, weak=False)


def _cli(scheduler: Scheduler, url: str) -> click.Command:
    return click.Command(
        "leaselib",
        params=[click.Argument(["arguments"], nargs=-1, type=click.UNPROCESSED)],
        callback=lambda arguments: sys.exit(_command.run(scheduler, url, arguments)),
        context_settings={"ignore_unknown_options": True},
        help=_command.HELP,
        short_help="Run jobs, or look at them.",
    )
