"""Reference: a store of the simplest kind, a dictionary and the pure rules, that writes down each of its decisions.

It keeps nothing but the records and each job's fence and floor: whatever a claim has to know is found by looking at all
of them, so it can't share a mistake with a store's indexes and counters. One thread uses it.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import Any, Literal

from leaselib._model import rules
from leaselib._model.records import ClaimRequest, ClaimResponse, JobRecord, JobState, Record
from tests.support.history.base import Entry


class Reference:
    """The rules side by side with a store. `now_ms` is handed in: the store's own, wherever it has been told."""

    def __init__(self, epoch: str, namespace: str = "default") -> None:
        self.epoch, self.namespace = epoch, namespace
        self.records: dict[tuple[str, int], Record] = {}
        self.metas: dict[str, JobRecord] = {}
        self.entries: list[Entry] = []

    def of_job(self, job: str) -> list[Record]:
        """The job's records, oldest slot first."""
        return [record for _, record in sorted(self.records.items()) if record.job == job]

    def jobs(self, now_ms: int) -> list[str]:
        """The names of the jobs that it remembers."""
        return sorted(
            job for job, meta in self.metas.items() if self.of_job(job) or not rules.forgettable(meta, now_ms)
        )

    def unfinished(self, jobs: list[str]) -> list[Record]:
        """The running records of these jobs, by slot and job."""
        found = [r for r in self.records.values() if r.job in jobs and r.status == "running"]
        return sorted(found, key=lambda r: (r.slot_ms, r.job))

    def state(self, job: str) -> JobState:
        """What people are shown of a job."""
        newest = self.of_job(job)[::-1][:100]
        counts = Counter(record.status for record in newest)
        unfinished, notes = tuple(self.unfinished([job])), self._meta(job).notes
        return JobState(job, unfinished, notes, newest[0] if newest else None, counts)

    def view(self, request: ClaimRequest, now_ms: int) -> rules.ClaimSnapshot:
        """What the rules want to know, by brute force."""
        mine = self.of_job(request.job)
        ended = [r.slot_ms for r in mine if r.status != "running"]
        meta = self._meta(request.job)
        run = self.records.get((request.job, request.slot_ms))
        limit = rules.trim_limit(request, meta) if run is None else 0
        before_ms = rules.trim_before_ms(request, now_ms)
        return rules.ClaimSnapshot(
            job=meta,
            run=run,
            running=tuple(r for r in mine if r.status == "running" and r.slot_ms != request.slot_ms)[
                : rules.MAX_RUNNING + 1
            ],
            newest_ms=max((r.slot_ms for r in mine if r.slot_ms <= rules.horizon_ms(now_ms)), default=None),
            trimmable=tuple(slot for slot in ended if slot < before_ms)[:limit],
        )

    def claim(self, request: ClaimRequest, now_ms: int) -> ClaimResponse:
        """See Store.claim."""
        decision = rules.decide_claim(self.view(request, now_ms), request, now_ms, self.epoch)
        for record in decision.writes:
            self.records[record.job, record.slot_ms] = record
        for slot_ms in decision.trimmed:
            del self.records[request.job, slot_ms]
        if decision.job is not None:
            self.metas[request.job] = decision.job
            assert decision.job == self._meta(request.job), "the rules count the ended runs wrongly"
        drops = tuple((request.job, slot) for slot in decision.trimmed)
        self._log(
            Entry(
                op="claim",
                job=request.job,
                now_ms=now_ms,
                answer=decision.response,
                puts=decision.writes,
                drops=drops,
                slot_ms=request.slot_ms,
                token=request.token,
                request=request,
            )
        )
        return decision.response

    def heartbeat(
        self, job: str, slot_ms: int, token: str, lease_ms: int, checkpoint: str | None, now_ms: int
    ) -> bool | str:
        """See Heartbeat."""
        renewed = rules.heartbeat(self.records.get((job, slot_ms)), token, lease_ms, checkpoint, now_ms)
        entry = Entry("heartbeat", job, now_ms, renewed is not None, slot_ms=slot_ms, token=token)
        return self._write(replace(entry, checkpoint=checkpoint), renewed) and ((renewed and renewed.error) or True)

    def finish(
        self,
        job: str,
        slot_ms: int,
        token: str,
        status: Literal["success", "failed"],
        error: str | None,
        now_ms: int,
        words: str | None = None,
    ) -> bool:
        """See Finish."""
        accepted, ended = rules.finish(self.records.get((job, slot_ms)), token, status, error, now_ms, words)
        entry = Entry("finish", job, now_ms, accepted, slot_ms=slot_ms, token=token)
        return self._write(replace(entry, status=status, error=error, checkpoint=words), ended)

    def release(self, job: str, slot_ms: int, token: str, checkpoint: str | None, now_ms: int) -> bool:
        """See Store.release."""
        accepted, released = rules.release(self.records.get((job, slot_ms)), token, checkpoint, now_ms)
        entry = Entry("release", job, now_ms, accepted, slot_ms=slot_ms, token=token)
        return self._write(replace(entry, checkpoint=checkpoint), released)

    def cancel(self, job: str, slot_ms: int, error: str, now_ms: int) -> bool:
        """See Cancel."""
        accepted, written = rules.cancel(self.records.get((job, slot_ms)), error, now_ms)
        entry = Entry("cancel", job, now_ms, accepted, slot_ms=slot_ms)
        return self._write(replace(entry, error=error), written)

    def steer(self, job: str, notes: dict[str, Any], now_ms: int) -> None:
        """See Steer."""
        self.metas[job] = rules.update_metadata(self._meta(job), notes)
        self._log(Entry("steer", job, now_ms, True, notes=notes))

    def purge(self, job: str, force: bool, now_ms: int) -> int:
        """See Store.purge."""
        slots = tuple(r.slot_ms for r in self.of_job(job) if force or r.status != "running")
        meta = self._meta(job)
        for slot_ms in slots:
            del self.records[job, slot_ms]
        purged = rules.purge(meta, slots, bool(self.of_job(job)), now_ms)
        if purged is None:
            self.metas.pop(job, None)
        elif slots:
            self.metas[job] = purged
        drops = tuple((job, slot) for slot in slots)
        self._log(Entry("purge", job, now_ms, len(slots), drops=drops, force=force))
        return len(slots)

    def _meta(self, job: str) -> JobRecord:
        kept = self.metas.get(job, JobRecord())
        return kept._replace(ended=sum(r.status != "running" for r in self.of_job(job)))

    def _write(self, entry: Entry, record: Record | None) -> bool:
        if record is not None:
            self.records[record.job, record.slot_ms] = record
            entry = replace(entry, puts=(record,))
        self._log(entry)
        return bool(entry.answer)

    def _log(self, entry: Entry) -> None:
        self.entries.append(replace(entry, namespace=self.namespace))
