"""The check of an idle connection works with each kind of socket, and leaves it able to wait for a reply."""

import gc
import socket
from types import SimpleNamespace

import pytest

pytest.importorskip("redis")

from leaselib.stores._connection import Deadline
from leaselib.stores.redis._config import Address
from leaselib.stores.redis._transport.node import NodeConnection


class CooperativeSocket:
    """Like eventlet's TLS socket, this keeps its timeout and its blocking mode apart."""

    def __init__(self, sock):
        sock.setblocking(False)
        self._sock, self._is_blocking = sock, True
        self.close = sock.close

    def settimeout(self, timeout):
        pass

    def setblocking(self, is_blocking):
        self._is_blocking = is_blocking

    def getblocking(self):
        return self._is_blocking

    def recv(self, size):
        try:
            return self._sock.recv(size)
        except BlockingIOError:
            if self._is_blocking:
                raise TimeoutError("timed out") from None
            raise


@pytest.mark.parametrize("wrap", [lambda sock: sock, CooperativeSocket], ids=["plain", "cooperative"])
def test_idle_connection_is_usable_until_the_server_closes_it(wrap):
    ours, theirs = socket.socketpair()
    with ours, theirs:
        sock = wrap(ours)
        connection = NodeConnection(Address("localhost", 0), SimpleNamespace(_sock=sock), {})
        assert connection.is_usable(Deadline(30))
        assert sock.getblocking()
        theirs.close()
        assert not connection.is_usable(Deadline(30))


@pytest.mark.slow
def test_forgotten_connection_closes_its_socket_without_the_driver():
    with socket.socket() as sock:
        cycle = [NodeConnection(Address("localhost", 0), SimpleNamespace(_sock=sock), {})]
        cycle.append(cycle)
        del cycle
        gc.collect()
        assert sock.fileno() == -1
