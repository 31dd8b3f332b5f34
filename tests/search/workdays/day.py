"""Index the journal of a day. Times are milliseconds since its start."""

import hashlib
import json
import math
from collections import defaultdict
from dataclasses import dataclass, field, replace
from itertools import groupby
from operator import attrgetter
from types import SimpleNamespace

from tests.search.workdays.plan import CODE, HEARTBEAT_MS, Definition

START_UP_MS = 1_500
"""An instance has loaded and registered its jobs this long after it has started."""
TRIED = ("failed", "cancelled")
"""The reasons of listed slots that did run."""
POLL_MS = 2_000
"""Instances have seen an operator's action this long after it."""
RECOVERY_MS = 3_500 + 2 * HEARTBEAT_MS
"""After an outage, an instance reconnects and then lets runners renew their leases before it claims."""


@dataclass
class Instance:
    """One process. `handlers` maps each handler to its `max_workers`, and `calls` are its handler calls."""

    name: str
    workers: int
    handlers: dict[str, int | None]
    since_ms: int
    until_ms: int
    calls: list[SimpleNamespace] = field(default_factory=list)
    wasted_picks: list[tuple[int, str]] = field(default_factory=list)
    """When a source's pick went to a claim whose job or request had changed meanwhile, and which source it was."""
    refused_claims: list[SimpleNamespace] = field(default_factory=list)
    """Its claims for slots that had already started or were paused. Each has also used a pick."""


@dataclass
class Holding:
    """A period in which an instance had a job in code. `removed` says whether `remove()` ended it."""

    instance: Instance
    definition: Definition
    since_ms: int
    until_ms: int
    removed: bool = False


@dataclass
class Edition:
    """A definition of a stored job, or an override. It is certainly in force from `since_ms` to `until_ms`."""

    number: int
    definition: Definition
    began_ms: int
    since_ms: int
    until_ms: int
    ended_ms: float = math.inf
    """For an override, when it is certainly no longer in force."""


def source_of(job: str) -> str:
    return job.partition(":")[0] if ":" in job else CODE


def work_of(attempt) -> int:
    """Return the slot whose work an attempt does."""
    return attempt.slot_ms if attempt.rerun_of_ms is None else attempt.rerun_of_ms


def is_cancelled(run) -> bool:
    return (run.error or "").startswith("cancelled by ")


def _paused_periods(entries, pause_of=attrgetter("pause")):
    """Yield the periods that a series of stored pauses covers. Each lasts until its end or until it is replaced."""
    changes = [next(same) for _, same in groupby(entries, pause_of)]
    for change, replaced_ms in zip(changes, [*(one.at_ms for one in changes[1:]), math.inf], strict=False):
        until_ms, since_ms = pause_of(change) or (0, 0)
        if until_ms is None or until_ms > change.at_ms:
            yield since_ms, min(until_ms or math.inf, replaced_ms)


def _digest(journal):
    """Return a hash of a journal. It leaves out the texts of errors, which name hosts, processes and source files."""
    digest = hashlib.sha256()
    for entry in journal:
        fields = {**entry, "error": bool(entry.get("error"))}
        if entry["kind"] == "error":
            del fields["text"]
        digest.update(json.dumps(fields, sort_keys=True).encode())
    return digest.hexdigest()[:16]


class Day:
    """What was observed from outside the instances.

    Attributes:
        digest: Equal for two days in which the same things happened in the same milliseconds.
        holdings: For each job in code, who had it when.
        editions: For each stored job, its definitions in order. A deletion has none.
        overrides: For each job in code, the schedules that operators gave it. Each may be in force from `began_ms` on.
    """

    def __init__(self, journal):
        self.digest = _digest(journal)
        self._entries = defaultdict(list)
        self.journal = [SimpleNamespace(**fields) for fields in journal]
        for entry in self.journal:
            self._entries[entry.kind].append(entry)
            if getattr(entry, "job", None):
                self._entries[entry.kind, entry.job].append(entry)
        self.end_ms = self.entries("end")[0].at_ms
        self.instances: dict[str, Instance] = {}
        self.holdings: dict[str, list[Holding]] = defaultdict(list)
        self.editions: dict[str, list[Edition]] = defaultdict(list)
        self.overrides: dict[str, list[Edition]] = defaultdict(list)
        self._pauses = {}
        self._skipping_pauses = {}
        self._lost_records = {}
        self._read_instances()
        self._read_editions()
        self._read_overrides()

    def entries(self, kind, job=None):
        """Return the journal's entries of one kind, for one job or for all."""
        return self._entries[kind if job is None else (kind, job)]

    def work_done_ms(self, attempt):
        """Return when an attempt's handler returned from its work, whatever the store recorded, or infinity.

        A handler that returns early has not done its work. But unless it was cancelled, it reports a success, which
        counts if the store accepts it.
        """
        for call in (call for call in self.entries("call", attempt.job) if call.token == attempt.token):
            if call.has_returned or (attempt.status == "success" and call.left_early not in (None, "cancelled")):
                return call.ended_ms
        return math.inf

    def _read_instances(self):
        current = {}
        editions = {call.edition: call.definition for call in self.entries("client") if call.method == "put_job"}
        added = {}
        for entry in self.journal:
            instance = self.instances.get(getattr(entry, "instance", None))
            if entry.kind == "up":
                instance = Instance(entry.instance, entry.workers, entry.handlers, entry.at_ms, self.end_ms)
                self.instances[instance.name] = instance
            elif entry.kind == "call":
                entry.ended_ms = self.end_ms if entry.ended_ms is None else entry.ended_ms
                fields = editions[entry.edition] if entry.edition else added[instance.name, entry.job]
                entry.definition = self._with_interval_in_force(Definition(**fields), entry)
                entry.is_manual = self.first_win(entry.job, entry.slot_ms).reason == "manual"
                instance.calls.append(entry)
            elif entry.kind == "claim" and entry.outcome in ("rescheduled", "gone") and instance is not None:
                instance.wasted_picks.append((entry.at_ms, source_of(entry.job)))
            elif entry.kind == "claim" and entry.outcome in ("running", "finished", "paused") and instance is not None:
                entry.source = source_of(entry.job)
                instance.refused_claims.append(entry)
            elif entry.kind == "down":
                instance.until_ms = entry.at_ms
            if entry.kind in ("add", "remove") and (ended := current.pop((instance.name, entry.job), None)):
                ended.until_ms = entry.at_ms
                ended.removed = entry.kind == "remove"
            if entry.kind == "add":
                holding = Holding(instance, Definition(**entry.definition), entry.at_ms, self.end_ms)
                current[instance.name, entry.job] = holding
                added[instance.name, entry.job] = entry.definition
                self.holdings[entry.job].append(holding)
        for holding in current.values():
            holding.until_ms = holding.instance.until_ms

    def _with_interval_in_force(self, definition, call):
        """Return the definition of a handler call, with the interval that an operator may have set."""
        changes = [one for one in self.entries("client", call.job) if one.method in ("override", "reschedule")]
        latest = next((one for one in reversed(changes) if one.ended_ms < call.at_ms and not one.error), None)
        if latest is None:
            return definition
        interval_ms = latest.interval_ms if latest.method == "override" else latest.definition["interval_ms"]
        return replace(definition, interval_ms=interval_ms or definition.interval_ms)

    def _read_overrides(self):
        for call in self.entries("client"):
            if call.method == "override" and call.interval_ms and self.holdings.get(call.job):
                definition = replace(self.holdings[call.job][0].definition, interval_ms=call.interval_ms)
                since_ms = math.inf if call.error else call.ended_ms + POLL_MS
                self.overrides[call.job].append(Edition(0, definition, call.at_ms, since_ms, self.end_ms))
            elif call.method == "override" and not call.error:
                for override in self.overrides[call.job]:
                    override.until_ms = min(override.until_ms, call.at_ms)
                    override.ended_ms = min(override.ended_ms, call.ended_ms + POLL_MS)

    def _read_editions(self):
        for call in self.in_stored_order(self.entries("client")):
            if call.method not in ("put_job", "reschedule", "delete_job") or call.error:
                continue
            editions = self.editions[call.job]
            if editions:
                editions[-1].until_ms = min(editions[-1].until_ms, call.at_ms)
            if call.method != "delete_job":
                definition = Definition(**call.definition)
                editions.append(Edition(call.edition, definition, call.at_ms, call.ended_ms, self.end_ms))

    def in_stored_order(self, calls):
        """Sort clients' calls by time. If puts and deletions race, the one that the store applied last comes last."""
        stored_ms = {entry.sender: entry.at_ms for entry in self.entries("definition")}
        for call in (call for call in calls if call.method == "delete_job"):
            for record in self.entries("record", call.job):
                if record.sender == call.name and record.schedule is None:
                    stored_ms[call.name] = record.at_ms
        return sorted(calls, key=lambda call: min(stored_ms.get(call.name, call.at_ms), call.ended_ms))

    def healthy_parts(self, since_ms, until_ms, instance=None):
        """Return the parts of a period in which one instance, or every instance, had recovered from all outages.

        A freeze is an outage of one instance.
        """
        parts = []
        for outage in self.entries("outage"):
            if instance is not None and outage.instance not in (None, instance.name):
                continue
            parts.append((since_ms, min(until_ms, outage.at_ms)))
            since_ms = max(since_ms, outage.ended_ms + RECOVERY_MS)
        parts.append((since_ms, until_ms))
        return [(first_ms, last_ms) for first_ms, last_ms in parts if first_ms < last_ms]

    def attendances(self, job, definition=None):
        """Return (instance, first time, last time) for each period in which an instance could claim the job."""
        if source_of(job) == CODE:
            holdings = [holding for holding in self.holdings[job] if definition in (None, holding.definition)]
            periods = [(holding.instance, holding.since_ms, holding.until_ms) for holding in holdings]
        else:
            instances = [instance for instance in self.instances.values() if source_of(job) in instance.handlers]
            periods = [(instance, instance.since_ms, instance.until_ms) for instance in instances]
        return [
            (instance, first_ms, last_ms)
            for instance, since_ms, until_ms in periods
            for first_ms, last_ms in self.healthy_parts(since_ms + START_UP_MS, until_ms, instance)
        ]

    def is_calm(self, job, since_ms, until_ms):
        """Return whether a period had no outage, no pause of the job, and no instance that had just got the job."""
        if any(began_ms <= until_ms and since_ms <= ended_ms + POLL_MS for began_ms, ended_ms in self.pauses(job)):
            return False
        if any(since_ms < first_ms <= until_ms + START_UP_MS for _, first_ms, _ in self.attendances(job)):
            return False
        return self.healthy_parts(since_ms, until_ms) == [(since_ms, until_ms)]

    def pauses(self, job):
        """Return the periods in which the store had a pause of the job, of its handler or of all jobs."""
        if job not in self._pauses:
            of_handler = [entry for entry in self.entries("handler_pause") if entry.handler == source_of(job)]
            series = (self.entries("record", job), of_handler, self._global_pauses_of(job))
            self._pauses[job] = [period for entries in series for period in _paused_periods(entries)]
        return self._pauses[job]

    def skipping_pauses(self, job):
        """Return the periods of the job's own pauses and its handler's. A pause of all jobs skips no slot."""
        if job not in self._skipping_pauses:
            of_handler = [entry for entry in self.entries("handler_pause") if entry.handler == source_of(job)]
            own = _paused_periods(self.entries("record", job), lambda record: getattr(record, "own_pause", None))
            self._skipping_pauses[job] = [*own, *_paused_periods(of_handler)]
        return self._skipping_pauses[job]

    def _global_pauses_of(self, job):
        """Return the global pause's changes that concern a job. A job in code is paused only through its record."""
        source = source_of(job)
        if source == CODE:
            return []
        return [
            one
            for one in self.entries("global_pause")
            if one.only_job in (None, job) and one.only_handler in (None, source)
        ]

    def records_between(self, job, since_ms, until_ms):
        """Return the states that the job's record had during a period."""
        records = [record for record in self.entries("record", job) if record.at_ms <= until_ms]
        earlier = [record for record in records if record.at_ms < since_ms]
        return records[max(0, len(earlier) - 1) :]

    def lost_records(self, job):
        """Return (first slot, last slot, reason) for the slots that the store has shown as lost at any time.

        The same list takes the failures that leave the history. They are not lost.
        """
        if job not in self._lost_records:
            ranges = {tuple(lost[:3]) for record in self.entries("record", job) for lost in record.lost}
            self._lost_records[job] = {lost for lost in ranges if lost[2] not in TRIED}
        return self._lost_records[job]

    def is_recorded_as_lost(self, job, slot_ms):
        return any(first_ms <= slot_ms <= last_ms for first_ms, last_ms, _ in self.lost_records(job))

    def was_dropped(self, job, slot_ms, by_ms):
        """Return whether a warning has said that a slot has left the list of missing work."""
        return any(
            one.at_ms <= by_ms and one.first_ms <= slot_ms <= one.last_ms for one in self.entries("dropped", job)
        )

    def refusals(self, job, slot_ms):
        """Return (time, reason) for each time that the store refused a slot or stored a reason for skipping it."""
        claims = [claim for claim in self.entries("claim", job) if claim.slot_ms == slot_ms]
        records = [record for record in self.entries("record", job) if record.skipped and record.skipped[0] == slot_ms]
        found = [(claim.at_ms, claim.outcome) for claim in claims] + [(one.at_ms, one.skipped[1]) for one in records]
        found += [(event.at_ms, event.reason) for event in self._recorded_ranges(job) if self._covers(event, slot_ms)]
        refusals = sorted(refusal for refusal in found if refusal[1] in ("overlap", "superseded", "paused"))
        # If only a pause of all jobs has refused the slot, the slot must still run or be listed.
        return [
            (at_ms, reason)
            for at_ms, reason in refusals
            if reason != "paused"
            or any(since <= at_ms and slot_ms < until for since, until in self.skipping_pauses(job))
        ]

    def _recorded_ranges(self, job):
        """Yield the events about overlaps and pauses that the store holds only as the start of a streak of skips."""
        streaks = [record for record in self.entries("record", job) if record.skipped]
        for event in self.entries("event", job):
            if event.reason in ("overlap", "paused") and any(
                one.skipped[0] >= event.slot_ms and one.skipped[2] >= event.count and one.at_ms <= event.at_ms
                for one in streaks
            ):
                yield event

    def _covers(self, event, slot_ms):
        intervals_ms = [one.interval_ms for one in self.definitions(event.job) if one.has_slot(slot_ms)]
        return any(0 <= slot_ms - event.slot_ms < event.count * interval_ms for interval_ms in intervals_ms)

    def definitions(self, job):
        sources = (self.holdings, self.editions, self.overrides)
        return {one.definition for source in sources for one in source.get(job, ())}

    def may_overlap(self, job):
        """Return whether all definitions of a job have `overlap="allow"`."""
        return all(definition.may_overlap for definition in self.definitions(job))

    def first_win(self, job, slot_ms):
        """Return the claim with which the store started a slot, or None."""
        claims = self.entries("claim", job)
        return next((claim for claim in claims if claim.slot_ms == slot_ms and claim.outcome == "won"), None)
