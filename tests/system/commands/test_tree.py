"""A command's grandchild dies with it. Unlike `test_supervision`, these tests also run on Windows."""

import socket
import sys

import pytest

from tests.system.commands.helpers import ended_run

pytestmark = pytest.mark.system

GRANDCHILD = "import socket, sys; socket.create_connection(('127.0.0.1', int(sys.argv[1]))).recv(1)"
PARENT = "import subprocess, sys; subprocess.run(sys.argv[1:])"
INSTANCE = "import sys; from leaselib.testing import FakeContext; FakeContext().run(sys.argv[1:])"


@pytest.fixture
def server():
    """A socket to which the grandchild stays connected while it lives."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        yield listener


def command(server):
    return [sys.executable, "-S", "-c", PARENT, sys.executable, "-S", "-c", GRANDCHILD, str(server.getsockname()[1])]


def is_disconnected(connection):
    connection.settimeout(20)
    try:
        return connection.recv(1) == b""
    except ConnectionResetError:
        return True


def test_cancel(start_job, server):
    scheduler = start_job(lambda ctx: ctx.run(command(server)), heartbeat=0.1)
    with server.accept()[0] as connection:
        scheduler.cancel("work")
        assert ended_run(scheduler.store).status == "failed"
        assert is_disconnected(connection)


@pytest.mark.slow
def test_crash(start_python, server):
    instance = start_python("-c", INSTANCE, *command(server))
    with server.accept()[0] as connection:
        instance.kill()
        assert is_disconnected(connection)
