"""Drop real packets, in a Linux network namespace that has only a loopback interface."""

import ctypes
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.programs import require_program

_CLONE_NEWNET = 0x40000000
_CURRENT_NAMESPACE = Path("/proc/thread-self/ns/net")


class PrivateNetwork:
    """The packet filter of the namespace that `private_network` has created."""

    def __init__(self) -> None:
        self._namespace = _CURRENT_NAMESPACE.readlink()
        self._run("ip", "link", "set", "lo", "up", "mtu", "1500")
        # On the input hook, the sender does not learn that its packet was dropped.
        self._run("nft", "add table ip test; add chain ip test faults { type filter hook input priority 0; }")

    def drop(self, match: str) -> None:
        """Drop the packets that match an nftables expression."""
        self._run("nft", f"add rule ip test faults {match} drop")

    def cut_port(self, port: int) -> None:
        """Drop the packets to and from a port."""
        self.drop(f"tcp dport {port}")
        self.drop(f"tcp sport {port}")

    def heal(self) -> None:
        """Deliver all packets again."""
        self._run("nft", "flush chain ip test faults")

    def sockets(self, condition: str) -> list[str]:
        """List the TCP sockets that match a filter of `ss`, including those that only the kernel still holds."""
        return self._run("ss", "--no-header", "--tcp", "--numeric", *condition.split()).splitlines()

    def configure_tcp(self, **settings: int) -> None:
        """Change the namespace's `net.ipv4.tcp_*` settings."""
        self._require_namespace()
        for name, value in settings.items():
            Path(f"/proc/sys/net/ipv4/tcp_{name}").write_text(str(value))

    def _run(self, program: str, *arguments: str) -> str:
        self._require_namespace()
        return subprocess.check_output([require_program(program), *arguments], text=True)

    def _require_namespace(self) -> None:
        assert _CURRENT_NAMESPACE.readlink() == self._namespace, "This thread is outside the test's network."


@contextmanager
def private_network() -> Iterator[PrivateNetwork]:
    """Move this thread, and the threads and processes that it starts, to a new network, or skip the test."""
    if sys.platform != "linux":
        pytest.skip("Network namespaces need Linux.")
    libc = ctypes.CDLL(None, use_errno=True)
    with _CURRENT_NAMESPACE.open("rb") as original:
        if libc.unshare(_CLONE_NEWNET) != 0:
            pytest.skip(f"Creating a network namespace needs root: {os.strerror(ctypes.get_errno())}.")
        try:
            yield PrivateNetwork()
        finally:
            if libc.setns(original.fileno(), _CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), "Cannot return to the original network")
