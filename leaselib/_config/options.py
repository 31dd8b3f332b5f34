"""Options: durations, defaults, and the relations between options.

Durations come in as seconds or timedelta and go on as whole milliseconds.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any, Literal, TypedDict

from leaselib._config.handlers import handler_of
from leaselib._config.ping_urls import PingURLs, ping_urls
from leaselib._model.enums import Overlap
from leaselib._util.validation import (
    Duration,
    check_choice,
    check_int,
    closest_name,
    duration_ms,
)
from leaselib.errors import ConfigurationError

Around = Callable[..., AbstractContextManager[Any]]
OnStoreLoss = Literal["abort", "continue"]

DEFAULT_LEASE_S = 30
BEATS_IN_LEASE = 6
"""So many heartbeats fit into a lease, by default and by the time that each may take."""


class JobOptionsDict(TypedDict, total=False):
    """The options that a scheduler has defaults for and that every job can override; durations in seconds."""

    lease: Duration
    heartbeat: Duration
    max_attempts: int
    overlap: Overlap
    jitter: Duration
    catch_up: Duration
    max_late: Duration
    history_size: int
    max_runtime: Duration | None
    on_store_loss: OnStoreLoss
    around: Around | Sequence[Around] | None
    ping: str | Mapping[str, str | None] | PingURLs | None


_KNOWN = tuple(JobOptionsDict.__annotations__)


@dataclass(frozen=True, slots=True)
class JobOptions:
    """A job's options, checked; durations in whole milliseconds. `jitter_ms` of None is the default: see `jitter`."""

    lease_ms: int
    heartbeat_ms: int
    max_attempts: int
    overlap: Overlap
    jitter_ms: int | None
    catch_up_ms: int
    max_late_ms: int
    history_size: int
    max_runtime_ms: int | None
    on_store_loss: OnStoreLoss
    around: Around | None
    ping: PingURLs | None

    def unusual(self) -> dict[str, Any]:
        """Those that aren't as they are by default, for people; durations in milliseconds."""
        usual = job_options({}, JobOptions)
        values = {name: getattr(self, name) for name in self.__slots__ if name not in ("around", "ping")}
        return {name: value for name, value in values.items() if value != getattr(usual, name)}

    @property
    def margin_ms(self) -> int:
        """How long before its lease can end a runner stops trusting it: min(heartbeat, lease / 4)."""
        return min(self.heartbeat_ms, self.lease_ms // 4)

    @property
    def keep_ms(self) -> int:
        """The largest lateness that any claim of the job may have."""
        return max(self.max_late_ms, self.catch_up_ms)

    def jitter(self, gap_ms: int) -> int:
        """The longest random delay before a claim: never over a tenth of the gap between two slots, unless set.

        A jitter that was set by hand is kept as it is, but for never reaching into the next slot. None makes a claim
        too late: half of `max_late` is left for the rest.
        """
        jitter_ms = min(1000, gap_ms // 10) if self.jitter_ms is None else min(self.jitter_ms, gap_ms)
        return min(jitter_ms, self.max_late_ms // 2)

    @property
    def call_timeout_ms(self) -> int:
        """How long one claim, finish or release may take: a third of the lease, so that several fit into it."""
        return max(50, min(10_000, self.lease_ms // 3))

    @property
    def beat_timeout_ms(self) -> int:
        """How long one heartbeat may take: no longer than the time to the next, so that a stalled one costs one."""
        return max(50, min(self.heartbeat_ms, self.lease_ms // BEATS_IN_LEASE))


def default_workers() -> int:
    """min(32, cpus + 4): handlers that run at once unless `max_workers` says otherwise."""
    return min(32, (os.cpu_count() or 1) + 4)


def _around(given: Any) -> Around | None:
    """What is entered around a handler, as one callable that takes its context; of several the first is outermost.

    Raises:
        ConfigurationError: one can't be called for a context manager.
    """
    try:
        several = [handler_of(one) for one in _flat(given)]
    except ConfigurationError:
        raise ConfigurationError(
            f"around must be a callable that returns a context manager, such as around=app.app_context (without "
            f"calling it) or a function below @contextlib.contextmanager; this is {given!r:.100}"
        ) from None

    @contextmanager
    def entered(context: Any) -> Iterator[None]:
        with ExitStack() as stack:
            for one in several:
                stack.enter_context(one(context))
            yield

    return entered if len(several) > 1 else next(iter(several), None)


def _flat(given: Any) -> list[Any]:
    """What lists hold, and lists in them: integrations put what a project has in `around` inside their own."""
    if isinstance(given, list | tuple):
        return [one for part in given for one in _flat(part)]
    return [] if given is None else [given]


def job_options(given: Mapping[str, Any], asked: Callable[..., Any] | None = None) -> JobOptions:
    """Checks a job's options, the scheduler's defaults merged in.

    Args:
        asked: the function that was given them; what else it takes may be what an unknown word was meant to be.

    Raises:
        ConfigurationError: an option is unknown, of the wrong kind or out of range, or two don't go together.
    """
    for name in given:
        if name not in _KNOWN:
            words = (*(getattr(asked, "__kwdefaults__", None) or ()), *_KNOWN)
            near = closest_name(str(name), words)
            advice = f"do you mean {near!r}?" if near else f"there are {', '.join(words)}"
            raise ConfigurationError(f"unknown option {name!r:.100}; {advice}")
    lease_ms = duration_ms("lease", given.get("lease", DEFAULT_LEASE_S), min_ms=10)
    usual_ms = max(1, min(5000, lease_ms // BEATS_IN_LEASE))
    heartbeat_ms = duration_ms("heartbeat", given.get("heartbeat", usual_ms / 1000), min_ms=1)
    if heartbeat_ms * 2 >= lease_ms:
        raise ConfigurationError(
            f"heartbeat must be under half of lease, so that a missed one doesn't end it: heartbeat is "
            f"{heartbeat_ms / 1000:g} s and lease {lease_ms / 1000:g} s; write heartbeat={usual_ms / 1000:g}, or leave "
            f"it out"
        )
    jitter, max_runtime = given.get("jitter"), given.get("max_runtime")
    return JobOptions(
        lease_ms=lease_ms,
        heartbeat_ms=heartbeat_ms,
        max_attempts=check_int("max_attempts", given.get("max_attempts", 3), minimum=1),
        overlap=check_choice("overlap", given.get("overlap", "skip"), ("skip", "allow")),
        jitter_ms=None if jitter is None else duration_ms("jitter", jitter, min_ms=0),
        catch_up_ms=duration_ms("catch_up", given.get("catch_up", 300), min_ms=0),
        max_late_ms=duration_ms("max_late", given.get("max_late", 60), min_ms=0),
        history_size=check_int("history_size", given.get("history_size", 100), minimum=0),
        max_runtime_ms=None if max_runtime is None else duration_ms("max_runtime", max_runtime, min_ms=1),
        on_store_loss=check_choice("on_store_loss", given.get("on_store_loss", "abort"), ("abort", "continue")),
        around=_around(given.get("around")),
        ping=ping_urls(given.get("ping")),
    )
