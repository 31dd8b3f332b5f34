"""The objects in `--json` output. Scripts depend on these keys, so they are spelled out and never renamed."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from leaselib._model.views import Attempt, AuditEntry, Instance, Override, Run, Skip
from leaselib._monitoring.display import age_s, lease_left_s, lease_state
from leaselib._monitoring.handlers import HandlerSummary
from leaselib._monitoring.views import JobDefinition, JobView, LostSlotsView, ProgressView
from leaselib._util.clock import to_ms
from leaselib.cli._store import Snapshot
from leaselib.stores import Store, mask_url

JsonObject = dict[str, Any]

DEFAULT_FORMER_INSTANCES = 20


def encode_location(url: str, store: Store) -> JsonObject:
    return {"store": mask_url(url), "namespace": store.namespace}


def encode_unreachable(error: Exception) -> JsonObject:
    return {"reachable": False, "error": str(error)}


def encode_snapshot(snapshot: Snapshot, *, tokens: bool = False, limit: int | None = None) -> JsonObject:
    """Encode a snapshot, with all running instances and up to `limit` others."""
    clock = snapshot.clock
    former = [instance for instance in snapshot.instances if not instance.alive]
    omitted = {id(instance) for instance in former[limit or DEFAULT_FORMER_INSTANCES :]}
    return {
        "reachable": True,
        "now": clock.now,
        "clock_offset": round(clock.offset_s, 4),
        "clock_offset_error": round(clock.uncertainty_s, 4),
        "epoch": clock.epoch or None,
        "malformed": len(snapshot.errors),
        "jobs": [_encode_job(job, clock.now, tokens=tokens) for job in snapshot.jobs],
        "instances": [encode_instance(instance) for instance in snapshot.instances if id(instance) not in omitted],
        "job_counts": {state: count.value for state, count in snapshot.counts.items()},
        "job_counts_capped": [state for state, count in snapshot.counts.items() if count.capped],
        "more_jobs": snapshot.has_more or snapshot.search_incomplete,
        "more_instances": len(omitted),
        "lost_slots": snapshot.lost_slots.value,
        "paused_handlers": snapshot.paused_handlers,
        "warnings": [],  # Programs written for 0.3 may read this key.
    }


def _encode_job(job: JobView, now: datetime, *, tokens: bool) -> JsonObject:
    def encode(run: Run) -> JsonObject:
        return encode_run(run, now, job.progress.get(run.slot), tokens=tokens)

    return {
        "job": job.name,
        "schedule": job.schedule,
        "next": job.next,
        "overdue": job.overdue,
        "overdue_since": job.overdue_since,
        "versions": [_encode_definition(definition) for definition in job.versions],
        "last": encode(job.last) if job.last else None,
        "unfinished": [encode(run) for run in job.unfinished],
        "counts": {status: job.counts.get(status, 0) for status in ("running", "success", "failed", "interrupted")},
        "skipped": encode_skip(job.skipped),
        "paused": _encode_override(job.paused),
        "rescheduled": _encode_override(job.rescheduled),
        "error": job.error,
        "counted": sum(job.counts.values()),
        "failed": job.failed,
        "blocked_since": job.blocked_since,
        "hung_on": job.hung_on,
        "definitions_differ": job.definitions_differ,
        "handler": job.handler,
        "kwargs": job.kwargs,
        "handler_missing": job.handler_missing,
        "finished": job.finished,
        "last_error": job.last_error,
        "overdue_cause": job.overdue_cause,
        "lost": [encode_lost(lost) for lost in job.lost],
        "queued_reruns": job.queued_reruns,
        "handler_paused": _encode_override(job.handler_paused),
    }


def encode_lost(lost: LostSlotsView) -> JsonObject:
    return {"first": lost.first, "last": lost.last, "reason": lost.reason, "count": lost.count}


def encode_handler(summary: HandlerSummary) -> JsonObject:
    counts = {"waiting": summary.waiting, "due": summary.due, "running": summary.running, "failed": summary.failed}
    return {
        "handler": summary.name,
        **{name: count.value for name, count in counts.items()},
        "counts_capped": [name for name, count in counts.items() if count.capped],
        "oldest_due": summary.oldest_due,
        "paused": _encode_override(summary.paused),
        "instances": summary.instances,
        "hung_on": summary.hung_on,
        "blocked_on": summary.hung_on,
    }


def encode_run(run: Run, now: datetime, progress: ProgressView | None = None, *, tokens: bool = False) -> JsonObject:
    """Encode a run. The token is omitted by default, because anyone who has it can end the run."""
    lease = lease_state(run, now)
    encoded = {
        "job": run.job,
        "slot": run.slot,
        "status": run.status,
        "attempt": run.attempt,
        "handovers": run.handovers,
        "runner": run.runner,
        "fence": run.fence,
        "lease": run.lease,
        "lease_end": run.lease_end,
        "released": run.released,
        "reason": run.reason,
        "started_at": run.started_at,
        "ended_at": run.ended_at,
        "error": run.error,
        "checkpoint": run.checkpoint,
        "attempts": [_encode_attempt(attempt) for attempt in run.attempts],
        "progress": run.progress,
        "result": run.result,
        "rerun_of": run.rerun_of,
        "lease_state": lease,
        "lease_left": round(lease_left_s(run, now), 3) if lease else None,
        "age": round(age_s(run, now), 3),
    }
    if tokens:
        encoded["token"] = run.token
    if progress is not None:
        encoded["progress"] = [progress.done, progress.total, progress.text, to_ms(progress.at)]
        encoded["progress_left"] = None if progress.left is None else round(progress.left.total_seconds(), 3)
    return encoded


def encode_run_detail(run: Run, reruns: list[Run], now: datetime, *, tokens: bool = False) -> JsonObject:
    """Encode a run with its traceback, its logs and the runs that repeat it."""
    return encode_run(run, now, tokens=tokens) | {
        "traceback": run.traceback,
        "logs": [{"at": log.at, "level": log.level, "logger": log.logger, "message": log.message} for log in run.logs],
        "reruns": [{"slot": rerun.slot, "status": rerun.status} for rerun in reruns],
    }


def _encode_attempt(attempt: Attempt) -> JsonObject:
    return {
        "number": attempt.number,
        "runner": attempt.runner,
        "started_at": attempt.started_at,
        "ended_at": attempt.ended_at,
        "outcome": attempt.outcome,
    }


def _encode_definition(definition: JobDefinition) -> JsonObject:
    return {
        "schedule": definition.schedule,
        "options": definition.options,
        "instances": definition.instances,
        "alive": definition.alive,
        "since": definition.since,
        "until": definition.until,
        "stopped": definition.stopped,
        "function": definition.function,
    }


def _encode_override(override: Override | None) -> JsonObject | None:
    if override is None:
        return None
    return {
        "since": override.since,
        "by": override.actor,
        "why": override.reason,
        "until": override.until,
        "schedule": override.schedule,
    }


def encode_skip(skip: Skip | None) -> JsonObject | None:
    if skip is None:
        return None
    return {"slot": skip.slot, "reason": skip.reason, "count": skip.count}


def encode_instance(instance: Instance) -> JsonObject:
    return {
        "name": instance.name,
        "version": instance.version,
        "workers": instance.workers,
        "since": instance.since,
        "seen": instance.seen,
        "alive": instance.alive,
        "jobs": instance.job_count,
        "handlers": instance.handlers,
        "stopped": instance.stopped,
        "busy_workers": instance.busy_workers,
        "hung": instance.hung,
        "blocked": instance.hung,
    }


def encode_audit_entry(entry: AuditEntry) -> JsonObject:
    return {
        "at": entry.at,
        "by": entry.actor,
        "verb": entry.action,
        "job": entry.job,
        "why": entry.reason,
        "slot": entry.slot,
        "until": entry.until,
        "schedule": entry.schedule,
        "previous": entry.previous,
        "selection": entry.selection,
    }
