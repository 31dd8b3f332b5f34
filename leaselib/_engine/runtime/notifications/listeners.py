"""The event listeners of a scheduler, which outlive its instances."""

import inspect
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress

from leaselib._jobs.config.callables import check_runnable, describe, refuse_method, takes
from leaselib._system.hosts.isolation import call_and_pop_contexts, call_isolated
from leaselib._util.formatting import short_repr
from leaselib._util.logs import get_logger
from leaselib.errors import ConfigurationError
from leaselib.events import EVENT_NAMES, Event, Listener

AlertFunction = Callable[[str, str], object]

_log = get_logger("leaselib.scheduler")


def check_event_name(name: str) -> None:
    """Raise ConfigurationError unless an event has this name."""
    if name not in EVENT_NAMES:
        raise ConfigurationError(f"Unknown event {short_repr(name)}. Choose from: {', '.join(EVENT_NAMES)}.")


class Listeners:
    """A scheduler's listeners. No lock is needed, because the only change is an atomic append.

    Attributes:
        by_event: Each event's listeners, in the order in which they were added.
        alert_functions: The functions of `Scheduler.on_problem`.
        context: Returns the context manager in which each listener runs. Framework integrations replace it.
    """

    def __init__(self) -> None:
        self.context: Callable[[], AbstractContextManager[object]] = nullcontext
        self.by_event: dict[str, list[Listener]] = {name: [] for name in EVENT_NAMES}
        self.alert_functions: list[AlertFunction] = []

    def add(self, name: str, listener: Listener) -> None:
        """Add a listener, or raise ConfigurationError."""
        check_event_name(name)
        refuse_method(listener, f"scheduler.on({name!r})")
        if not callable(listener) or inspect.iscoroutinefunction(listener) or not takes(listener, None):
            raise ConfigurationError(f"A listener must take one Event and must not be async, got {listener!r:.100}.")
        self.by_event[name].append(listener)

    def add_alert(self, function: AlertFunction) -> None:
        """Add an alert function, or raise ConfigurationError."""
        refuse_method(function, "scheduler.on_problem")
        if not callable(function) or not takes(function, "subject", "text"):
            raise ConfigurationError(
                f"on_problem needs a function that takes two arguments, (subject, text), got {describe(function)}. "
                "To receive an Event instead, use on('failed')."
            )
        check_runnable(function)
        if function not in self.alert_functions:
            self.alert_functions.append(function)

    def call(self, listener: Listener, event: Event) -> None:
        """Call a listener with its own context variables. Log its exception, which also propagates."""
        try:
            call_isolated(self._call_in_framework, listener, event)
        except BaseException:
            with suppress(BaseException):
                _log.exception("Listener %r for event %r raised an exception.", listener, event.name)
            raise

    def call_alert(self, function: AlertFunction, subject: str, text: str) -> None:
        """Call an alert function in the same way as a listener."""
        try:
            call_isolated(self._call_in_framework, function, subject, text)
        except BaseException:
            with suppress(BaseException):
                _log.exception("The alert %r was not sent: %s raised an exception.", subject, describe(function))
            raise

    def _call_in_framework(self, function: Callable[..., object], *arguments: object) -> None:
        with self.context():
            call_and_pop_contexts(function, *arguments)
