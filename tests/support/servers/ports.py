"""Reserve loopback ports for test servers.

Tests run in parallel, so a port that was merely free could be taken before its server starts or restarts. A process
therefore reserves a TCP port by binding the UDP port with the same number, which no other process can then do. Holding
the TCP port itself would keep the server from binding it on macOS.
"""

import errno
import random
import socket
from collections import deque

from tests.support.stores import store_registry

PORTS = range(12_000, 22_000)
"""Below the ports that systems assign to outgoing connections, even with the 10,000 that a Redis cluster bus adds."""
MAX_RESERVATIONS = 100  # By default, macOS allows a process 256 open files.
_reservations: deque[socket.socket] = deque()


def free_port() -> int:
    """Reserve and return an unused port."""
    for port in random.SystemRandom().sample(PORTS, 50):
        if reserve_port(port):
            return port
    raise OSError(f"Found no free port from {PORTS[0]} to {PORTS[-1]}. Stop the programs that use them.")


def reserve_port(port: int) -> bool:
    """Reserve a specific port. Return False if it is reserved or in use."""
    with socket.socket(type=socket.SOCK_DGRAM) as holder, socket.socket() as probe:
        try:
            holder.bind(("127.0.0.1", port))
            probe.bind(("127.0.0.1", port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return False
        if not _reservations:
            store_registry.at_session_end.callback(_release_oldest, keep=0)
        _reservations.append(holder.dup())
    _release_oldest(keep=MAX_RESERVATIONS)
    return True


def _release_oldest(keep: int) -> None:
    while len(_reservations) > keep:
        _reservations.popleft().close()
