"""Engine: the threads of one instance, around its core.

| thread | how many | waits for | does |
| --- | --- | --- | --- |
| scheduler | 1 for each place of the store | the next thing that is due, or its bell | carries the lane `runs` |
| worker-N | as many as runs ever were at once | an attempt | runs handlers, and carries that lane too |
| beat-N | 1 beside each worker | what is due for an attempt | carries the lane `beats`, keeps deadlines |
| places | 1, for a cluster | a new job | finds out on which node it lives |
| events | 1, if anybody listens | a queue | calls listeners and writes log records |
| alarms | 1 for a moment, now and then | the store | looks for jobs that are overdue |
| pings | 1 for each host that is told of runs | a queue | tells it |

Whichever heartbeat thread finds that some are due carries all of them. The others keep time meanwhile, so that handlers
hear of their deadlines also while the store hangs.

One lock guards the core and what is here. Nobody holds it while calling the store, a handler or a listener. Workers are
made when they are needed, and end when they were idle for long. What needn't be quick waits for `changed`.
"""

from __future__ import annotations

import logging
import os
import threading
import weakref
from collections import deque
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from typing import Any

from leaselib._core import Ask, Attempt, Contact, Core, Crew, Job, Lane, Want
from leaselib._model.checkpoints import encode_result
from leaselib._model.enums import EventReason
from leaselib._model.records import ClaimResponse, Record
from leaselib._model.requests import Request
from leaselib._monitoring.overdue import GIVE_UP_MS, Watch, find_overdue
from leaselib._process import lifecycle
from leaselib._runtime.executor import Execution, Trace, describe, exit_status, let_go, tidy_django, trace_of
from leaselib._runtime.health import Health
from leaselib._runtime.pings import Pings
from leaselib._util import clock, randomness
from leaselib._util.clock import from_ms
from leaselib._util.threads import Bell, spawn
from leaselib.context import RunContext
from leaselib.errors import ConfigurationError, StoreError
from leaselib.events import Dispatcher, Listeners, event_of
from leaselib.stores import Store

GUARD_MS = 10
"""While runs come and go a scheduler thread looks so often whether something was left to do."""
IDLE_S = 60.0
"""A worker that had nothing to do for so long ends; the next is made when it is needed."""
LAST_WORDS_MS = 2_000
"""If the store doesn't answer, stop() waits so much longer for what handlers that ended have to say."""
JOIN_MS = 500
ERROR_PAUSE_S = 0.1
NEWS_MS = 3_000
"""What people do is heard of within about that time."""
PLACES_S = 5.0
"""To find out where jobs live takes no longer."""
boot_ms, wall_ms = clock.SYSTEM.boot_ms, clock.SYSTEM.wall_ms
_log = logging.getLogger("leaselib.engine")


@dataclass(slots=True, eq=False)
class Worker:
    """A worker's side of the engine."""

    attempt: Attempt | None = None  # what it has run
    failed: tuple[str | None, Trace | None] = (None, None)  # what that raised, and where
    bell: Bell = field(default_factory=Bell)
    done: bool = False  # its thread ends


class Engine:
    """See the module's text."""

    def __init__(self, store: Store, runner: str, workers: int, listeners: Listeners, version: str) -> None:
        self.store, self.runner, self.pid = store, runner, os.getpid()
        # An RLock: a signal handler may call stop() amid what the main thread does under it, and a KeyboardInterrupt in
        # a wait for `changed` can't take it from another thread.
        self.lock = threading.RLock()
        self.changed = threading.Condition(self.lock)
        self.card = {"version": version, "workers": workers, "since": wall_ms()}
        self.crew = Crew(workers, card=self.card, news_ms=NEWS_MS)
        self.events, self.pings = Dispatcher(listeners), Pings()
        self.internal_errors = self._calls = self._calls_ms = 0
        self.stopping = self.ended = self.all_ended = False
        self._stop_ms = 0  # until when the first stop() waits for handlers
        self._stopped = False  # that one is over
        self._todo: deque[Attempt] = deque()
        self._idle: list[Worker] = []
        self._hired = 0
        self._coming: set[Worker] = set()  # those on their way here, to take what there is to do
        self._guard: Core | None = None  # whose scheduler thread looks by itself whether something was left to do
        self._begun = 0  # attempts so far
        self._beat_ms = 0  # until when the heartbeat threads sleep
        self._homeless: dict[str, Job] = {}  # whose place isn't known yet
        self._contact = Contact(self, randomness.SYSTEM)  # with what tells places
        self._threads: weakref.WeakSet[threading.Thread] = weakref.WeakSet()
        if store.scattered:
            self._spawn("places", self._find_homes)
        else:
            self._core_at("")

    def _spawn(self, name: str, target: Callable[[], None]) -> None:
        self._threads.add(spawn(name, target))

    def _core_at(self, place: str) -> Core:
        """The core for a place of the store, with a thread and two lines of its own: one that hangs delays no other."""
        for core in self.crew.cores:
            if core.place == place:
                return core
        core = Core(self.runner, self.crew, self, randomness.SYSTEM, place)
        core.bell = Bell()
        for lane in (core.contact.runs, core.contact.beats):
            lane.line = self.store.open_connection()
        if core is self.crew.cores[0]:
            core.steering.append(Watch(core, self._watch))
        try:
            self._spawn("scheduler", lambda: self._schedule(core))
        except RuntimeError:
            self.crew.cores.remove(core)
            raise
        return core

    # ---- the port: called by the core, under the lock ----------------------------------------------------------------

    def begin(self, attempt: Attempt) -> None:
        self._todo.append(attempt)

    def abort(self, attempt: Attempt) -> None:
        if attempt.signal is not None:
            attempt.signal.set()

    def outcome(self, want: Want, answer: str | StoreError) -> None:
        want.outcome = answer
        self.changed.notify_all()

    def tell(self, name: str, record: Record | None = None, *, reason: EventReason | None = None, **about: Any) -> None:
        if name in ("start", "success", "failed") and record is not None:
            self._ping(name, record)
        if not self.events.wanted(name, reason, about.get("error")):
            return
        trace, store_ms = about.pop("trace", None), self._store_ms(boot_ms())
        at = from_ms(wall_ms() if store_ms is None else store_ms)
        self.events.put(event_of(name, record, runner=self.runner, at=at, reason=reason, **about), trace)

    def _ping(self, event: str, record: Record) -> None:
        """Tells a dead man's switch, if the attempt is one of this instance: others are none of its business."""
        for core in self.crew.cores:
            attempt = core.attempts.get(record.token)
            if attempt is not None and attempt.job.options.ping is not None:
                self.pings.put(event, record.job, attempt.job.options.ping)

    def _watch(self) -> None:
        """It is this instance's turn to look for jobs that are overdue."""
        with suppress(RuntimeError):  # no more threads: another one looks a minute later
            self._spawn("alarms", self._tell_overdue)

    def _tell_overdue(self) -> None:
        """The thread that does so."""
        end_ms = boot_ms() + GIVE_UP_MS
        try:
            for job, slot_ms, why in find_overdue(self.store, lambda: not self.stopping and boot_ms() < end_ms):
                with self.lock:
                    self.tell("overdue", job=job, slot_ms=slot_ms, error=why)
        except StoreError as error:
            _log.info("no jobs were looked for that are overdue: %s", error)
        except Exception:  # noqa: BLE001  as above
            self.internal_error("the search for overdue jobs")

    def _store_ms(self, now: int) -> int | None:
        """The store's clock, if it was ever heard; in a cluster that of one of its nodes."""
        return next((ms for core in self.crew.cores if (ms := core.contact.clock.store_ms(now)) is not None), None)

    # ---- lanes -------------------------------------------------------------------------------------------------------

    def _travel(self, core: Core, lane: Lane, sent: list[tuple[Ask, Request]], worker: Worker | None = None) -> None:
        """Carries that to the store, and hands the answers to the core."""
        sent_ms = boot_ms()
        try:
            answers = list(lane.line.execute([call for _, call in sent], lane.timeout_ms / 1000))
            claims = (pair for pair in zip(sent, answers, strict=True) if type(pair[1]) is ClaimResponse)
            if any(answer.token != call.token for (_, call), answer in claims):  # type: ignore[union-attr]
                lane.line.close()  # what else comes over it is no answer to what is asked next, either
                error = StoreError("the store answered another claim than the one that was sent", transient=True)
                answers = [error] * len(sent)
        except Exception as raised:  # noqa: BLE001  no line should
            self.internal_error("a line to the store")
            answers = [StoreError(f"the line raised {describe(raised)}", transient=True)] * len(sent)
        with self.lock:
            now = boot_ms()
            self._calls, self._calls_ms = self._calls + 1, self._calls_ms + now - sent_ms
            core.answered(lane, sent, answers, sent_ms, now)
            if worker is not None:
                self._coming.add(worker)

    def share(self, now: int, *, brief: bool = False) -> None:
        """Whoever goes on with something calls another for what is left to do: nothing may wait behind a handler.

        `brief`: the thread is expected back within a millisecond, and does the rest itself: to wake another costs more
        than a short run. Should it take longer, the thread on guard finds what is left.
        """
        if self.stopping:
            self.changed.notify_all()
        if self._coming or (brief and self._guard is not None):  # who does the same on arrival
            return
        if self._todo:
            if self._idle:
                self._coming.add(self._idle[-1])
                self._idle.pop().bell.ring()
            else:
                self._hire(now)
            return
        for core in self.crew.cores:
            if not core.contact.runs.travelling and core.due(now) < core.alarm_ms:
                core.alarm_ms = 0
                core.bell.ring()
            beats = core.contact.beats
            if beats.waiting and not beats.travelling and now >= beats.retry_ms:
                self.changed.notify_all()

    def _schedule(self, core: Core) -> None:
        """The thread that sleeps until something is due at a place of the store, and that is on guard."""
        lane, seen = core.contact.runs, 0
        while os.getpid() == self.pid:
            try:
                with self.lock:
                    now = boot_ms()
                    left = lane.travelling or self._todo  # to workers, who carry on by themselves
                    sent = [] if left else core.trip(lane, now, wall_ms())
                    if self._guard in (None, core):
                        self._guard = core if seen != self._begun and not (sent or self.ended) else None
                    seen = -1 if sent else self._begun  # after a trip runs are about to begin
                    if self.ended and core.quiet(lane):
                        break
                    wake_ms = now if sent else now + 3_600_000 if left else core.due(now)
                    if self._guard is core:
                        wake_ms = min(wake_ms, now + GUARD_MS)
                    core.alarm_ms = 0 if sent else wake_ms
                    self.share(now)
                if sent:
                    self._travel(core, lane, sent)
                elif wake_ms > now:
                    core.bell.wait(clock.SYSTEM.seconds_until(wake_ms))
            except Exception:  # noqa: BLE001  a fault of leaselib's own costs what was on its way, and never the lane
                self.internal_error("the scheduler thread")
        for each in (lane, core.contact.beats):
            each.line.close()
        with self.lock:
            self.changed.notify_all()

    def _keep(self, worker: Worker) -> None:
        """The heartbeat thread beside that worker."""
        while os.getpid() == self.pid and not worker.done:
            try:
                self.beat()
            except Exception:  # noqa: BLE001  this thread must live on, or long runs lose their leases
                self.internal_error("a heartbeat thread")

    def beat(self, wait_s: float | None = None) -> None:
        """Carries the heartbeats that are due. If there are none, or somebody else does so, waits: for so long at most,
        or until something is due.
        """
        with self.lock:
            now = boot_ms()
            for core in self.crew.cores:
                lane = core.contact.beats
                sent = core.trip(lane, now, wall_ms())
                if sent:
                    break
            else:
                self.changed.wait(self._idle_s(now) if wait_s is None else wait_s)
                return
            self.changed.notify_all()  # another one keeps time meanwhile
        self._travel(core, lane, sent)
        with self.lock:
            self.changed.notify_all()
            self.share(boot_ms())
        if self.ended and not core.attempts:
            lane.line.close()

    def _idle_s(self, now: int) -> float:
        """How long a heartbeat thread may sleep."""
        self._beat_ms = min([now + 3_600_000, *(core.beats_due(now) for core in self.crew.cores)])
        return max(0, self._beat_ms - now) / 1000

    def _wake_for(self, attempt: Attempt) -> None:
        """The heartbeat threads hear of it if something has to come sooner now."""
        if attempt.due() < self._beat_ms:
            self.changed.notify_all()

    def internal_error(self, where: str) -> None:
        """Counts and logs an error of leaselib's own that must not end a thread."""
        self.internal_errors += 1
        if os.getpid() == self.pid:
            _log.exception("internal error in %s; it goes on", where)
            clock.sleep(ERROR_PAUSE_S)

    # ---- workers -----------------------------------------------------------------------------------------------------

    def _hire(self, now: int) -> None:
        """Another worker, with its heartbeat thread."""
        worker = Worker()
        try:
            self._spawn(f"beat-{self._hired + 1}", lambda: self._keep(worker))
            self._spawn(f"worker-{self._hired + 1}", lambda: self._work(worker))
            self._hired += 1
            self._coming.add(worker)
        except RuntimeError as error:
            worker.done = True
            self.changed.notify_all()
            _log.error("a run can't start here and is handed over, as no thread can be made: %s", error)
            attempt = self._todo.pop()
            attempt.job.core.attempts.ended(attempt, None, None, now)
            attempt.job.core.bell.ring()
            self.crew.free -= self._hired > 0  # one worker less for good; without any the next run tries again

    def _work(self, worker: Worker) -> None:
        """A worker's thread."""
        while not worker.done:
            try:
                self._turn(worker)
            except Exception:  # noqa: BLE001  as above
                self.internal_error("a worker")

    def _turn(self, worker: Worker) -> None:
        """Runs an attempt. If there is none, carries the ends of others and the next claims; if there are none either,
        waits.
        """
        attempt, worker.attempt = worker.attempt, None
        with self.lock:
            now = boot_ms()
            self._coming.discard(worker)
            if attempt is not None:
                attempt.job.core.attempts.ended(attempt, *worker.failed, now)
                worker.failed = None, None
            if self._todo:
                attempt = worker.attempt = self._todo.popleft()
                started = attempt.job.core.attempts.started(attempt, now)
                if _by_hand(attempt):
                    self.changed.notify_all()
                self._begun += 1
                self._wake_for(attempt)
                self.share(now, brief=attempt.job.brief)
            else:
                for core in self.crew.cores:
                    sent = core.trip(core.contact.runs, now, wall_ms())
                    if sent:
                        break
                else:
                    self._idle.append(worker)
                self.share(now)
        if worker.attempt is not None:
            worker.failed = "leaselib met an error of its own, which it has logged", None  # if the next line raises
            worker.failed = self._call(worker.attempt) if started else (None, None)
        elif sent:
            self._travel(core, core.contact.runs, sent, worker)
        elif self.ended or not worker.bell.wait(IDLE_S):
            with self.lock:
                if worker in self._idle:  # else it was called at this very moment
                    self._idle.remove(worker)
                    self._hired -= 1
                    worker.done = True
                    self.changed.notify_all()

    def _call(self, attempt: Attempt) -> tuple[str | None, Trace | None]:
        """Runs the handler; what it raised, as its error and its traceback."""
        around = attempt.job.options.around
        attempt.thread = threading.current_thread()
        error_text, trace, status = None, None, 0
        try:
            tidy_django()
            context = RunContext(Execution(self, attempt))
            with nullcontext() if around is None else around(context):
                attempt.result = encode_result(attempt.job.func(context))
        except BaseException as error:  # noqa: BLE001  SystemExit and KeyboardInterrupt are failures like any other
            error_text, trace, status = describe(error), trace_of(error), exit_status(error)
            let_go(error)
        if os.getpid() != self.pid:  # a child that the handler forked: the run is the parent's
            lifecycle.leave_child(status, trace)
        if attempt.cancelled is not None:  # what was raised tells nothing more
            trace = None
        tidy_django()  # else its connection would stay open until the thread's next run
        try:
            return error_text, trace
        finally:
            del trace  # its exception leads back to this frame, and only the collector would free either

    # ---- from other threads ------------------------------------------------------------------------------------------

    def add(self, job: Job) -> None:
        """A job to run."""
        with self.lock:
            self.card["added"] = wall_ms()
            if self.store.scattered:
                self._homeless[job.name] = job
                self.changed.notify_all()
            else:
                self._core_at("").add(job)
                self.share(boot_ms())

    def _find_homes(self) -> None:
        """The thread that finds out where new jobs live, for a store whose places can be away by themselves."""
        lane = self._contact.runs
        while not self.stopping and os.getpid() == self.pid:
            with self.lock:
                names = list(self._homeless)
                wait_ms = lane.retry_ms - boot_ms() if names else 3_600_000
                if wait_ms > 0:
                    self.changed.wait(wait_ms / 1000)
                    continue
            try:
                found = self.store.places(names, PLACES_S)
            except StoreError as error:
                with self.lock:
                    self._contact.lost(lane, error, boot_ms())
                continue
            with self.lock:
                self._contact.well(lane)
                try:
                    for name, place in zip(names, found, strict=True):
                        if name in self._homeless:  # else it was removed meanwhile
                            self._core_at(place).add(self._homeless.pop(name))
                except RuntimeError as raised:  # no more threads; there may be some a moment later
                    self._contact.lost(lane, StoreError(f"no thread for its node: {raised}", transient=True), boot_ms())
                self.share(boot_ms())

    def remove(self, name: str) -> None:
        """No more claims of that job."""
        with self.lock:
            if self._homeless.pop(name, None) is None:
                self._core_of(name).remove(name, boot_ms())
                self.share(boot_ms())

    def _core_of(self, name: str) -> Core:
        """The core that has that job.

        Raises:
            ConfigurationError: none has it any more.
            StoreError: its place isn't known yet.
        """
        for core in self.crew.cores:
            if name in core.jobs:
                return core
        if name in self._homeless:
            raise StoreError(self._contact.error or "the store hasn't been reached yet", transient=True)
        raise ConfigurationError(f"job {name!r:.200} was removed meanwhile")

    def decide(self, attempt: Attempt, step: Callable[[int], Any]) -> Any:
        """Does something about an attempt."""
        with self.lock:
            done = step(boot_ms())
            self._wake_for(attempt)
            return done

    def run_now(self, name: str) -> str:
        with self.lock:
            want = self._claim_by_hand(name)
            if want.outcome in ("early", "late"):  # the store's clock was set, and its answer has told the time
                want = self._claim_by_hand(name)
            # Until its handler begins: a program that stops right after this would else hand the run over.
            self.changed.wait_for(lambda: self.ended or not any(map(_by_hand, self._todo)))
        error = want.outcome
        if isinstance(error, StoreError):
            raise StoreError(
                f"job {name!r} was not run by hand: {error}",
                transient=error.transient,
                job=error.job,
                unreplicated=error.unreplicated,
            )
        return str(error)

    def _claim_by_hand(self, name: str) -> Want:
        """Waits for the answer. The caller holds the lock."""
        want = self._core_of(name).run_now(name, boot_ms())
        self.share(boot_ms())
        self.changed.wait_for(lambda: want.outcome is not None)
        return want

    def attempts(self) -> list[Attempt]:
        """Those whose last word isn't answered; a snapshot."""
        with self.lock:
            return [attempt for core in self.crew.cores for attempt in core.attempts.values()]

    def health(self) -> Health:
        """See Scheduler.health. The caller holds the lock."""
        now_ms, cores = boot_ms(), self.crew.cores
        away = [c for c in (self._contact, *(core.contact for core in cores)) if c.since_ms is not None]
        if len(away) < len(cores) and not any(contact.told for contact in away):
            away = []  # some nodes of a cluster, which is the trouble of their jobs
        store_ms = self._store_ms(now_ms)
        return Health(
            started=True,
            store_reachable=not away and store_ms is not None,
            store_unreachable_for=max(((now_ms - (contact.since_ms or 0)) / 1000 for contact in away), default=0.0),
            store_error=away[0].error if away else None,
            clock_offset=None if store_ms is None else (store_ms - wall_ms()) / 1000,
            attempts_running=sum(a.state == "running" for core in cores for a in core.attempts.values()),
            backups_held=sum(core.backups.held() for core in cores),
            last_claim_late=self.crew.last_late_s,
            events_dropped=self.events.dropped,
            internal_errors=self.internal_errors,
            handlers_hung=sum(a.state == "running" and a.hung for core in cores for a in core.attempts.values()),
            store_calls=self._calls,
            store_call_time=self._calls_ms / 1000,
        )

    # ---- stop --------------------------------------------------------------------------------------------------------

    def stop(self, timeout_ms: int) -> bool:
        """No more claims; waits for handlers and for their last words. Whether every handler ended in time."""
        end_ms = boot_ms() + timeout_ms
        with self.lock:
            first, self.stopping = not self.stopping, True
            for core in self.crew.cores if first else ():
                core.stop(boot_ms())
            self._homeless.clear()
            self.share(boot_ms())
        if not first:
            return self._wait_for_first_stop(end_ms)
        self._stop_ms = end_ms
        try:
            running = self._wait_for_handlers(end_ms)
            self.all_ended = not running
        finally:
            with self.lock:
                self.ended = True
                for core in self.crew.cores:
                    core.abandon()
                    core.bell.ring()
                for worker in self._idle:
                    worker.bell.ring()
                self.changed.notify_all()
                self.tell("stopped")
            self.events.close(LAST_WORDS_MS)
            self.pings.close(LAST_WORDS_MS)
            self._join()
            with self.lock:
                self._stopped = True
                self.changed.notify_all()
        for attempt in running:
            if attempt.state == "running":
                _log.warning(
                    "job %r, slot %s: its handler still runs after stop() waited for it; it keeps its lease of %s s "
                    "until that runs out, and then another instance takes over",
                    attempt.job.name,
                    from_ms(attempt.record.slot_ms),
                    attempt.record.lease_ms / 1000,
                )
        return self.all_ended

    def _join(self) -> None:
        """Gives threads that have nothing left to do a moment to end."""
        end_ms, busy = boot_ms() + JOIN_MS, {threading.current_thread(), *(a.thread for a in self.attempts())}
        for thread in set(self._threads) - busy:
            thread.join(max(0, end_ms - boot_ms()) / 1000)

    def _wait_for_handlers(self, end_ms: int) -> list[Attempt]:
        """Those that still run at that time. What handlers that ended have to say is waited for a little longer."""
        me, cores = threading.current_thread(), self.crew.cores
        with self.lock:
            while True:
                others = [a for core in cores for a in core.attempts.values() if a.thread is not me]
                on_the_way = any(core.contact.runs.waiting or core.contact.runs.travelling for core in cores)
                running = [a for a in others if a.state != "ending"]
                left_ms = end_ms - boot_ms() + (0 if running else LAST_WORDS_MS)
                if not (others or on_the_way) or left_ms <= 0:
                    return running
                self.changed.wait(left_ms / 1000)

    def _wait_for_first_stop(self, end_ms: int) -> bool:
        """For a further stop(). Waiting in a handler or a listener would make the first one wait for this one."""
        inside = self.events.is_current or any(a.thread is threading.current_thread() for a in self.attempts())
        more_ms = 3 * LAST_WORDS_MS if end_ms >= self._stop_ms else 0
        left_ms = 0 if inside else max(0, end_ms - boot_ms()) + more_ms
        with self.lock:
            return self.changed.wait_for(lambda: self._stopped, left_ms / 1000) and self.all_ended


def _by_hand(attempt: Attempt) -> bool:
    return attempt.record.reason == "manual"
