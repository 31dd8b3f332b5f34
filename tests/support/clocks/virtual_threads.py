"""Run real threads on a virtual clock, with seeded delays at every lock operation.

Only one thread runs at a time. When it blocks, the clock jumps to the earliest wake-up time and that thread continues.
The standard library builds RLock, Condition, Event, Semaphore and queues from plain locks, so replacing the lock covers
all of them. `install()` changes the whole process and cannot be undone; call it before importing the code under test.
"""

import _thread
import contextlib
import math
import os
import queue
import random
import sys
import threading
import time
import traceback

START_S = 1_800_000_000
"""The wall-clock time at which virtual time begins."""
DELAY_PROBABILITY = 0.15
MAX_DELAY_S = 0.005
LOCK_COST_S = 0.00001
"""Every lock operation takes this long, so that a polling loop cannot stop the clock."""


class Task:
    """The scheduling state of one thread."""

    def __init__(self, thread, wake_s, process=None):
        self.thread = thread
        self.process = process
        self.thaw_s = 0.0
        self.ident = None
        self.wake_s = wake_s
        self.baton = _thread.allocate_lock()
        self.baton.acquire()


class Kernel:
    """Own the virtual clock and decide which thread runs."""

    def __init__(self):
        self.now_s = 0.0
        self.random = random.Random(0)
        self.delay_probability = DELAY_PROBABILITY
        self.current = Task(threading.main_thread(), wake_s=0.0)
        self.tasks = [self.current]
        self._undelayed = set()

    def spawn(self, function, thread=None, delay_s=0.0):
        """Return a task that calls a function in a new thread after a delay. An exception ends the process."""
        task = Task(thread, wake_s=self.now_s + delay_s, process=self.current.process)
        self.tasks.append(task)

        def run():
            task.baton.acquire()
            try:
                function()
            except BaseException:
                abort(traceback.format_exc())
            self.tasks.remove(task)
            self.run_next()

        task.ident = _thread.start_new_thread(run, ())
        return task

    def wake(self, task):
        """End a task's sleep. It continues once the current thread sleeps."""
        task.wake_s = max(self.now_s, task.thaw_s)

    @contextlib.contextmanager
    def as_process(self, name):
        """Give a name to the threads that the current one starts, and to all that they start in turn."""
        self.current.process = name
        try:
            yield
        finally:
            self.current.process = None

    def freeze(self, process, seconds):
        """Suspend all threads with a name from `as_process`. The clock keeps running."""
        for task in self.tasks:
            if task.process == process:
                task.thaw_s = self.now_s + seconds + self.random.uniform(0, MAX_DELAY_S)
                task.wake_s = max(task.wake_s, task.thaw_s)

    def sleep(self, seconds):
        """Run other threads until the time has passed or a lock wakes this one."""
        task = self.current
        task.wake_s = self.now_s + seconds
        self.run_next()
        task.baton.acquire()

    def run_next(self):
        task = min(self.tasks, key=lambda candidate: candidate.wake_s)
        if task.wake_s == math.inf:
            abort("Deadlock: every thread waits without a timeout.")
        self.now_s = max(self.now_s, task.wake_s)
        self.current = task
        task.baton.release()

    def maybe_delay(self):
        """Sometimes suspend the current thread, as an operating system could."""
        self.now_s += LOCK_COST_S
        if self.current not in self._undelayed and self.random.random() < self.delay_probability:
            self.sleep(self.random.uniform(0, MAX_DELAY_S))

    @contextlib.contextmanager
    def without_delays(self):
        """Keep the current thread running, for example while it holds a file lock that the kernel cannot see."""
        self._undelayed.add(self.current)
        try:
            yield
        finally:
            self._undelayed.discard(self.current)


KERNEL = Kernel()


def abort(message):
    """Print the message and the stack of each thread, then end the process."""
    for frame in sys._current_frames().values():
        traceback.print_stack(frame)
    print(message, file=sys.stderr, flush=True)
    os._exit(1)


def exit_process():
    """End the process without stopping the threads that are still waiting."""
    sys.stdout.flush()
    os._exit(0)


class Lock:
    """A `threading.Lock` that waits on the virtual clock."""

    def __init__(self):
        self._locked = False
        self._waiters = []

    def acquire(self, blocking=True, timeout=-1):
        KERNEL.maybe_delay()
        deadline_s = math.inf if timeout < 0 else KERNEL.now_s + timeout
        while self._locked:
            if not blocking:
                return False
            if KERNEL.now_s >= deadline_s:
                # Let a wake-up arrive between the timeout and the caller's reaction to it.
                KERNEL.sleep(KERNEL.random.uniform(0, MAX_DELAY_S))
                return False
            self._waiters.append(KERNEL.current)
            KERNEL.sleep(deadline_s - KERNEL.now_s)
            self._waiters.remove(KERNEL.current)
        self._locked = True
        return True

    def release(self):
        if not self._locked:
            raise RuntimeError("release unlocked lock")
        self._locked = False
        for task in self._waiters:
            KERNEL.wake(task)
        KERNEL.maybe_delay()

    def locked(self):
        return self._locked

    def __enter__(self):
        return self.acquire()

    def __exit__(self, *exc_info):
        self.release()

    def _at_fork_reinit(self):
        """Reset the lock. The standard library registers this method as a fork handler."""
        self.__init__()


class Thread:
    """A `threading.Thread` that runs only when the kernel selects it. An uncaught exception ends the process."""

    def __init__(self, *, target, name=None, args=(), daemon=None, context=None):
        self.name = name
        self.daemon = daemon
        self.ident = None
        self._target = target
        self._args = args
        self._finished = threading.Event()

    def start(self):
        self.ident = KERNEL.spawn(self._run, self).ident
        KERNEL.maybe_delay()

    def join(self, timeout=None):
        self._finished.wait(timeout)

    def is_alive(self):
        return self.ident is not None and not self._finished.is_set()

    def _run(self):
        self._target(*self._args)
        self._finished.set()


def _monotonic():
    return 1_000 + KERNEL.now_s


def _monotonic_ns(clock_id=None):
    return round(_monotonic() * 1e9)


def install(seed):
    """Replace this process's threads, locks, clocks and sources of randomness."""
    KERNEL.random.seed(seed)
    random.seed(seed)
    os.urandom = random.Random(f"urandom-{seed}").randbytes
    random._urandom = os.urandom

    threading.Lock = Lock
    threading._allocate_lock = Lock
    threading._CRLock = None  # Makes RLock() use the Python implementation, which is built on Lock.
    threading.Thread = Thread
    threading.current_thread = lambda: KERNEL.current.thread
    threading._time = _monotonic
    queue.SimpleQueue = queue._PySimpleQueue
    queue.time = _monotonic

    time.sleep = KERNEL.sleep
    time.monotonic = _monotonic
    time.monotonic_ns = _monotonic_ns
    time.clock_gettime_ns = _monotonic_ns
    time.time = lambda: START_S + KERNEL.now_s
    time.time_ns = lambda: START_S * 10**9 + round(KERNEL.now_s * 1e9)
