"""Open TCP connections for redis-py, which would resolve the host name without a time limit."""

import math
import socket
from collections.abc import Mapping
from typing import Any

import redis

from leaselib._util import clock
from leaselib._util.patience import note_reply
from leaselib.stores import _tcp
from leaselib.stores._connection import Deadline
from leaselib.stores._resolver import Resolver
from leaselib.stores.redis._config import Address

_Target = tuple[Any, ...]
"""One result of `socket.getaddrinfo`."""


class SocketOpener:
    """Opens sockets to one host and port."""

    def __init__(self, address: Address) -> None:
        self._address = address
        self._resolver = Resolver(lambda: socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM))

    def open(self, options: Mapping[str, Any], deadline: Deadline) -> socket.socket:
        """Connect to the first of the host's addresses that accepts, or raise redis.ConnectionError."""
        try:
            targets = self._resolver.resolve(deadline)
        except OSError as error:
            raise self._error([str(error)]) from error
        failures = []
        for target in targets:
            try:
                return _connect(target, options, deadline)
            except OSError as error:
                self._resolver.mark_failed(target)
                failures.append(str(error))
        raise self._error(failures)

    def _error(self, failures: list[str]) -> redis.ConnectionError:
        return redis.ConnectionError(f"Error connecting to {self._address}: {'; '.join(dict.fromkeys(failures))}")


def _connect(target: _Target, options: Mapping[str, Any], deadline: Deadline) -> socket.socket:
    family, kind, protocol, _, socket_address = target
    sock = socket.socket(family, kind, protocol)
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Make closing discard unsent data. Otherwise the kernel could still deliver a request that has timed out,
        # after a later one that it would undo.
        _tcp.set_reset_on_close(sock, enabled=True)
        if options.get("socket_keepalive", True):
            _tcp.enable_keepalive(sock)
        sock.settimeout(connect_timeout_s(options, deadline))
        waiting_since_ns = clock.SYSTEM.boot_ns()
        sock.connect(socket_address)
        # The server has answered. An instance's own deadlines limit the store's silence, so extend them by this wait.
        note_reply(waiting_since_ns)
    except BaseException:
        sock.close()
        raise
    return sock


def connect_timeout_s(options: Mapping[str, Any], deadline: Deadline) -> float:
    """Return the limit for one step of connecting. Half of the time is left for other addresses and the command."""
    configured_s: float = options.get("socket_connect_timeout", options.get("socket_timeout", math.inf))
    return min(deadline.left() / 2, configured_s)
