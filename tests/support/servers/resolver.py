"""A name resolver that tests can change or silence."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock


class FakeResolver:
    """Replaces socket.getaddrinfo for names under `.test`. libpq's own resolver does not know these names."""

    def __init__(self):
        self.addresses = {"db.test": ["127.0.0.1"]}
        self.lookups = 0
        self.responding = threading.Event()
        self.responding.set()
        self._real = socket.getaddrinfo

    def __call__(self, host, port, *args, **options):
        if not host.endswith(".test"):
            return self._real(host, port, *args, **options)
        self.lookups += 1
        assert self.responding.wait(30)
        if host not in self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port)) for address in self.addresses[host]]


@contextmanager
def fake_resolver() -> Iterator[FakeResolver]:
    with mock.patch("socket.getaddrinfo", FakeResolver()) as resolver:
        try:
            yield resolver
        finally:
            resolver.responding.set()
