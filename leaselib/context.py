"""RunContext: what a handler gets. Owned by one attempt; the handler's thread uses it, and any that it hands it to.

The own deadline is compared here, in the caller's thread, at each look at the signal: a passed `check()` is never later
than another attempt's start, also if every other thread of the process is stuck.
"""

from __future__ import annotations

import json
import math
import os
import threading
from datetime import datetime
from functools import cached_property
from typing import TYPE_CHECKING, Any

from leaselib._model.checkpoints import encode_checkpoint
from leaselib._model.enums import AbortReason
from leaselib._util import clock
from leaselib._util.clock import from_ms
from leaselib._util.validation import to_float
from leaselib.errors import Aborted, ConfigurationError, StoreError

if TYPE_CHECKING:
    from leaselib._runtime.executor import Execution

LOOK_MS = 60_000
boot_ms = clock.SYSTEM.boot_ms
_WORDS = {
    "stopping": "its scheduler is stopping",
    "refused": "the run is over, or another attempt holds it now",
    "unreachable": "the store could not be reached before the lease could have run out",
    "timeout": "it ran longer than max_runtime",
    "cancelled": "somebody has cancelled it",
}


class Signal(threading.Event):
    """Set when the handler should stop. Each look at it also compares the attempt's own deadline."""

    def __init__(self, context: RunContext) -> None:
        super().__init__()
        self._context = context

    def is_set(self) -> bool:
        return self._context._should_stop()

    def wait(self, timeout: float | None = None) -> bool:
        end_ms = math.inf if timeout is None else boot_ms() + timeout * 1000
        while not self.is_set():
            now_ms = boot_ms()
            if now_ms >= end_ms:
                return False
            trusted_ms = self._context._attempt.deadline_ms - now_ms
            super().wait(min(end_ms - now_ms, trusted_ms if 0 < trusted_ms < LOOK_MS else LOOK_MS) / 1000)
        return True


class RunContext:
    """One attempt of a run, for its handler.

    Attributes:
        job: the job's name.
        slot: when the run was due: an aware UTC datetime, the same on every instance.
        attempt: which try this is, from 1.
        token: this attempt's random token.
        runner: the instance that runs it.
        reason: `scheduled`, `catch-up`, `takeover`, `hand-over` or `manual`.
        fence: an int that is greater for every attempt of this job that started later: hand it to the resource that
            you write to, which refuses smaller ones.
    """

    def __init__(self, execution: Execution) -> None:
        self._engine, self._attempt = execution
        record = self._attempt.record
        self.job = record.job
        self.slot: datetime = from_ms(record.slot_ms)
        self.attempt = record.attempt
        self.token = record.token
        self.runner = record.runner
        self.reason = record.reason
        self.fence = record.fence

    @property
    def local_slot(self) -> datetime:
        """The slot in the job's time zone."""
        return self.slot.astimezone(self._attempt.job.schedule.tz)

    @cached_property
    def resume(self) -> Any:
        """What the previous attempts of this run checkpointed last, or None."""
        checkpoint = self._attempt.record.checkpoint
        return None if checkpoint is None else json.loads(checkpoint)

    @property
    def signal(self) -> threading.Event:
        """A `threading.Event`, set when the handler should stop. Made when it is first asked for."""
        if self._attempt.signal is None:
            self._attempt.signal = Signal(self)
        return self._attempt.signal  # type: ignore[no-any-return]

    @property
    def abort_reason(self) -> str | None:
        """Why the handler should stop: `stopping`, `refused`, `unreachable`, `timeout` or `cancelled`; else None."""
        self._should_stop()
        return self._attempt.abort_reason

    def check(self) -> None:
        """Raises Aborted if the handler should stop. Call it before each side effect."""
        if self._should_stop():
            reason = self._attempt.abort_reason or "refused"
            raise Aborted(f"job {self.job!r}, attempt {self.attempt} should stop: {_WORDS[reason]}", reason)

    def sleep(self, seconds: float) -> None:
        """Sleeps for that many seconds; raises Aborted as soon as the handler should stop."""
        self.signal.wait(seconds)
        self.check()

    def checkpoint(self, value: Any, flush: bool = False) -> None:
        """Remembers a JSON value with the run: if this attempt dies, the next finds it in `resume`.

        It is sent with the next heartbeat or the release; with `flush` at once, and stored when this returns.

        Args:
            value: anything that `json.dumps` takes, 64 KiB of JSON in UTF-8 and 500 levels at most.
            flush: store it now.

        Raises:
            ConfigurationError: it can't be kept.
            Aborted: with `flush`: the run is lost.
            StoreError: with `flush`: it could not be stored yet. It is kept, and goes with the next heartbeat.
        """
        text = encode_checkpoint(value)
        if self._forked():
            self.check()
        attempt, engine = self._attempt, self._engine
        serial = engine.decide(attempt, lambda now: attempt.remember(text, now, flush=flush))
        end_ms = boot_ms() + 2 * attempt.job.options.beat_timeout_ms + 1000
        while flush and attempt.saved < serial and not self._should_stop():
            if boot_ms() >= end_ms:
                text = f"the checkpoint of job {self.job!r} isn't stored yet; it goes with the next heartbeat that can"
                raise StoreError(text, transient=True)
            engine.beat(wait_s=0.05)
        if flush:
            self.check()

    def progress(self, done: float, total: float | None = None, text: str = "") -> None:
        """Tells people how far the handler is: `ctx.progress(30, 100, "invoices")`. It is sent with the next heartbeat.

        Args:
            done: how much is done.
            total: how much there is to do, if that is known.
            text: what it is at; 200 characters at most are kept.
        """
        told = [_amount(done), None if total is None else _amount(total)]
        self._attempt.progress = [*told, str(text)[:200], clock.SYSTEM.wall_ms()]

    def confirm(self, connection: Any) -> None:
        """Makes sure, inside your own open transaction, that this attempt holds the run until that transaction ends.

        For handlers whose effects go to the store's own database: PostgreSQL (a psycopg connection, or SQLAlchemy's on
        psycopg) or the same SQLite file (a sqlite3 connection, or SQLAlchemy's). Call it before the effect, or right
        before the commit, but outside savepoints: one that is rolled back takes this with it. In a PostgreSQL
        transaction at REPEATABLE READ or SERIALIZABLE it has to be the first statement.

        Raises:
            Aborted: another attempt holds the run, or the handler should stop; roll back.
            ConfigurationError: no such connection, no transaction is open in it, or it goes to another database.
            StoreError: leaselib's schema isn't there, or the role lacks the grants; roll back.
            psycopg.Error, sqlite3.Error: whatever else the driver reports; roll back, and begin again.
        """
        self.check()
        attempt, store = self._attempt, self._engine.store
        held = store.confirm(connection, self.job, self.slot, self.token)
        if attempt.inside:
            if held:  # what ctx.finish wrote was rolled back
                self._engine.decide(attempt, attempt.finish_undone)
            else:  # the run is over, and may still be this attempt's; nothing is written
                held = store.finish_inside(connection, self.job, self.slot, self.token)
        if not held:
            self._lose("refused")
            self.check()

    def finish(self, connection: Any) -> None:
        """Records the run's success inside your own open transaction: effect and record commit together or not at all.

        Call it last, commit, and return: no heartbeat is sent from here on. Where it has to be the first statement, the
        effect and the commit follow within the lease. All else is as for `confirm`.
        """
        self.check()
        attempt, engine = self._attempt, self._engine
        before = attempt.inside
        engine.decide(attempt, lambda _: attempt.finishing())
        try:
            held = engine.store.finish_inside(connection, self.job, self.slot, self.token)
        except BaseException:
            if not before:
                engine.decide(attempt, attempt.finish_undone)
            raise
        if not held:
            self._lose("refused")
            self.check()
        engine.decide(attempt, lambda _: attempt.finish_written())

    def _forked(self) -> bool:
        """Whether this is a copy in a forked child: the run is the parent's."""
        return os.getpid() != self._engine.pid

    def _should_stop(self) -> bool:
        """Whether the handler should stop. Takes the engine's lock only when the deadline has just passed."""
        attempt = self._attempt
        if attempt.abort_reason is not None or attempt.state == "over" or self._forked():
            return True
        if attempt.expired(boot_ms()):
            self._lose("unreachable")
            return True
        return False

    def _lose(self, reason: AbortReason) -> None:
        attempt = self._attempt
        self._engine.decide(attempt, lambda _: attempt.job.core.attempts.lose(attempt, reason))

    def __repr__(self) -> str:
        return f"<RunContext {self.job!r} {self.slot.isoformat()} attempt {self.attempt}>"


def _amount(given: Any) -> float:
    """How much of a progress that is; a whole number as an int."""
    try:
        amount = to_float(given)
    except (TypeError, ValueError, OverflowError):
        amount = math.nan
    if not math.isfinite(amount):
        raise ConfigurationError(f"progress is told in numbers, as in ctx.progress(30, 100); this is {given!r:.100}")
    return int(amount) if amount.is_integer() else amount
