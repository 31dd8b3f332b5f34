"""HTTP pings that report runs to a monitoring service such as healthchecks.io or Cronitor.

Each host has its own backlog and thread, so a slow host delays neither runs nor other hosts. The thread never sleeps
for one check while another has a ping to send.

Ping URLs contain secrets. Log messages name only the host.
"""

from __future__ import annotations

import threading
from contextlib import suppress
from urllib.parse import urlsplit

from leaselib._config.ping_services import slugify
from leaselib._config.ping_urls import PingURLs
from leaselib._runtime.ping_backlog import CheckIn, PingBacklog
from leaselib._runtime.ping_request import PingError, RateLimitError, TransientPingError, send_ping
from leaselib._runtime.settings import DEFAULT_SETTINGS, RuntimeSettings
from leaselib._util import clock, threads
from leaselib._util.logs import get_logger

PING_EVENTS = ("start", "success", "failed")
QUEUE_SIZE = 1_000
RATE_LIMIT_BACKOFF = (2, 4, 4)
"""Further retries after a rate limit, as multiples of the last retry delay. They outlast a limit per minute."""

_log = get_logger("leaselib.pings")


def ends_without_runner(event: str, reason: str | None, handler: str | None) -> bool:
    """Return whether an event reports that this instance closed a dead run or gave up a slot of a stored job."""
    if event == "interrupted":
        return reason in ("max_attempts", "superseded")
    return event == "skip" and reason == "missed" and handler is not None


class Pings:
    """The pings of one instance."""

    def __init__(self, settings: RuntimeSettings = DEFAULT_SETTINGS) -> None:
        self._settings = settings
        self._senders: dict[str, HostSender] = {}

    def put(self, event: str, job: str, urls: PingURLs, slot_ms: int) -> None:
        """Queue the ping for an event, if the job has one, without blocking. The caller holds the engine lock."""
        for url_event, url in urls.of(job, slot_ms).items():
            sender = self._sender_for(url)
            if url_event == event:
                sender.put(CheckIn(job=job, slot_ms=slot_ms, event=event, url=url, templates=urls))
            else:
                # The run may end during interpreter shutdown, when threads can no longer be started.
                sender.start()

    def close(self, timeout_ms: int) -> None:
        """Wait for queued pings to be sent, and drop those that remain after the timeout."""
        deadline_ms = clock.SYSTEM.boot_ms() + timeout_ms
        senders = list(self._senders.values())
        for sender in senders:
            sender.close()
        for sender in senders:
            sender.join(clock.SYSTEM.seconds_until(deadline_ms))
            sender.abandon()

    def _sender_for(self, url: str) -> HostSender:
        host = urlsplit(url).netloc
        if host not in self._senders:
            self._senders[host] = HostSender(host, self._settings)
        return self._senders[host]


class HostSender:
    """Sends the pings for one host, on a thread that starts on demand. Thread-safe."""

    def __init__(self, host: str, settings: RuntimeSettings) -> None:
        self._host = host
        self._settings = settings
        self._changed = settings.condition_factory(settings.lock_factory())
        self._backlog = PingBacklog(QUEUE_SIZE)
        self._reporter = _Reporter(host)
        self._thread: threading.Thread | None = None
        self._closed = False
        self._abandoned = False

    def put(self, ping: CheckIn) -> None:
        """Queue a ping without blocking."""
        with self._changed:
            self._backlog.add(ping, clock.SYSTEM.boot_ms())
            self._changed.notify_all()
        self.start()

    def start(self) -> None:
        """Start the thread unless it is running. If that fails, the next `put` tries again."""
        with self._changed, suppress(RuntimeError):
            if self._thread is None:
                self._thread = threads.spawn("pings", self._run)

    def close(self) -> None:
        """Shorten the retry delays, and make the thread exit whenever the backlog is empty."""
        with self._changed:
            self._closed = True
            self._backlog.max_delay_ms = self._settings.ping_closing_delay_s * 1000
            self._changed.notify_all()

    def join(self, timeout_s: float) -> None:
        """Wait for the thread to exit after `close`."""
        with self._changed:
            self._changed.wait_for(lambda: self._thread is None, timeout_s)

    def abandon(self) -> None:
        """Drop the queued pings. Later pings are tried only once."""
        with self._changed:
            self._abandoned = True
            count = self._backlog.clear()
            self._changed.notify_all()
        if count:
            _log.warning("%d pings to %s were not sent before the scheduler stopped.", count, self._host)

    def _run(self) -> None:
        while (ping := self._next_ping()) is not None:
            with suppress(BaseException):  # Only a failing log handler can raise here.
                self._deliver(ping)
                self._reporter.check_slug(ping)
                if self._backlog.overflowed:
                    self._reporter.overflowed()

    def _next_ping(self) -> CheckIn | None:
        """Wait until a ping is due. Return None when the thread should exit."""
        with self._changed:
            while self._backlog or not self._closed:
                if ping := self._backlog.take(clock.SYSTEM.boot_ms()):
                    return ping
                due_ms = self._backlog.next_due_ms()
                self._changed.wait(None if due_ms is None else clock.SYSTEM.seconds_until(int(due_ms) + 1))
            self._thread = None
            self._changed.notify_all()
            return None

    def _deliver(self, ping: CheckIn) -> None:
        try:
            send_ping(ping.url, self._settings.ping_timeout_s)
        except PingError as error:
            self._handle_failure(ping, error)
        else:
            self._reporter.delivered(ping)

    def _handle_failure(self, ping: CheckIn, error: PingError) -> None:
        delay_s = _retry_delay_s(error, ping.retries, self._settings.ping_retry_delays_s)
        if delay_s is None or self._abandoned:
            self._reporter.failed(ping, str(error))
            return
        with self._changed:
            self._backlog.retry(ping, clock.SYSTEM.boot_ms(), int(delay_s * 1000))
            dropped = self._backlog.drop_outdated(ping.check) if isinstance(error, RateLimitError) else 0
        if dropped:
            self._reporter.skipped(ping)


def _retry_delay_s(error: PingError, retries: int, delays_s: tuple[float, ...]) -> float | None:
    """Return the delay before the next retry, or None to give up."""
    if isinstance(error, RateLimitError) and delays_s:
        delays_s += tuple(factor * delays_s[-1] for factor in RATE_LIMIT_BACKOFF)
    if not isinstance(error, TransientPingError) or retries >= len(delays_s):
        return None
    return max(delays_s[retries], error.retry_after_s)


class _Reporter:
    """Logs each problem with a host once. Only the host's thread uses it."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._failing_jobs: set[str] = set()
        self._warnings: set[str] = set()
        self._job_by_check: dict[str, str] = {}

    def delivered(self, ping: CheckIn) -> None:
        if ping.job in self._failing_jobs:
            self._failing_jobs.remove(ping.job)
            _log.info("Pings for job %r are reaching %s again.", ping.job, self._host)

    def failed(self, ping: CheckIn, cause: str) -> None:
        if ping.job not in self._failing_jobs:
            self._failing_jobs.add(ping.job)
            _log.warning(
                "The %s ping for job %r did not reach %s: %s. Further failures are not logged until a ping succeeds.",
                ping.event,
                ping.job,
                self._host,
                cause,
            )

    def skipped(self, ping: CheckIn) -> None:
        self._warn_once(
            f"Pings for job {ping.job!r} are rate limited by {self._host}, so some runs are not reported. "
            "The latest run and the latest failure are still sent."
        )

    def overflowed(self) -> None:
        self._warn_once(f"{self._host} is too slow; the oldest queued pings are being dropped.")

    def check_slug(self, ping: CheckIn) -> None:
        """Warn if different job names lead to one check, where the pings of one job hide the silence of the other."""
        if ping.templates.uses_slug and (other := self._job_by_check.setdefault(ping.check, ping.job)) != ping.job:
            slug = slugify(ping.job)
            shared = f"the slug {slug!r}" if slug == slugify(other) else "the part of their slugs that Sentry keeps"
            self._warn_once(
                f"Jobs {other!r} and {ping.job!r} share {shared}, and therefore one check on "
                f"{self._host}. Give one of them its own ping URL."
            )

    def _warn_once(self, message: str) -> None:
        if message not in self._warnings:
            self._warnings.add(message)
            _log.warning("%s", message)
