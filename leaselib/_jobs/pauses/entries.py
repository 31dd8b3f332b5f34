"""The pauses that are stored in the entry table instead of a job's record, and so also apply to jobs created later.

There are six kinds of `HANDLER_PAUSES` entry:

- The last pause of a handler, under the handler's name.
- The *global pause*, under the name `GLOBAL_PAUSE`. A pause of all jobs is written to the record of each job that can
  still run, and this entry extends it to the others, such as those that are created meanwhile. Instances start no
  stored job during it.
- An *exemption*, which ends the global pause early for some jobs, because they were resumed by name or prefix. Release
  2.0.0 also wrote one when a handler was resumed.
- The *mark*, under the name `UNFINISHED`. A pause or resume of all jobs writes it first, and deletes it after the last
  job. It quotes the global pause, and no longer counts once that has changed, because release 2.0.0 could leave the
  mark behind.
- The `LastRestore`, under the name `RESTORE`. While a restore checks a rewound store, it stops all stored jobs.
- The `DataLoss`, under the name `LOSS`. It stops nothing.
"""

import json
from collections.abc import Iterable
from typing import Final, Literal, NamedTuple

from leaselib._leases.formats.decoding import optional, required, skip_invalid
from leaselib._leases.formats.entries import Entry, EntryKind, short_digest
from leaselib._leases.formats.restores import DataLoss, LastRestore
from leaselib._leases.metadata import RESTORE_ACTOR, Pause
from leaselib._leases.records import JobState
from leaselib._leases.requests import PutEntry
from leaselib._leases.rules import MAX_TIME_MS

GLOBAL_PAUSE: Final = "(all jobs)"
_NAME_PREFIX: Final = f"{GLOBAL_PAUSE} "
UNFINISHED: Final = f"{_NAME_PREFIX}unfinished"
RESTORE: Final = f"{_NAME_PREFIX}restore"
LOSS: Final = f"{_NAME_PREFIX}loss"

ActionOnAllJobs = Literal["pause", "resume"]


def encode_mark(action: ActionOnAllJobs, global_pause: Pause | None) -> str:
    """Return the text of the mark, given the global pause as the action leaves it."""
    return json.dumps([action, global_pause])


def last_restore_request(restore: LastRestore) -> PutEntry:
    """Return the request that stores how far a restore has got."""
    return PutEntry(EntryKind.HANDLER_PAUSES, RESTORE, restore.encode())


def data_loss_request(loss: DataLoss) -> PutEntry:
    """Return the request that stores a loss of data, or its review."""
    return PutEntry(EntryKind.HANDLER_PAUSES, LOSS, loss.encode())


class Exemption(NamedTuple):
    """The jobs for which the global pause has ended at `at_ms`: one job, or those of a handler and name prefix.

    A job in code has the empty text as its handler.
    """

    at_ms: int
    job: str | None = None
    handler: str | None = None
    prefix: str = ""

    @property
    def entry_name(self) -> str:
        """The entry's name, which is the same for exemptions of the same jobs."""
        return _NAME_PREFIX + short_digest(json.dumps([self.job, self.handler, self.prefix]))

    def encode(self) -> str:
        return json.dumps(self._asdict())

    @classmethod
    def decode(cls, text: str) -> Exemption:
        """Parse an entry text, or raise one of `DECODE_ERRORS`."""
        fields = required(json.loads(text), dict)
        job, handler = optional(fields["job"], str), optional(fields["handler"], str)
        return cls(required(fields["at_ms"], int), job, handler, required(fields["prefix"], str))


class PausesByHandler:
    """What the `HANDLER_PAUSES` entries say. Each pause is the last of its kind, and may have ended.

    Attributes:
        own: The pause that was set on each handler itself.
        global_pause: The entry of the pause of all jobs.
        exemptions: The exemptions from that pause.
        unfinished: The action on all jobs that is still running, or was interrupted.
        last_restore: The last restore.
        last_loss: The last loss of data.
    """

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        texts = {entry.name: entry.text for entry in entries}
        mark = texts.pop(UNFINISHED, None)
        restores = [texts.pop(RESTORE)] if RESTORE in texts else []
        self.last_restore = next(skip_invalid(LastRestore.decode, restores), None)
        losses = [texts.pop(LOSS)] if LOSS in texts else []
        self.last_loss = next(skip_invalid(DataLoss.decode, losses), None)
        exemption_texts = [texts.pop(name) for name in sorted(texts) if name.startswith(_NAME_PREFIX)]
        self.own = dict(skip_invalid(lambda name: (name, Pause.decode(texts[name])), texts))
        self.global_pause = self.own.pop(GLOBAL_PAUSE, None)
        self.exemptions = list(skip_invalid(Exemption.decode, exemption_texts))
        actions: tuple[ActionOnAllJobs, ...] = () if mark is None else ("pause", "resume")
        self.unfinished = next((action for action in actions if mark == encode_mark(action, self.global_pause)), None)
        self._exemption_by_job = {one.job: one for one in self.exemptions if one.job is not None}
        self._exemptions_of_many = [exemption for exemption in self.exemptions if exemption.job is None]

    @property
    def open_restore(self) -> LastRestore | None:
        """The last restore, if it has not finished or awaits its review."""
        return None if self.last_restore is None or self.last_restore.stage == "reviewed" else self.last_restore

    @property
    def open_loss(self) -> DataLoss | None:
        """The last loss of data, unless an operator has acknowledged it."""
        return self.last_loss if self.last_loss is not None and self.last_loss.reviewed_ms is None else None

    def active_global_pause(self, now_ms: int) -> Pause | None:
        """Return the global pause if it is in effect."""
        return self.global_pause if self.global_pause is not None and self.global_pause.is_active(now_ms) else None

    def global_pause_of(self, handler: str, job: str) -> Pause | None:
        """Return the global pause as it applies to a job. For an exempt job, it ends at the time of the exemption."""
        end_times = [
            exemption.at_ms
            for exemption in self._exemptions_of_many
            if exemption.handler in (None, handler) and job.startswith(exemption.prefix)
        ]
        if job in self._exemption_by_job:
            end_times.append(self._exemption_by_job[job].at_ms)
        if self.global_pause is None or not end_times:
            return self.global_pause
        return self.global_pause._replace(until_ms=min(end_times))

    def stopping_global_pause(self, handler: str, job: str, now_ms: int) -> Pause | None:
        """Return the global pause if it is in effect for a job."""
        global_pause = None if self.global_pause is None else self.global_pause_of(handler, job)
        return global_pause if global_pause is not None and global_pause.is_active(now_ms) else None

    def delayed_since_ms(self, state: JobState) -> int:
        """Return when the last pause of all jobs began, or 0. Either source can be outdated, so take the later time."""
        return max(state.facts.delayed_since_ms, 0 if self.global_pause is None else self.global_pause.since_ms)

    def delayed_until_ms(self, state: JobState, now_ms: int) -> int:
        """Return when the last pause that has delayed a job ended, or 0. The global pause counts for stored jobs."""
        facts = state.facts
        pauses = [facts.last_bulk_pause]
        if self.global_pause is not None and facts.handler is not None:
            pauses.append(self.global_pause_of(facts.handler, state.job))
        ends_ms = [pause.until_ms for pause in pauses if pause and pause.until_ms is not None]
        return max(
            [facts.delayed_until_ms, *(end_ms for end_ms in ends_ms if (facts.since_ms or 0) <= end_ms <= now_ms)]
        )

    def bulk_pause_of(self, state: JobState, now_ms: int) -> Pause | None:
        """Return the pause of all jobs if it applies to a job, through either its record or the global pause."""
        facts = state.facts
        global_pause = self.stopping_global_pause(facts.handler or "", state.job, now_ms)
        # The record of a job in code has the bulk pause, unless the job's own pause lasts longer.
        can_be_stopped = facts.due_ms is not None if facts.is_stored else facts.own_pause(now_ms) is not None
        return facts.bulk_pause(now_ms) or (global_pause if can_be_stopped else None)

    def active_pause(self, handler: str | None, now_ms: int) -> Pause | None:
        """Return a handler's own pause if it is in effect."""
        pause = self.own.get(handler or "")
        return pause if pause is not None and pause.is_active(now_ms) else None

    def active_pauses(self, now_ms: int) -> dict[str, Pause]:
        """Return the handlers' own pauses that are in effect, sorted by handler."""
        return {handler: pause for handler, pause in sorted(self.own.items()) if pause.is_active(now_ms)}

    def of_job(self, handler: str, job: str) -> Pause | None:
        """Return the pause that a stored job has besides the one in its record: its handler's, or the global pause."""
        if self.last_restore is not None and self.last_restore.stage == "rewinding":
            return Pause(None, self.last_restore.since_ms, RESTORE_ACTOR, "A restore has not finished")
        own = self.own.get(handler)
        return own if self.global_pause is None else _combine(own, self.global_pause_of(handler, job))

    def of_handler(self, handler: str) -> Pause | None:
        """Return the pause of a handler's jobs, disregarding the exemptions of only some of them."""
        return self.of_job(handler, "")

    def stops_all_jobs(self, handler: str, now_ms: int) -> bool:
        """Return whether no job of a handler can start, so that an instance need not look for due ones."""
        has_exempt_jobs = any(exemption.handler in (None, handler) for exemption in self.exemptions)
        pause = self.own.get(handler) if has_exempt_jobs else self.of_handler(handler)
        return pause is not None and pause.is_active(now_ms)


def _combine(own: Pause | None, global_pause: Pause | None) -> Pause | None:
    """Return the pause that ends last. If the two overlap, it begins when the earlier one does."""
    if own is None or global_pause is None:
        return own or global_pause
    first, last = sorted((global_pause, own), key=lambda one: MAX_TIME_MS if one.until_ms is None else one.until_ms)
    if first.covers(last.since_ms):
        return last._replace(since_ms=min(first.since_ms, last.since_ms))
    return last
