"""Steering: what people do to jobs from outside, and what instances tell of themselves, over the store's board.

What has to hold at once holds in the store: its claims refuse a paused job's slots, and those of an old schedule. The
board only has instances hear of it sooner, and brings them requests for runs.
"""

from __future__ import annotations

import hashlib
import json
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from leaselib._core.contact import LONG_MS, Ask, Probe
from leaselib._core.jobs import Want
from leaselib._model.requests import PRESENCE_INTERVAL_MS, RUN_REQUEST_TTL_MS, ListEntries, PutEntry, Request
from leaselib.errors import StoreError

if TYPE_CHECKING:
    from leaselib._core.attempts import Attempt
    from leaselib._core.slots import Core

AGAIN_MS = 10_000
"""Acts are read again for so long, in case one was recorded later than it says."""
SETTLE_MS = 500
MOST_INSTANCES, MOST_VERSIONS = 1_000, 20


class Recurring(Ask):
    """A question that the first core of an instance asks now and then."""

    about_board = True
    every_ms = 0

    def __init__(self, core: Core) -> None:
        self.core = core
        self.due_ms = 0

    def tick(self, now: int) -> None:
        """Asks, if it is time to."""
        if now >= self.due_ms:
            self.due_ms = now + LONG_MS  # until it is answered
            self.core.contact.runs.waiting.append(self)

    def again(self, now: int) -> None:
        """It comes again after its time."""
        self.due_ms = now + round(self.core.chance.uniform(0.75, 1.25) * self.every_ms)

    def patience_ms(self) -> int:
        return self.core.backups.timeout_ms

    def failed(self, core: Core, error: StoreError, now: int) -> None:  # noqa: ARG002
        """Nobody waits for it."""
        self.again(now)


class News(Recurring):
    """What people did lately. The same trip tells the store's clock and epoch."""

    def __init__(self, core: Core) -> None:
        super().__init__(core)
        self.every_ms = core.crew.news_ms
        self._since_ms = 0
        self._seen: set[str] = set()

    def tick(self, now: int) -> None:
        contact = self.core.contact
        if now >= self.due_ms and now - contact.clock.heard_ms >= self.every_ms // 2 and not contact.runs.pause_ms:
            contact.runs.waiting.append(Probe(write=False))
        super().tick(now)

    def call(self, core: Core, now: int) -> Request | None:
        store_ms = core.contact.clock.store_ms(now) or 0
        return None if core.stopping else ListEntries("acts", min(self._since_ms or store_ms, store_ms) - AGAIN_MS)

    def answered(self, core: Core, answer: list[tuple[str, int, str]], sent: int, now: int) -> None:
        if core.stopping:
            return
        seen = self._seen
        self._seen = {name for name, *_ in answer}
        self._since_ms = max([core.contact.clock.store_ms(sent) or 0, *(at_ms for _, at_ms, _ in answer)])
        for name, at_ms, text in answer:
            with suppress(ValueError, TypeError, KeyError):  # whoever can write to the store may write anything
                if name not in seen:
                    self._heed(json.loads(text), at_ms, now)
        self.again(now)

    def _heed(self, act: dict[str, Any], at_ms: int, now: int) -> None:
        """In a cluster the job may be another core's."""
        for core in self.core.crew.cores:
            job, verb, store_ms = core.jobs.get(act["job"]), act["verb"], core.contact.clock.store_ms(now)
            if job is None or core.stopping:
                continue
            until_ms = int(act.get("wanted_ms", at_ms + RUN_REQUEST_TTL_MS)) if verb == "run" else 0
            if store_ms is not None and store_ms < until_ms:
                core.ready.append(Want(job, int(act["slot_ms"]), "manual", until_ms=until_ms))
            elif verb == "cancel":
                for attempt in core.attempts.values():
                    if attempt.record.job == job.name and attempt.record.slot_ms == act["slot_ms"]:
                        attempt.hurry(now)
            else:
                core.unloaded[job.name] = None


class Presence(Recurring):
    """That this instance lives, and which jobs it has."""

    every_ms = PRESENCE_INTERVAL_MS

    def __init__(self, core: Core) -> None:
        super().__init__(core)
        self._told = ""  # the version of the jobs that the store has, as far as is known
        self._about_jobs = True  # what comes next
        self.changed = False  # jobs came or went since it was told
        self._jobs: dict[str, Any] = {}
        self._digest, self._text = "", ""

    def tick(self, now: int) -> None:
        """Jobs mostly come together: what is told of them waits a moment for the last."""
        in_flight = self.due_ms > now + LONG_MS // 2
        if not self.due_ms or (self.changed and not in_flight and self.due_ms > now + SETTLE_MS):
            self.due_ms = now + SETTLE_MS
        super().tick(now)

    def _describe(self) -> None:
        """Puts into words which jobs there are. All instances of one version of a program share them."""
        self.changed = False
        jobs = {name: job.card for core in self.core.crew.cores for name, job in core.jobs.items()}
        if jobs != self._jobs or not self._text:
            self._jobs, self._text = jobs, json.dumps(jobs, sort_keys=True)
            self._digest = hashlib.sha256(self._text.encode()).hexdigest()[:16]

    def call(self, core: Core, now: int) -> Request | None:  # noqa: ARG002
        self._describe()
        self._about_jobs &= not core.stopping
        if self._about_jobs:
            return PutEntry("code", self._digest, None if self._told == self._digest else self._text, MOST_VERSIONS)
        card = (core.crew.card or {}) | {"jobs": self._digest} | ({"ended": True} if core.stopping else {})
        # One that comes back under the same name leaves what is known of the one before: which slots were due since.
        key = f"{card.get('since')} {core.runner}"
        return PutEntry("instances", key, json.dumps(card | {"name": core.runner}), MOST_INSTANCES)

    def answered(self, core: Core, answer: bool, sent: int, now: int) -> None:  # noqa: ARG002
        if not self._about_jobs:
            self._about_jobs = True
            self.again(now)
            return
        known = answer or self._told != self._digest  # it was sent just now, or was there
        self._told, self._about_jobs = (self._digest, False) if known else ("", True)
        core.contact.runs.waiting.append(self)


class Progress(Ask):
    """How far a handler is, in its own words. Nobody waits for it, and what is lost comes again with the next."""

    about_board = True

    def __init__(self, attempt: Attempt) -> None:
        self.attempt = attempt

    def call(self, core: Core, now: int) -> Request | None:  # noqa: ARG002
        attempt, record = self.attempt, self.attempt.record
        running = attempt.state == "running"
        return PutEntry("progress", f"{record.slot_ms} {record.job}", json.dumps(attempt.progress) if running else "")

    def patience_ms(self) -> int:
        return self.attempt.job.options.beat_timeout_ms

    def failed(self, core: Core, error: StoreError, now: int) -> None:
        """It comes again with the next, if there is one."""
