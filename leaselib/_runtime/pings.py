"""Pings: tell a dead man's switch, such as healthchecks.io or Cronitor, of runs that start and end here.

For each host there is a queue, and a thread that alone sends what is in it, one after the other: a start that arrived
after its end would look like a run that hangs. So a host that hangs delays no other, and no run. Whoever puts a ping
into a queue may hold any lock; the queue's own is held by nobody who waits for the network or writes a log record.
"""

from __future__ import annotations

import contextlib
import logging
import threading
from collections import deque
from typing import NamedTuple
from urllib.parse import urlsplit

from leaselib._config.ping_urls import PingURLs, opener
from leaselib._util import clock, threads

QUEUE_SIZE = 1_000
TIMEOUT_S = 10.0
PAUSES_S = (0.5, 2.0, 8.0)
"""Between the tries of one ping."""
HURRY_S = 0.1
"""The same while stop() waits."""
ANSWERS_TO_TRY_AGAIN = (408, 425, 429)
"""Beside those from 500 on, which tell of trouble at the server."""
_log = logging.getLogger("leaselib.pings")


class Ping(NamedTuple):
    """One request."""

    job: str
    event: str
    url: str


class Pings:
    """Those of one instance. Its lock guards `_hosts`: whoever calls holds it."""

    def __init__(self) -> None:
        self._hosts: dict[str, Host] = {}

    def put(self, event: str, job: str, urls: PingURLs) -> None:
        """Has a run's event told. Never waits."""
        for name, url in urls.of(job).items():
            place = urlsplit(url).netloc
            host = self._hosts.get(place)
            if host is None:  # also for the run's end: while the interpreter ends no thread can be made
                host = self._hosts[place] = Host(place)
            host.put(Ping(job, event, url) if name == event else None)

    def close(self, timeout_ms: int) -> None:
        """Waits until all were sent, for that time at most; what is left then is dropped."""
        end_ms, hosts = clock.SYSTEM.boot_ms() + timeout_ms, list(self._hosts.values())
        for host in hosts:
            host.hurry()
        for host in hosts:
            host.end(end_ms)


class Host:
    """The queue for one host, and its thread."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._changed = threading.Condition()  # guards all of this but what only the thread uses
        self._waiting: deque[Ping] = deque()
        self._thread: threading.Thread | None = None
        self._closing = False
        self._over = False  # nobody waits any more: each ping has one try
        self._dropped = 0
        self._told_dropped = False
        self._silent: set[str] = set()  # jobs whose pings don't arrive, which was told

    def put(self, ping: Ping | None) -> None:
        """Sends it after all others; the oldest gives way if there are too many. None only has the thread made."""
        with self._changed:
            if ping is not None:
                if len(self._waiting) >= QUEUE_SIZE:
                    self._waiting.popleft()
                    self._dropped += 1
                self._waiting.append(ping)
                self._changed.notify_all()
            if self._thread is None:
                with contextlib.suppress(RuntimeError):  # no more threads: the next ping tries again
                    self._thread = threads.spawn("pings", self._run)

    def hurry(self) -> None:
        """What waits is tried at once; then the thread ends."""
        with self._changed:
            self._closing = True
            self._changed.notify_all()

    def end(self, end_ms: int) -> None:
        """Waits for that until then."""
        with self._changed:
            self._changed.wait_for(lambda: self._thread is None, max(0, end_ms - clock.SYSTEM.boot_ms()) / 1000)
            left, self._over = len(self._waiting), True
            self._waiting.clear()
        if left:
            _log.warning("%d pings to %s were not sent before the scheduler had stopped", left, self._name)

    # ---- its thread --------------------------------------------------------------------------------------------------

    def _run(self) -> None:
        while (ping := self._next()) is not None:
            with contextlib.suppress(Exception):  # of a handler or a filter of the user's log
                self._send(ping)

    def _next(self) -> Ping | None:
        """Waits for one. None: the thread ends."""
        with self._changed:
            self._changed.wait_for(lambda: self._waiting or self._closing)
            if self._waiting:
                return self._waiting.popleft()
            self._thread = None
            self._changed.notify_all()
            return None

    def _send(self, ping: Ping) -> None:
        if self._dropped and not self._told_dropped:
            self._told_dropped = True
            _log.warning("%s is too slow: pings are dropped, the oldest first", self._name)
        for pause_s in (*PAUSES_S, None):
            error, final = _ask(ping.url)
            if error is None:
                if ping.job in self._silent:
                    self._silent.remove(ping.job)
                    _log.info("job %r: its pings arrive at %s again", ping.job, self._name)
                return
            if final or pause_s is None or self._over:
                break
            self._pause(pause_s)
        if ping.job not in self._silent:
            self._silent.add(ping.job)
            _log.warning(
                "job %r: its ping (%s) did not arrive at %s: %s; this is told again once one has arrived",
                ping.job,
                ping.event,
                self._name,
                error,
            )

    def _pause(self, seconds: float) -> None:
        with self._changed:
            hurry = self._changed.wait_for(lambda: self._closing, seconds)
        if hurry:
            clock.sleep(HURRY_S)


def _ask(url: str) -> tuple[str | None, bool]:
    """Asks for that URL: what went wrong, in words without the URL, and whether it would go wrong again."""
    from urllib.error import HTTPError
    from urllib.request import Request

    try:
        request = Request(url, headers={"User-Agent": "leaselib"})  # noqa: S310  http or https: see _ping_urls
        opener().open(request, timeout=TIMEOUT_S).close()
    except HTTPError as error:
        error.close()
        return f"HTTP status {error.code}", error.code < 500 and error.code not in ANSWERS_TO_TRY_AGAIN
    except Exception as error:  # noqa: BLE001  whatever a server answers
        reason = getattr(error, "reason", None)
        raised = reason if isinstance(reason, OSError) else error
        return getattr(raised, "strerror", None) or type(raised).__name__, False
    return None, False
