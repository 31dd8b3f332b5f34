"""The socket options that keep connections to a store correct on an unreliable network."""

import socket
import struct
import sys
from contextlib import suppress

KEEPALIVE_IDLE_S = 15
"""The idle time before the first probe. The usual default is two hours, but a NAT forgets a connection in minutes."""
KEEPALIVE_INTERVAL_S = 5

_KEEPALIVE_OPTIONS = {
    "TCP_KEEPIDLE": KEEPALIVE_IDLE_S,
    "TCP_KEEPALIVE": KEEPALIVE_IDLE_S,  # The name of TCP_KEEPIDLE on macOS.
    "TCP_KEEPINTVL": KEEPALIVE_INTERVAL_S,
}
_LINGER = struct.Struct("HH" if sys.platform == "win32" else "ii")


def enable_keepalive(sock: socket.socket) -> None:
    """Probe the connection while it is idle, with those of our times that the system supports."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, seconds in _KEEPALIVE_OPTIONS.items():
        with suppress(AttributeError, OSError):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), seconds)


def set_reset_on_close(sock: socket.socket, *, enabled: bool) -> None:
    """Choose whether closing the socket, or the end of the process, resets the connection and discards unsent data.

    By default, the kernel keeps sending for minutes. A request that has timed out could then arrive after a later one
    and undo it, and the server would keep the connection open while it waits for the rest.
    """
    with suppress(OSError):  # macOS refuses options once the peer has reset the connection.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _LINGER.pack(enabled, 0))
