"""The pool of connections for direct calls to a store."""

from unittest.mock import MagicMock

import pytest

from leaselib import MemoryStore, StoreError
from leaselib.stores._pool import ConnectionPool


def test_idle_connection_is_reused():
    pool = ConnectionPool(max_connections=1)
    connect = MagicMock()
    pool.execute(connect, [], 1)
    pool.execute(connect, [], 1)
    connect.assert_called_once()


def test_exhausted_pool_raises_a_transient_error():
    pool = ConnectionPool(max_connections=1)
    busy = MagicMock(execute=lambda requests, timeout: pool.execute(MagicMock, [], 0.01))
    with pytest.raises(StoreError, match="max_connections") as caught:
        pool.execute(lambda: busy, [], 1)
    assert caught.value.transient


def test_failure_to_connect_does_not_use_up_the_pool():
    pool = ConnectionPool(max_connections=1)
    for _ in range(2):
        with pytest.raises(OSError):
            pool.execute(MagicMock(side_effect=OSError), [], 1)


def test_interrupted_connection_is_closed_and_not_reused():
    pool = ConnectionPool(max_connections=1)
    connection = MagicMock(execute=MagicMock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        pool.execute(lambda: connection, [], 1)
    connection.close.assert_called_once()
    assert pool.idle == []


def test_temporary_connections_restores_the_pool_size():
    store = MemoryStore()
    for size in (0, 1):
        with store.temporary_connections():
            store.ping()
        assert len(store._request_pool.idle) == size
        store.ping()


def test_shrinking_tolerates_a_thread_that_takes_the_last_idle_connection():
    class Contested(list):
        def pop(self, position):
            self.clear()
            return super().pop(position)

    pool = ConnectionPool(max_connections=1)
    connection = MagicMock()
    pool.idle = Contested([connection])
    pool.shrink(0)
    connection.close.assert_not_called()


def test_connection_that_worked_last_is_used_throughout_an_outage():
    """After a failover, all of them are stale. Trying each in turn would fail one call for each."""
    stale, preferred = MagicMock(), MagicMock()
    responses = [["pong"], *[[StoreError("timed out")]] * 3, ["pong"]]
    preferred.execute.side_effect = responses
    pool = ConnectionPool(max_connections=2)
    pool.idle += [stale, preferred]
    assert [pool.execute(None, ["ping"], 1) for _ in responses] == responses
    pool.shrink(1)
    assert pool.idle == [preferred]
