"""What one call of a RedisStore costs and keeps to: one round trip, constant work, its time-out, its connection."""

from __future__ import annotations

import contextlib
import os
import socket
import threading
import time
import warnings
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from typing import Any

import pytest

from leaselib.errors import StoreError
from leaselib.stores.redis import RedisStore
from tests.support.claims import claim, due
from tests.support.redis_servers import LABELS, RedisServer, program
from tests.support.waiting import until

pytestmark = pytest.mark.system
SLACK_S = 3.0
"""So much later than its time-out may a call return on a busy machine. One that heeds none takes 10 s, or for ever."""


@pytest.fixture(scope="module", params=LABELS)
def server(request: pytest.FixtureRequest) -> Iterator[RedisServer]:
    """A server of each program, for this module."""
    with RedisServer(program=program(request.param)) as it:
        yield it


@pytest.fixture
def store(server: RedisServer) -> Iterator[RedisStore]:
    """A store on the emptied server."""
    server.client().flushall()
    it = RedisStore(server.url())
    yield it
    it.close()


def every_operation(store: RedisStore) -> dict[str, Callable[[], Any]]:
    """One call of each operation, in an order in which each has something to do."""
    slot = due(store)
    return {
        "claim": lambda: store.claim("job", slot, "t1", "runner"),
        "won again": lambda: store.claim("job", slot, "t1", "runner"),
        "heartbeat": lambda: store.heartbeat("job", slot, "t1", 30, '{"page": 1}'),
        "get": lambda: store.get("job", slot),
        "unfinished": lambda: store.unfinished([f"job-{n}" for n in range(49)] + ["job"]),
        "release": lambda: store.release("job", slot, "t1"),
        "takeover": lambda: store.claim("job", slot, "t2", "runner", takeover_of=1),
        "finish": lambda: store.finish("job", slot, "t2", "failed", "no disk"),
        "runs": lambda: store.runs("job"),
        "jobs": store.jobs,
        "ping": store.ping,
        "purge": lambda: store.purge("job"),
    }


def test_each_operation_is_one_command_and_one_round_trip(server: RedisServer, store: RedisStore) -> None:
    """MONITOR shows what clients send; commands that a script runs are marked as the script's."""
    for operation in every_operation(store).values():
        operation()  # from now on the server has the scripts
    server.client().flushall()
    operations = every_operation(store)
    admin = server.client()
    with server.client().monitor() as monitor:
        for name, operation in operations.items():
            result = operation()
            admin.echo(f"after {name}")
            sent = []
            for command in monitor.listen():
                if command["command"] == f"ECHO after {name}":
                    break
                if command["client_type"] != "lua":
                    sent.append(command["command"].split()[0])
            assert [word for word in sent if word not in ("CLIENT", "HELLO")] == ["EVALSHA"], name
            assert result not in (None, False, []), name
    admin.close()


def test_scripts_flushed_in_the_middle_are_sent_again(server: RedisServer, store: RedisStore) -> None:
    """Each operation after its own SCRIPT FLUSH, and all of them while another client flushes without a pause."""
    for name, operation in every_operation(store).items():
        server.client().script_flush()
        assert operation() not in (None, False, []), name
    done = threading.Event()

    def flush() -> None:
        with contextlib.closing(server.client()) as client:
            while not done.is_set():
                client.script_flush()

    flusher = threading.Thread(target=flush)
    flusher.start()
    try:
        for second in range(30):
            slot = due(store, -50) + timedelta(milliseconds=second)
            answer = claim(store, slot, "flushed")
            assert answer.outcome == "won"
            assert store.finish("flushed", slot, answer.token, "success")
    finally:
        done.set()
        flusher.join()


# ---- time-outs -------------------------------------------------------------------------------------------------------


def assert_times_out(call: Callable[[], Any], timeout: float) -> None:
    """The call ends in a transient StoreError, at its time-out and not later."""
    started = time.monotonic()
    with pytest.raises(StoreError) as caught:
        call()
    assert caught.value.transient
    assert time.monotonic() - started < timeout + SLACK_S, caught.value


@pytest.mark.long
def test_a_frozen_server_holds_no_call_beyond_its_time_out(server: RedisServer, store: RedisStore) -> None:
    """Warm connections and new ones; and what was sent is not sent again behind the caller's back."""
    slot = due(store)
    answer = store.claim("job", slot, "t1", "runner", lease=1.0)
    cold = RedisStore(server.url())
    server.freeze()
    try:
        for timeout in (0.1, 0.5):
            assert_times_out(lambda timeout=timeout: store.heartbeat("job", slot, "t1", 30, timeout=timeout), timeout)
            assert_times_out(lambda timeout=timeout: claim(store, slot, "other", timeout=timeout), timeout)
            assert_times_out(lambda timeout=timeout: cold.ping(timeout=timeout), timeout)
    finally:
        server.thaw()
    assert answer.record is not None
    assert store.heartbeat("job", slot, "t1", 30), (
        "the lease ran out while the server stood still, but nobody took over"
    )
    cold.close()


def test_the_time_out_covers_connecting() -> None:
    """A server that accepts and says nothing: with TLS and without, and a sentinel and a cluster's node like that."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        place = f"127.0.0.1:{silent.getsockname()[1]}"
        for url in (f"redis://:pw@{place}", f"rediss://{place}", f"redis+sentinel://{place},{place}/jobs",
                    f"redis+cluster://{place},{place}", f"redis://{place}/3"):  # fmt: skip
            store = RedisStore(url)
            assert_times_out(lambda store=store: store.ping(timeout=0.3), 0.3)
            store.close()


def test_a_resolver_that_hangs_holds_no_call_beyond_its_time_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """The system's resolver takes no time-out of its own."""
    release, real = threading.Event(), socket.getaddrinfo

    def hang(host: Any, *args: Any, flags: int = 0, **options: Any) -> Any:
        if not flags & socket.AI_NUMERICHOST:
            release.wait(20)
        return real("127.0.0.1" if not flags else host, *args, flags=flags, **options)

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    store = RedisStore("redis://some-host.example")
    try:
        assert_times_out(lambda: store.ping(timeout=0.3), 0.3)
    finally:
        release.set()


# ---- connections -----------------------------------------------------------------------------------------------------


def test_a_connection_that_the_server_closed_while_idle_is_replaced_without_an_error(
    server: RedisServer, store: RedisStore
) -> None:
    """CLIENT KILL, and the server's own idle time-out, are nothing that a caller hears of."""
    slot = due(store)
    token = claim(store, slot).token
    for _ in range(3):
        server.client().execute_command("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
        assert store.heartbeat("job", slot, token, 30)
        assert claim(store, slot).outcome == "running"
    mine = {client["id"] for client in server.client().client_list()}
    server.client().config_set("timeout", 1)
    try:
        until(lambda: len({client["id"] for client in server.client().client_list()} & mine) <= 1, "the time-out")
        assert store.heartbeat("job", slot, token, 30)
    finally:
        server.client().config_set("timeout", 0)


# ---- fork ------------------------------------------------------------------------------------------------------------


def test_a_forked_child_has_connections_of_its_own(server: RedisServer, store: RedisStore) -> None:
    """Children while the parent's threads talk: the children's calls and exits disturb nobody."""
    slot = due(store)
    store.claim("job", slot, "t1", "runner")
    done, trouble = threading.Event(), []

    def beat() -> None:
        while not done.is_set():
            try:
                if not store.heartbeat("job", slot, "t1", 30):
                    trouble.append("refused")
            except StoreError as error:
                trouble.append(str(error))

    threads = [threading.Thread(target=beat) for _ in range(2)]
    for thread in threads:
        thread.start()
    try:
        for number in range(10):
            assert _in_child(lambda number=number: _child(store, slot, number)) == 0
    finally:
        done.set()
        for thread in threads:
            thread.join()
    assert trouble == []
    assert {f"child-{number}" for number in range(10)} <= set(store.jobs())
    assert store.finish("job", slot, "t1", "success")


def _child(store: RedisStore, slot: datetime, number: int) -> None:
    assert store.claim(f"child-{number}", slot, f"c{number}", "child").outcome == "won"
    assert store.finish(f"child-{number}", slot, f"c{number}", "success")
    store.close()


def _in_child(work: Callable[[], None]) -> int:
    """Runs it in a forked child; the child's exit status."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # "this process is multi-threaded": that is the point
        pid = os.fork()
    if pid == 0:
        try:
            work()
        except BaseException as error:
            os.write(2, f"child: {error!r}\n".encode())
            os._exit(1)
        os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
