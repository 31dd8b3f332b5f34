"""Disturb one caller of a store while others keep its pool busy: python busy_pool_program.py URL DISTURBANCE

The other callers check every answer that they get, and print a traceback if it is wrong.
"""

import itertools
import os
import signal
import sys
import threading
import time

from leaselib import Every, open_store

CALLERS = 8
DISTURBANCES = 20
TIMEOUT_S = 30
numbers = itertools.count()


class TimeLimit(BaseException):
    pass


def book_and_cancel():
    name = f"remind:{os.getpid()}:{next(numbers)}"
    assert store.put_job(name, "remind", Every(days=1), kwargs={"name": name}, timeout=TIMEOUT_S)
    assert store.get_job(name, timeout=TIMEOUT_S).kwargs == {"name": name}
    assert store.delete_job(name, timeout=TIMEOUT_S)
    assert store.get_job(name, timeout=TIMEOUT_S) is None


def read_until(condition):
    while not condition():
        assert store.get_job("unknown", timeout=TIMEOUT_S) is None


def call_in_signal_handler(delay_s):
    handled = []
    signal.signal(signal.SIGALRM, lambda *_: handled.append(store.get_job("known", timeout=TIMEOUT_S).name))
    signal.setitimer(signal.ITIMER_REAL, delay_s)
    read_until(lambda: handled)
    assert handled == ["known"]


def interrupt_by_signal(delay_s):
    def interrupt(*_):
        raise TimeLimit

    signal.signal(signal.SIGALRM, interrupt)
    try:
        signal.setitimer(signal.ITIMER_REAL, delay_s, 1)  # It repeats, because Python ignores errors in finalizers.
        read_until(lambda: False)
    except TimeLimit:
        signal.setitimer(signal.ITIMER_REAL, 0)


def interrupt_by_gevent(delay_s):
    import gevent

    with gevent.Timeout(delay_s, False):
        read_until(lambda: gevent.sleep(0))


def fork(_delay_s):
    if (child := os.fork()) == 0:
        status = 1
        try:
            book_and_cancel()
            status = 0
        finally:
            os._exit(status)
    assert os.waitpid(child, 0)[1] == 0


def keep_busy(is_done):
    while not is_done.is_set():
        book_and_cancel()
        time.sleep(0.001)  # Under gevent, SQLite never lets another greenlet run.


url, disturbance = sys.argv[1:]
store = open_store(url)
if disturbance == "interrupt_by_gevent":
    from gevent import monkey

    monkey.patch_all()  # A server's pool works even if it is older than the patch, as under `gunicorn --preload`.
    if url.startswith("sqlite"):
        store = open_store(url)  # SQLite's writers queue at a lock, so the patch must come first, as the manual says.
store.put_job("known", "remind", Every(days=1), timeout=TIMEOUT_S)
is_done = threading.Event()
callers = [threading.Thread(target=keep_busy, args=(is_done,), daemon=True) for _ in range(CALLERS)]
for caller in callers:
    caller.start()
for count in range(1, DISTURBANCES + 1):
    globals()[disturbance](count / 1000)
is_done.set()
for caller in callers:
    caller.join()
assert (store._request_pool._sending, store._request_pool._waiting) == ({}, {})
print("done")
