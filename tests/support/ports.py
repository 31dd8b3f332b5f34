"""Reserve loopback ports for test servers.

Tests run in parallel, so a port that was merely free could be taken before its server starts or restarts. A reserved
port has a socket that is bound but never listens. The system does not hand that port out, a server that sets
SO_REUSEADDR can still bind it, and connections are refused while the server is down.
"""

import socket
from collections import deque

from tests.support import store_registry

MAX_RESERVATIONS = 200
_reservations: deque[socket.socket] = deque()


def free_port() -> int:
    """Reserve and return an unused port."""
    return keep_port(0)


def keep_port(port: int) -> int:
    """Reserve a specific port, or any port if `port` is 0. Raise OSError if it is in use."""
    if not _reservations:
        store_registry.at_session_end.callback(_release_oldest, keep=0)
    holder = socket.socket()
    try:
        holder.bind(("127.0.0.1", port))
        # Set after binding, so that the bind fails if another test has reserved the port.
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    except OSError:
        holder.close()
        raise
    _reservations.append(holder)
    _release_oldest(keep=MAX_RESERVATIONS)
    return holder.getsockname()[1]


def _release_oldest(keep: int) -> None:
    while len(_reservations) > keep:
        _reservations.popleft().close()
