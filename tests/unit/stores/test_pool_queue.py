"""How calls that wait for a pooled connection queue up and share round trips."""

import queue
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from leaselib import StoreError
from leaselib._leases.requests import GetRun, Ping, Purge
from leaselib._util.patience import Patience
from leaselib.stores import _pool
from leaselib.stores._pool import ConnectionPool
from tests.support.waiting import until

PATIENCE_S = 20
needs_signals = pytest.mark.skipif(not hasattr(signal, "pthread_kill"), reason="needs POSIX signals")


def read(job):
    return GetRun(job, 0)


def write(job):
    return Purge(job, force=False)


def label(request):
    return "ping" if isinstance(request, Ping) else request.job


class Server:
    """A pool with one connection. Each batch lasts until the test answers it, and a response is its request's label."""

    def __init__(self, threads):
        self.pool = ConnectionPool(max_connections=1)
        self.threads = threads
        self._batches = queue.SimpleQueue()

    def call(self, *requests, timeout=PATIENCE_S):
        return self.pool.execute(lambda: self, requests, timeout)

    def occupy(self):
        """Take the connection, and return the function that frees it."""
        self.threads.submit(self.call, write("first"))
        return self.receive("first")

    def enqueue(self, *requests, timeout=PATIENCE_S):
        """Start a call that has to wait, and return its future."""
        before = len(self.pool._waiting)
        future = self.threads.submit(self.call, *requests, timeout=timeout)
        until(lambda: len(self.pool._waiting) > before, "the call to wait")
        return future

    def receive(self, *expected_jobs):
        """Check the next batch, and return a function that answers it, by default with success."""
        jobs, answers = self._batches.get(timeout=PATIENCE_S)
        assert jobs == list(expected_jobs)
        return lambda answer=jobs: answers.put(answer)

    def execute(self, requests, timeout):
        answers = queue.SimpleQueue()
        self._batches.put((list(map(label, requests)), answers))
        answer = answers.get(timeout=PATIENCE_S)
        if isinstance(answer, BaseException):
            raise answer
        return answer

    def close(self):
        pass


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr(_pool, "RECHECK_S", 2 * PATIENCE_S)  # A lost wake-up then fails the test.
    with ThreadPoolExecutor(5) as threads:
        server = Server(threads)
        yield server
    assert (server.pool._sending, server.pool._waiting) == ({}, {})


def test_busy_thread_does_not_overtake_those_that_wait(server):
    server.threads.submit(lambda: [server.call(write(job)) for job in ("busy", "busy again")])
    answer = server.receive("busy")
    server.enqueue(write("a"))
    server.enqueue(write("b"))
    answer()
    for job in ("a", "b", "busy again"):
        server.receive(job)()


def test_waiting_reads_share_a_round_trip_and_each_gets_its_own_responses(server):
    free = server.occupy()
    calls = [server.enqueue(read("a")), server.enqueue(read("b"), Ping()), server.enqueue(read("d"))]
    free()
    server.receive("a", "b", "ping", "d")()
    assert [call.result() for call in calls] == [["a"], ["b", "ping"], ["d"]]


@pytest.mark.parametrize("requests", [[write("w")], [Ping(write=True)], [read("w"), write("w")]])
def test_batch_that_writes_is_always_sent_alone(server, requests):
    free = server.occupy()
    for batch in (requests, [read("a")], requests, [read("b")]):
        server.enqueue(*batch)
    free()
    alone = list(map(label, requests))
    for jobs in (alone, ["a", "b"], alone):
        server.receive(*jobs)()


def test_read_does_not_join_a_batch_that_was_sent_before_it_began(server):
    server.threads.submit(server.call, read("job"))
    answer = server.receive("job")
    later = server.enqueue(read("job"))
    answer(["stale"])
    server.receive("job")(["fresh"])
    assert later.result() == ["fresh"]


def test_patient_read_is_sent_by_its_own_thread_so_that_slow_replies_extend_its_deadline(server):
    def read_patiently():
        with Patience():
            return server.call(read("patient"))

    free = server.occupy()
    server.enqueue(read("a"))
    server.threads.submit(read_patiently)
    until(lambda: len(server.pool._waiting) == 2, "the patient call to wait")
    free()
    server.receive("a")()
    server.receive("patient")()


def test_number_of_passengers_is_limited(server, monkeypatch):
    monkeypatch.setattr(_pool, "MAX_PASSENGERS", 1)
    free = server.occupy()
    for job in "abc":
        server.enqueue(read(job))
    free()
    server.receive("a", "b")()
    server.receive("c")()


@pytest.mark.parametrize("failure", [KeyboardInterrupt(), [StoreError("timed out")] * 2])
def test_passenger_keeps_its_place_if_its_sender_fails(server, failure):
    free = server.occupy()
    _, passenger, _ = server.enqueue(read("a")), server.enqueue(read("b")), server.enqueue(write("c"))
    free()
    server.receive("a", "b")(failure)
    server.receive("b")()
    server.receive("c")()
    assert passenger.result() == ["b"]


def test_error_of_one_job_reaches_only_its_caller(server):
    malformed = StoreError("malformed", job="b")
    free = server.occupy()
    calls = [server.enqueue(read(job)) for job in "abc"]
    free()
    server.receive("a", "b", "c")(["a", malformed, "c"])
    server.receive("b")([malformed])
    assert [call.result() for call in calls] == [["a"], [malformed], ["c"]]


def test_write_that_timed_out_while_waiting_is_never_sent(server):
    free = server.occupy()
    with pytest.raises(StoreError, match=r"All 1 connections were in use for 0\.001 s"):
        server.call(write("late"), timeout=0.001)
    server.enqueue(write("next"))
    free()
    server.receive("next")()


def test_passenger_of_a_stuck_sender_takes_a_connection_that_becomes_free(server, monkeypatch):
    monkeypatch.setattr(_pool, "RECHECK_S", 0.005)
    server.pool = ConnectionPool(max_connections=2)
    free_first, free_second = server.occupy(), server.occupy()
    server.enqueue(read("job"))
    server.enqueue(read("job"))
    free_first()
    answer_stuck_sender = server.receive("job", "job")
    free_second()
    server.receive("job")()
    answer_stuck_sender()


def test_call_that_has_used_half_of_its_time_lets_others_go_first(server, monkeypatch):
    monkeypatch.setattr(_pool, "RECHECK_S", 0.005)
    free = server.occupy()
    server.enqueue(write("job"))
    server.enqueue(write("job"))
    old, new = server.pool._waiting
    old.deadline.seconds *= 3
    until(lambda: list(server.pool._waiting) == [new, old], "the old call to go to the back")
    free()
    server.receive("job")()
    server.receive("job")()


@pytest.fixture
def in_signal_handler(server, monkeypatch):
    """Return a function that runs its argument in a signal handler, once the main thread waits for a connection."""
    monkeypatch.setattr(_pool, "RECHECK_S", 0.005)
    previous = signal.getsignal(signal.SIGUSR1)

    def interrupt():
        until(lambda: server.pool._waiting, "the main thread to wait")
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    def arrange(function):
        signal.signal(signal.SIGUSR1, lambda *_: function())
        server.threads.submit(interrupt)

    yield arrange
    signal.signal(signal.SIGUSR1, previous)


@needs_signals
@pytest.mark.parametrize("caller", ["the handler", "a thread that it waits for"])
def test_call_during_a_signal_handler_gets_the_connection_that_the_interrupted_call_was_next_for(
    server, in_signal_handler, caller
):
    free, responses = server.occupy(), []

    def handler():
        free()
        server.threads.submit(lambda: [server.receive(job)() for job in ("inner", "outer")])
        if caller == "the handler":
            responses.extend(server.call(write("inner")))
        else:
            responses.extend(server.threads.submit(server.call, write("inner")).result())

    in_signal_handler(handler)
    responses.extend(server.call(write("outer")))
    assert responses == ["inner", "outer"]


@needs_signals
def test_caller_that_is_interrupted_at_the_front_leaves_the_connection_to_the_next(server, in_signal_handler):
    free = server.occupy()

    def handler():
        free()
        until(lambda: not server.pool._sending, "the connection to be free")
        raise KeyboardInterrupt

    in_signal_handler(handler)
    with pytest.raises(KeyboardInterrupt):
        server.call(write("interrupted"))
    server.occupy()()
