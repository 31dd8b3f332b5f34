"""Serve a scheduler's liveness probe over HTTP."""

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from leaselib._engine.runtime.health import Health
from leaselib._util import threads
from leaselib.errors import StoreError

CLIENT_TIMEOUT_S = 10
SHUTDOWN_POLL_INTERVAL_S = 0.1


def _judge(health: Health) -> tuple[HTTPStatus, str]:
    """Return the status and body of the probe's response.

    An outage of the store does not fail the probe. The body gives no details, because the server has no login.
    """
    if health.stalled:
        return HTTPStatus.SERVICE_UNAVAILABLE, "stalled"
    if health.hung_jobs:
        return HTTPStatus.SERVICE_UNAVAILABLE, "hung"
    if health.store_misconfigured:
        return HTTPStatus.SERVICE_UNAVAILABLE, "misconfigured"
    return HTTPStatus.OK, "ok"


@contextmanager
def liveness_probe(port: int, read_health: Callable[[], Health]) -> Iterator[None]:
    """Respond to probes until the block ends. Raise StoreError if the port cannot be used."""
    try:
        server = _Server(port, read_health)
    except OSError as error:
        advice = "Choose another --health-port. If a stopping worker still uses this one, wait until it has exited."
        # The store is not involved, but the CLI reports a StoreError as a failure, with exit code 1.
        raise StoreError(f"Cannot listen on port {port}: {error.strerror}. {advice}") from error
    with server:
        if hasattr(os, "register_at_fork"):  # A child that outlives this process must not keep the port.
            os.register_at_fork(after_in_child=server.socket.close)
        threads.spawn("probe", partial(server.serve_forever, SHUTDOWN_POLL_INTERVAL_S))
        try:
            yield
        finally:
            server.shutdown()


class _Server(ThreadingTCPServer):
    """A server for IPv4 and IPv6. Unlike `HTTPServer`, it does not look up the host's name, which can block."""

    allow_reuse_address = os.name == "posix"  # On Windows, this would share a port that is in use.
    daemon_threads = True

    def __init__(self, port: int, read_health: Callable[[], Health]) -> None:
        self.read_health = read_health
        self.address_family = socket.AF_INET6 if socket.has_dualstack_ipv6() else socket.AF_INET
        super().__init__(("", port), _Handler)

    def server_bind(self) -> None:
        if self.address_family == socket.AF_INET6:
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        super().server_bind()


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    timeout = CLIENT_TIMEOUT_S

    def handle(self) -> None:
        with suppress(ConnectionError):  # The client has stopped waiting.
            super().handle()

    def do_GET(self) -> None:
        status, text = _judge(self.server.read_health())
        body = f"{text}\n".encode()
        self.send_response_only(status)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, *_arguments: object, **_options: object) -> None:
        """Keep requests out of the jobs' output."""
