"""Connections to individual servers. This is the only module that uses redis-py's connection internals.

redis-py connects and parses replies. Its retries are disabled, and every wait is limited by the caller's deadline.
"""

from __future__ import annotations

import socket
import threading
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from leaselib._util import threads
from leaselib.stores._connection import Deadline
from leaselib.stores.redis._config import Address, Mode, RedisConfig


class NodeConnection:
    """An open connection to one server, used by one thread at a time.

    Attributes:
        verify_after_ns: The boot time after which the sentinels must confirm that this server is still the primary.
    """

    def __init__(self, address: Address, driver: Any) -> None:
        self.address = address
        self.verify_after_ns = 0
        self._driver = driver
        self._has_replied = False

    def send(self, payload: bytes, deadline: Deadline) -> None:
        """Send one or more encoded commands."""
        self._driver._sock.settimeout(deadline.left())
        self._driver.send_packed_command([payload], check_health=False)

    def read_reply(self, deadline: Deadline) -> Any:
        """Read the next reply. An error reply is returned, whereas a connection failure is raised."""
        self._driver._sock.settimeout(deadline.left())
        try:
            reply = self._driver.read_response()
        except redis.ResponseError as error:
            reply = error
        except redis.ConnectionError as error:
            if self._has_replied and type(error) is redis.ConnectionError:
                # The driver's wording would be mistaken for a TLS mismatch.
                raise redis.ConnectionError("the connection was lost while in use") from error
            raise
        self._has_replied = True
        return reply

    def call(self, *arguments: str | bytes | int, deadline: Deadline) -> Any:
        """Send one command and read its reply."""
        self.send(b"".join(self._driver.pack_command(*arguments)), deadline)
        return self.read_reply(deadline)

    def is_usable(self) -> bool:
        """Return whether the connection is still open and has no unexpected data waiting."""
        try:
            return not self._driver.can_read()
        except redis.ConnectionError:
            return False

    def close(self) -> None:
        """Close the socket."""
        self._driver.disconnect()


class Connector:
    """Opens connections within a deadline that also covers name resolution."""

    def __init__(self, config: RedisConfig) -> None:
        self._config = config
        self._lookups: dict[str, threading.Thread] = {}

    def connect(self, address: Address, options: Mapping[str, Any], deadline: Deadline) -> NodeConnection:
        """Connect and authenticate with the given redis-py options."""
        driver_class: Any
        if self._config.mode is Mode.UNIX:
            driver_class = redis.UnixDomainSocketConnection
            options = {**options, "path": address.host}
        else:
            self._wait_for_resolver(address.host, deadline)
            driver_class = redis.SSLConnection if self._config.tls else redis.Connection
            options = {**options, "host": address.host, "port": address.port, "socket_keepalive": True}
        driver = driver_class(**options, protocol=2, retry=Retry(NoBackoff(), 0))
        # Leave half of the time for the host's second address and for the command itself.
        driver.socket_connect_timeout = deadline.left() / 2
        driver.socket_timeout = driver.socket_connect_timeout
        # Skip CLIENT SETINFO, which costs round trips and needs another permission.
        driver.lib_name = None
        driver.lib_version = None
        driver.driver_info = None
        driver.connect()
        return NodeConnection(address, driver)

    def _wait_for_resolver(self, host: str, deadline: Deadline) -> None:
        """Raise TimeoutError if the resolver hangs. It has no timeout, so it runs in one thread per host."""

        def resolve() -> None:
            with suppress(OSError, UnicodeError):  # The driver repeats the lookup and reports the error.
                socket.getaddrinfo(host, None)

        thread = self._lookups.get(host)
        if thread is None or not thread.is_alive():
            try:
                thread = threads.spawn(f"lookup-{host}", resolve)
            except RuntimeError:  # Threads cannot start during interpreter shutdown.
                return
            self._lookups[host] = thread
        thread.join(deadline.left())
        if thread.is_alive():
            raise TimeoutError(f"the host name {host!r} was not resolved in time")
