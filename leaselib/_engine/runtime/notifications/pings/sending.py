"""HTTP pings that report runs to a monitoring service such as healthchecks.io or Cronitor.

A *ping* is one request, which reports the start or the end of a run. A *check* is what the service tracks with these
pings, usually one job. A *ping host* is the service's address, and can have many checks.

Each ping host has its own queue and thread, so a slow host delays neither runs nor other hosts. While one check waits
to retry a ping, the thread sends the pings of the other checks.

Ping URLs contain secrets. Log messages name only the host.
"""

from urllib.parse import urlsplit

from leaselib._engine.runtime.notifications.consumer import Consumer
from leaselib._engine.runtime.notifications.pings.backlog import PingQueue, QueuedPing
from leaselib._engine.runtime.notifications.pings.request import (
    PingError,
    RateLimitError,
    TransientPingError,
    send_ping,
)
from leaselib._engine.runtime.notifications.settings import DEFAULT_SETTINGS, NotificationSettings
from leaselib._jobs.config.ping_services import slugify
from leaselib._jobs.config.ping_urls import PingURLs
from leaselib._util import clock
from leaselib._util.logs import get_logger

PING_EVENTS = ("start", "success", "failed")
QUEUE_SIZE = 1_000
RATE_LIMIT_BACKOFF = (2, 4, 4)
"""Further retries after a rate limit, as multiples of the last retry delay. Together they take over a minute, by which
time a per-minute limit has been reset."""

_log = get_logger("leaselib.pings")


def ends_without_runner(event: str, reason: str | None, handler: str | None) -> bool:
    """Return whether an event needs a failure ping, because no runner will report the end of its slot.

    Such an event reports a dead run that gets no further attempt, or a stored job's missed slot.
    """
    if event == "interrupted":
        return reason in ("max_attempts", "superseded")
    return event == "skip" and reason == "missed" and handler is not None


class Pings:
    """The pings of one instance.

    Attributes:
        spawn_error: Why a host's thread could not be started, until `retry_failed_spawn` succeeds.
    """

    def __init__(self, settings: NotificationSettings = DEFAULT_SETTINGS) -> None:
        self.spawn_error: str | None = None
        self._settings = settings
        self._senders: dict[str, HostSender] = {}

    def put(self, event: str, job: str, urls: PingURLs, slot_ms: int, handler: str | None = None) -> None:
        """Queue the ping for an event, if the job has one, without blocking. The caller holds the engine lock.

        If `handler` is given, log messages about the ping name it instead of the job. Each problem is logged once per
        name, so the handler's jobs share one message.
        """
        for url_event, url in urls.of(job, slot_ms).items():
            sender = self._sender_for(url)
            if url_event == event:
                sender.put(QueuedPing(job=job, slot_ms=slot_ms, event=event, url=url, templates=urls, handler=handler))
            else:
                # Start the thread for the run's other pings now, so that a failure to start it shows early.
                sender.wake()
            self.spawn_error = sender.spawn_error or self.spawn_error

    def retry_failed_spawn(self) -> str | None:
        """Start the threads that are missing, and return the error if that fails. The caller holds the engine lock."""
        self.spawn_error = None
        for sender in self._senders.values():
            self.spawn_error = sender.retry_failed_spawn() or self.spawn_error
        return self.spawn_error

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
        host = urlsplit(url).netloc  # It is safe to log, because `ping_urls` rejects a user name or password.
        if host not in self._senders:
            self._senders[host] = HostSender(host, self._settings)
        return self._senders[host]


class HostSender(Consumer[QueuedPing]):
    """Sends the pings for one host. Thread-safe. The base class's thread calls `_take` and `_consume` in a loop."""

    def __init__(self, host: str, settings: NotificationSettings) -> None:
        super().__init__("pings")
        self._host = host
        self._settings = settings
        self._backlog = PingQueue(QUEUE_SIZE)
        self._reporter = _Reporter(host)
        self._abandoned = False

    def put(self, ping: QueuedPing) -> None:
        """Queue a ping without blocking."""
        with self._changed:
            self._backlog.add(ping, clock.SYSTEM.boot_ms())
            self.wake()

    def close(self) -> None:
        """Shorten the retry delays, and let the thread exit once its queue is empty."""
        with self._changed:
            self._backlog.max_delay_ms = self._settings.ping_closing_delay_s * 1000
            super().close()

    def abandon(self) -> None:
        """Drop the queued pings. Later pings are tried only once."""
        with self._changed:
            self._abandoned = True
            count = self._backlog.clear()
            self._changed.notify_all()
        if count:
            _log.warning("%d pings to %s were not sent before the scheduler stopped.", count, self._host)

    def _take(self) -> QueuedPing | None:
        while self._backlog or not self._closed:
            if ping := self._backlog.take(clock.SYSTEM.boot_ms()):
                return ping
            due_ms = self._backlog.next_due_ms()
            self._changed.wait(None if due_ms is None else clock.SYSTEM.seconds_until(int(due_ms) + 1))
        return None

    def _consume(self, item: QueuedPing) -> None:
        try:
            send_ping(item.url, self._settings.ping_timeout_s)
        except PingError as error:
            self._handle_failure(item, error)
        else:
            self._reporter.delivered(item)
        self._reporter.warn_of_shared_check(item)
        if self._backlog.overflowed:
            self._reporter.overflowed()

    def _handle_failure(self, ping: QueuedPing, error: PingError) -> None:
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
        self._failing_log_names: set[str] = set()
        self._warnings: set[str] = set()
        self._job_by_check: dict[str, str] = {}

    def delivered(self, ping: QueuedPing) -> None:
        if ping.log_name in self._failing_log_names:
            self._failing_log_names.remove(ping.log_name)
            _log.info("Pings for %s are reaching %s again.", ping.log_name, self._host)

    def failed(self, ping: QueuedPing, cause: str) -> None:
        if ping.log_name not in self._failing_log_names:
            self._failing_log_names.add(ping.log_name)
            _log.warning(
                "The %s ping for %s did not reach %s: %s. Further failures are not logged until a ping succeeds.",
                ping.event,
                ping.log_name,
                self._host,
                cause,
            )

    def skipped(self, ping: QueuedPing) -> None:
        self._warn_once(
            f"Pings for {ping.log_name} are rate limited by {self._host}, so some runs are not reported. "
            "The latest run and the latest failure are still sent."
        )

    def overflowed(self) -> None:
        self._warn_once(f"{self._host} is too slow; the oldest queued pings are being dropped.")

    def warn_of_shared_check(self, ping: QueuedPing) -> None:
        """Warn if different job names lead to one check, where the pings of one job hide the silence of the other."""
        # Test only the URLs that identify a job by its slug, because different names can have the same slug. Do not
        # track a ping that has a `handler`. Its job may be one of many one-offs, whose names would fill the memory.
        if not ping.templates.uses_slug or ping.handler is not None:
            return
        first_job = self._job_by_check.setdefault(ping.check, ping.job)
        if first_job == ping.job:
            return
        slug = slugify(ping.job)
        if slug == slugify(first_job):
            shared = f"the slug {slug!r}"
        else:
            shared = "the part of their slugs that Sentry keeps"
        self._warn_once(
            f"Jobs {first_job!r} and {ping.job!r} share {shared}, and therefore one check on "
            f"{self._host}. Give one of them its own ping URL."
        )

    def _warn_once(self, message: str) -> None:
        if message not in self._warnings:
            self._warnings.add(message)
            _log.warning("%s", message)
