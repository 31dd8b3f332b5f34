"""A thread pool with one queue and one lock.

Invariant: while a task is queued, some thread has been woken or started, and is about to inspect the queue. The
exception is that no thread could be started, which sets `spawn_error`.

Every step that could break the invariant calls `wake_one` before it releases the lock. Every thread inspects the queue
after a wait, and exits only if it finds the queue empty, so an idle timeout cannot lose a task.

Threads wake one at a time, each waking the next, so no task waits behind a long one. For tasks that take less time than
waking a thread, the caller can suspend that with `one_thread`, and must then limit the wait itself.

`ThreadPoolExecutor` is unsuitable because it joins its threads before exit hooks can hand their runs over.
"""

import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager


class WorkerPool[Task]:
    """Runs each task as soon as it is submitted. The caller limits how many are outstanding.

    All methods and callbacks are called with the condition's lock held.

    Args:
        condition: A condition on which only this pool waits.
        run: Runs a task. It releases the lock while it blocks, and does not raise.
        spawn: Starts a thread that calls its argument, or raises RuntimeError.
        idle_timeout_s: Idle time after which a thread exits.

    Attributes:
        queue: The tasks that no thread has taken yet, oldest first.
        spawn_error: Why a needed thread could not be started. Tasks stay queued, and `wake_one` tries again.
    """

    def __init__(
        self,
        condition: threading.Condition,
        *,
        run: Callable[[Task], None],
        spawn: Callable[[Callable[[], None]], object],
        idle_timeout_s: float,
    ) -> None:
        self.spawn_error: str | None = None
        self._condition = condition
        self._run = run
        self._spawn = spawn
        self._idle_timeout_s = idle_timeout_s
        self.queue: deque[Task] = deque()
        self._idle_workers = 0
        self._preferred: list[threading.Condition] = []  # Each has one of the idle threads. The newest is last.
        self._wakeup_pending = False
        self._is_chaining = True
        self._closed = False

    def submit(self, task: Task) -> None:
        """Queue a task."""
        self.queue.append(task)
        self.wake_one()

    @contextmanager
    def one_thread(self) -> Iterator[None]:
        """Let a thread that takes a task in this block wake no further one."""
        self._is_chaining = False
        try:
            yield
        finally:
            self._is_chaining = True
            self.wake_one()

    def close(self) -> None:
        """Make threads exit as soon as the queue is empty."""
        self._closed = True
        for condition in (self._condition, *self._preferred):
            condition.notify_all()

    def wake_one(self) -> None:
        """Wake or start a thread if a task needs one."""
        self.spawn_error = None
        if self._wakeup_pending or not self.queue:
            return
        if self._preferred:
            self._preferred[-1].notify()
        elif self._idle_workers:
            self._condition.notify()
        else:
            try:
                self._spawn(self._work)
            except RuntimeError as error:
                self.spawn_error = str(error)
                return
        self._wakeup_pending = True

    def provide_worker(self) -> None:
        """Start a thread unless one is free, to test whether threads can start again. Raise RuntimeError if not."""
        if not (self._idle_workers or self._wakeup_pending or self._closed):
            self._spawn(self._work)
            self._wakeup_pending = True

    def _work(self) -> None:
        with self._condition:
            self._wakeup_pending = False
            while self.wait_for_task(self._idle_timeout_s):
                self._run(self._take())

    def _take(self) -> Task:
        task = self.queue.popleft()
        if self._is_chaining:
            self.wake_one()
        return task

    def wait_as_preferred(self, timeout_s: float, condition: threading.Condition) -> bool:
        """Like `wait_for_task`, but go ahead of the other idle threads. Pass a new condition on the pool's lock."""
        self._preferred.append(condition)
        try:
            return self.wait_for_task(timeout_s, condition)
        finally:
            self._preferred.remove(condition)

    def wait_for_task(self, timeout_s: float, condition: threading.Condition | None = None) -> bool:
        """In a thread, wait until there is a task, the time passes or the pool closes. Return whether there is one."""
        timed_out = False
        while not (self.queue or timed_out or self._closed):
            self._idle_workers += 1
            timed_out = not (condition or self._condition).wait(timeout_s)
            self._idle_workers -= 1
            self._wakeup_pending = False
        return bool(self.queue)
