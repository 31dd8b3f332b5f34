"""HTTP pings that report runs to a monitoring service such as healthchecks.io or Cronitor.

Each host has its own queue and thread, so a slow host delays neither runs nor other hosts. Pings to one host are sent
in order, because a start that arrived after its result would look like a hung run.

Ping URLs contain secrets. Log messages name only the host.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import urlsplit

import tenacity

from leaselib._config.ping_urls import PingURLs, opener
from leaselib._runtime.background_queue import BackgroundQueue
from leaselib._runtime.settings import DEFAULT_SETTINGS, RuntimeSettings
from leaselib._util import clock
from leaselib._util.logs import get_logger

PING_EVENTS = ("start", "success", "failed")
QUEUE_SIZE = 1_000
RETRYABLE_CLIENT_ERRORS = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_EARLY, HTTPStatus.TOO_MANY_REQUESTS)

_log = get_logger("leaselib.pings")


class Ping(NamedTuple):
    """One request to send."""

    job: str
    event: str
    url: str


class PingError(Exception):
    """A ping was not delivered. The message does not contain the URL."""


class TransientPingError(PingError):
    """A ping was not delivered, but a retry may succeed."""


class Pings:
    """The pings of one instance."""

    def __init__(self, settings: RuntimeSettings = DEFAULT_SETTINGS) -> None:
        self._settings = settings
        self._senders: dict[str, HostSender] = {}

    def put(self, event: str, job: str, urls: PingURLs) -> None:
        """Queue the ping for an event, if the job has one, without blocking. The caller holds the engine lock."""
        for url_event, url in urls.of(job).items():
            queue = self._sender_for(url).queue
            if url_event == event:
                queue.put(Ping(job=job, event=event, url=url))
            else:
                # The run may end during interpreter shutdown, when threads can no longer be started.
                queue.start()

    def close(self, timeout_ms: int) -> None:
        """Wait for queued pings to be sent, and drop those that remain after the timeout."""
        deadline_ms = clock.SYSTEM.boot_ms() + timeout_ms
        senders = list(self._senders.values())
        for sender in senders:
            sender.queue.close()
        for sender in senders:
            sender.queue.join(clock.SYSTEM.seconds_until(deadline_ms))
            sender.abandon()

    def _sender_for(self, url: str) -> HostSender:
        host = urlsplit(url).netloc
        if host not in self._senders:
            self._senders[host] = HostSender(host, self._settings)
        return self._senders[host]


class HostSender:
    """Sends the pings for one host, with retries."""

    def __init__(self, host: str, settings: RuntimeSettings) -> None:
        self.queue = BackgroundQueue("pings", self._deliver, QUEUE_SIZE, settings)
        self._host = host
        self._settings = settings
        self._abandoned = False
        self._overflow_reported = False
        self._failing_jobs: set[str] = set()
        self._retrying = tenacity.Retrying(
            retry=tenacity.retry_if_exception(self._should_retry),
            stop=tenacity.stop_after_attempt(1 + len(settings.ping_retry_delays_s)),
            wait=tenacity.wait_chain(*map(tenacity.wait_fixed, settings.ping_retry_delays_s)),
            sleep=self._sleep,
            reraise=True,
        )

    def abandon(self) -> None:
        """Drop the queued pings. Later pings are tried only once."""
        self._abandoned = True
        if count := self.queue.clear():
            _log.warning("%d pings to %s were not sent before the scheduler stopped.", count, self._host)

    def _deliver(self, ping: Ping) -> None:
        try:
            self._retrying(send_ping, ping.url, self._settings.ping_timeout_s)
        except PingError as error:
            self._report_failure(ping, str(error))
        else:
            if ping.job in self._failing_jobs:
                self._failing_jobs.remove(ping.job)
                _log.info("Pings for job %r are reaching %s again.", ping.job, self._host)
        if self.queue.dropped and not self._overflow_reported:
            self._overflow_reported = True
            _log.warning("%s is too slow; the oldest queued pings are being dropped.", self._host)

    def _report_failure(self, ping: Ping, cause: str) -> None:
        if ping.job not in self._failing_jobs:
            self._failing_jobs.add(ping.job)
            _log.warning(
                "The %s ping for job %r did not reach %s: %s. Further failures are not logged until a ping succeeds.",
                ping.event,
                ping.job,
                self._host,
                cause,
            )

    def _should_retry(self, error: BaseException) -> bool:
        return isinstance(error, TransientPingError) and not self._abandoned

    def _sleep(self, seconds: float) -> None:
        """Wait before a retry, but only briefly once the scheduler is stopping."""
        if self.queue.wait_until_closed(seconds):
            clock.sleep(self._settings.ping_closing_delay_s)


def send_ping(url: str, timeout_s: float) -> None:
    """Request a URL once, or raise PingError."""
    # These modules are slow to import. Parsing the `ping` option has already loaded them.
    from urllib.error import HTTPError
    from urllib.request import Request

    try:
        request = Request(url, headers={"User-Agent": "leaselib"})  # noqa: S310  The scheme has been validated.
        opener().open(request, timeout=timeout_s).close()
    except HTTPError as error:
        error.close()
        message = f"HTTP status {error.code}"
        if error.code >= HTTPStatus.INTERNAL_SERVER_ERROR or error.code in RETRYABLE_CLIENT_ERRORS:
            raise TransientPingError(message) from None
        raise PingError(message) from None
    except Exception as error:  # noqa: BLE001  A malformed response can raise almost anything.
        reason = getattr(error, "reason", None)
        cause = reason if isinstance(reason, OSError) else error
        raise TransientPingError(getattr(cause, "strerror", None) or type(cause).__name__) from None
