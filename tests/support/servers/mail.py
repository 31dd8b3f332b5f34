"""Run a real SMTP server on a local port."""

from contextlib import contextmanager

from tests.support.servers.ports import free_port


@contextmanager
def smtp_server(handler):
    """Yield the controller of an aiosmtpd server, which has the attributes `hostname` and `port`."""
    from aiosmtpd.controller import Controller  # The default suite does not install it.

    server = Controller(handler, hostname="127.0.0.1", port=free_port(), server_hostname="localhost")
    server.start()
    try:
        yield server
    finally:
        server.stop()
