"""How the scheduler thread uses its two store connections."""

import pytest

from leaselib import MemoryStore, StoreError
from leaselib._leases.records import ClaimRequest, ClaimResponse
from leaselib._leases.requests import Heartbeat, Ping
from leaselib._util.clock import SYSTEM
from tests.support.schedulers.runtime import WAIT_S, BlockingStore, started, thread_names
from tests.support.values import replace
from tests.support.waiting import until


class WatchedConnection:
    """Passes batches to a store, and records their timeouts and whether it has been closed since the last one."""

    def __init__(self, store):
        self._store = store
        self.timeouts = []
        self.is_open = False
        self.close_count = 0

    def execute(self, requests, timeout):
        self.is_open = True
        self.timeouts.append(timeout)
        return self._store.execute(requests, timeout)

    def close(self):
        self.is_open = False
        self.close_count += 1


def watch_connections(store):
    """Return a list that receives the connections that a scheduler opens to the store."""
    connections = []

    def open_connection():
        connections.append(WatchedConnection(store))
        return connections[-1]

    store.open_connection = open_connection
    return connections


def test_stop_closes_both_connections():
    store = MemoryStore()
    connections = watch_connections(store)
    with started(store) as app:
        app.run(lambda ctx: ctx.checkpoint(1, flush=True))
        app.wait("success")
        assert [connection.is_open for connection in connections] == [True, True]
    until(lambda: not any(connection.is_open for connection in connections))


def test_connection_in_use_at_stop_is_closed_when_its_request_returns():
    store = BlockingStore(Heartbeat)
    connections = watch_connections(store)
    with started(store, heartbeat=0.02, settings={"join_ms": 0}) as app:
        app.run(lambda: store.is_blocking.wait(WAIT_S))
        app.wait("success")
        app.scheduler.stop()
        main, heartbeat = connections
        until(lambda: not main.is_open)
        assert heartbeat.close_count == 0
    until(lambda: not heartbeat.is_open)


def test_connection_that_raises_causes_a_transient_error_and_is_used_again():
    class RaisesOnce(MemoryStore):
        raised = False

        def execute(self, requests, timeout):
            if not self.raised and any(isinstance(request, ClaimRequest) for request in requests):
                self.raised = True
                raise KeyError("driver bug")
            return super().execute(requests, timeout)

    with started(RaisesOnce(), settings={"error_pause_s": 0}) as app:
        with pytest.raises(StoreError, match="The store connection raised KeyError: 'driver bug'") as raised:
            app.run(lambda: None)
        assert raised.value.transient is True
        assert app.scheduler.health().internal_errors == 1
        app.wait("store_ok")


def test_connection_that_is_out_of_step_is_closed():
    class MismatchingStore(MemoryStore):
        def execute(self, requests, timeout):
            return [
                replace(response, token="other") if isinstance(response, ClaimResponse) else response
                for response in super().execute(requests, timeout)
            ]

    store = MismatchingStore()
    connections = watch_connections(store)
    with started(store) as app:
        with pytest.raises(StoreError, match="another claim"):
            app.run(lambda: None)
        assert connections[0].close_count == 1


def test_heartbeat_timeout_reaches_the_connection_in_seconds():
    store = MemoryStore()
    connections = watch_connections(store)
    with started(store, lease=600, heartbeat=8) as app:
        app.run(lambda ctx: ctx.checkpoint(1, flush=True))
        app.wait("success")
    assert set(connections[1].timeouts) == {8}


def test_missing_response_fails_the_whole_batch():
    class DropsClaimResponses(MemoryStore):
        def execute(self, requests, timeout):
            responses = super().execute(requests, timeout)
            return [response for response in responses if not isinstance(response, ClaimResponse)]

    with (
        started(DropsClaimResponses(), settings={"error_pause_s": 0}) as app,
        pytest.raises(StoreError, match="The store connection raised ValueError"),
    ):
        app.run(lambda: None)


def test_request_within_its_timeout_is_not_a_stall():
    store = BlockingStore(Ping)
    created_ms = SYSTEM.boot_ms()
    with started(store, settings={"stall_ms": 0}) as app:
        assert store.is_blocking.wait(WAIT_S)
        assert not app.engine.scheduler_thread.is_stalled(created_ms + 1)


def test_health_counts_the_batches_and_their_duration(skip_time):
    class SlowStore(MemoryStore):
        def execute(self, requests, timeout):
            if any(isinstance(request, ClaimRequest) for request in requests):
                skip_time(100_000)
            return super().execute(requests, timeout)

    store = SlowStore()
    connections = watch_connections(store)
    start_ms = SYSTEM.boot_ms()
    with started(store, lease=3_000, max_late=3_000, settings={"run_now_ms": 600_000}) as app:
        app.run(lambda: None)
        app.wait("success")
    until(lambda: not thread_names(""))
    health = app.engine.health()
    assert health.store_calls == sum(len(connection.timeouts) for connection in connections)
    assert 100 <= health.store_call_time <= (SYSTEM.boot_ms() - start_ms) / 1000
