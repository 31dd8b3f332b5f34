"""Ports of 127.0.0.1 for servers that tests start: each is kept for whoever asked, also while its server is down.

A port that was merely found free may be somebody else's by the time the server binds it, or comes back to it after a
crash: tests run beside one another. So a socket stays bound to it, and never listens. The system then gives that port
to nobody who asks for any, while a server that names it, and allows its address to be reused as servers do, gets it;
and who connects without one is refused, as anywhere else. Used by the test's thread.
"""

from __future__ import annotations

import socket
from collections import deque

from tests.support import store_registry

KEPT = 200
"""So many ports are kept, the latest; no test needs as many servers."""
_kept: deque[socket.socket] = deque()


def free_port() -> int:
    """A port that nobody listens on, and that nobody else will be given."""
    return keep_port(0)


def keep_port(port: int) -> int:
    """Keeps that port.

    Raises:
        OSError: it is taken.
    """
    if not _kept:
        store_registry.at_session_end.callback(_let_go, 0)
    holder = socket.socket()
    try:
        holder.bind(("127.0.0.1", port))
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # now, so that nobody else's was taken
    except OSError:
        holder.close()
        raise
    _kept.append(holder)
    _let_go(KEPT)
    return int(holder.getsockname()[1])


def _let_go(most: int) -> None:
    while len(_kept) > most:
        _kept.popleft().close()
