"""The suite's servers get ports of their own, and leave no shared memory behind."""

import ctypes
import socket

import pytest

from tests.support.servers.ports import free_port, reserve_port
from tests.support.servers.postgres_servers import postgres_server


def test_reserved_port_is_free_for_a_server_but_not_for_another_test():
    port = free_port()
    assert not reserve_port(port)
    with socket.socket() as server:  # Without SO_REUSEADDR, Linux is as strict as macOS.
        server.bind(("127.0.0.1", port))


def test_port_of_another_program_is_not_reserved():
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert not reserve_port(server.getsockname()[1])


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("frozen", [False, True])
def test_killed_postgres_server_frees_its_shared_memory_and_recovers_as_after_a_crash(frozen):
    shmget = ctypes.CDLL(None).shmget
    with postgres_server() as server:
        key, segment = map(int, (server.data / "postmaster.pid").read_text().splitlines()[6].split())
        assert shmget(key, 0, 0) == segment
        if frozen:
            server.freeze()
        server.kill()
        assert shmget(key, 0, 0) != segment
        server.start()
        assert "automatic recovery" in (server.folder / "postgres.log").read_text(errors="replace")
