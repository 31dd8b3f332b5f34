"""Writes one log record for each event.

Lost slots are `skip` events with one of `LOST_REASONS`, which this module calls a *loss*. The event named `lost`
reports something else: an attempt has lost its lease, for example because its handler hangs.
"""

import logging
from collections import Counter
from datetime import datetime, timedelta
from functools import cache

from leaselib._engine.core import CoreState
from leaselib._engine.runtime.notifications.overdue_summary import OverdueSummary
from leaselib._jobs.definitions.slots import has_slot_after
from leaselib._jobs.missing.kinds import WorkKind
from leaselib._jobs.wording.exception_text import Failure, describe_error
from leaselib._jobs.wording.missing_work import MANUAL_RUN_REFUSALS, NEEDS_NO_RERUN, SKIP_REASONS
from leaselib._jobs.wording.remedies import NO_ATTEMPT_LEFT, RERUN_STARTS_AFRESH
from leaselib._leases.metadata import LOST_REASONS, MAX_SKIP_COUNT, format_skip_count
from leaselib._leases.records import MAX_ERROR_BYTES
from leaselib._util.formatting import escape
from leaselib._util.logs import LibraryLogger, get_logger
from leaselib._util.suggestions import suggest_command, usable_advice
from leaselib.events import Event

_scheduler_log = get_logger("leaselib.scheduler")
_store_log = get_logger("leaselib.store")

_LEVELS = {
    "start": logging.DEBUG,
    "failed": logging.ERROR,
    "lost": logging.WARNING,
    "interrupted": logging.WARNING,
    "overdue": logging.WARNING,
    "blocked": logging.WARNING,
    "store_error": logging.WARNING,
}
_LOSS_CAUSES = SKIP_REASONS | {"missed": "no instance started the job in time"}
"""The usual texts, with `missed` reworded so that it also fits several slots."""
_SUMMARY_PERIOD = timedelta(minutes=1)
_MAX_WARNINGS_PER_PERIOD = 10
_MESSAGE_FIELDS = ("job", "slot", "attempt", "reason", "error", "count")
_MAX_FIELD_LENGTH = 300
_LEASE_EXPIRED = "The previous attempt's lease expired: its process ended or lost the store, or its handler hung."
_TRY_RESUMES = "The next try continues from the checkpoint."
_TRY_STARTS_AFRESH = "The next try starts afresh, without the checkpoint, because the job has been changed."


def is_logged(name: str, reason: str | None, error: str | None) -> bool:
    """Return whether logging is enabled for such an event."""
    return _logger_for(name).isEnabledFor(_level_for(name, reason, error is not None))


def work_kind_for(event: Event, core: CoreState) -> WorkKind:
    """Return whether each lost slot needs its own rerun ("each-slot"), or the job's next success makes up for it.

    That decides the advice in the log. Call this when the event is emitted, because stored jobs are soon unloaded.
    """
    if not _is_loss(event.name, event.reason):
        return "each-slot"  # Other events get no such advice, so any kind will do.
    job = core.jobs.get(str(event.job))
    if job is None or not has_slot_after(job.schedule, event.at):  # A one-off, for example, has no next run.
        return "each-slot"
    return job.work_kind


class EventLog:
    """Logs one instance's events. When many jobs lose slots or are overdue at once, it warns with a summary."""

    def __init__(self) -> None:
        self._period_start: datetime | None = None
        self._lost_events = 0
        self._next_summary = 0
        self._lost_slots: Counter[str] = Counter()
        self._is_summary_pending = False
        self._overdue = OverdueSummary()

    def log(self, event: Event, failure: Failure | None, work_kind: WorkKind) -> None:
        """Log an event, with the handler's traceback if there is one."""
        if self._period_start is not None:
            has_period_ended = abs(event.at - self._period_start) >= _SUMMARY_PERIOD
            if has_period_ended or event.name == "stopped":
                self._summarize()
                self._period_start = None
        level = _level_for(event.name, event.reason, event.error is not None)
        advice = ""
        if event.handed_over:
            level = logging.INFO
        elif failure is not None and failure.has_next_try:
            level = logging.WARNING  # Another try follows, so nobody needs to act yet.
            if failure.has_checkpoint:
                advice = _TRY_RESUMES if failure.next_try_resumes else _TRY_STARTS_AFRESH
        elif event.name == "failed" and event.reason is None and failure is not None and failure.has_checkpoint:
            advice = RERUN_STARTS_AFRESH
        elif _is_loss(event.name, event.reason) and event.error not in MANUAL_RUN_REFUSALS:
            is_summarized = self._count_loss(event)
            if is_summarized:
                level = logging.INFO
            elif event.error != NEEDS_NO_RERUN:
                advice = usable_advice(_explain_loss(event, work_kind))
        elif event.name == "overdue":
            is_summarized = self._overdue.add(event)
            if is_summarized:
                level = logging.INFO
        elif event.reason == "max_attempts":
            advice = NO_ATTEMPT_LEFT
        elif event.reason == "takeover":
            advice = _LEASE_EXPIRED
        if failure is not None and (failure.has_next_try or failure.try_number > 1):
            advice = f"This was try {failure.try_number}. {advice}".rstrip()
        _write(event, level, failure, advice)

    def end_scan(self) -> None:
        """Warn of the overdue jobs that a scan has reported without a warning of their own."""
        for summary in self._overdue.end_scan():
            _scheduler_log.warning("%s", escape(summary))

    def _count_loss(self, event: Event) -> bool:
        """Count the slots of an event, and return whether a summary stands in for its warning."""
        if self._period_start is None:
            self._period_start = event.at
            self._lost_events = 0
            self._next_summary = _MAX_WARNINGS_PER_PERIOD + 1
            self._lost_slots.clear()
        self._lost_events += 1
        self._lost_slots[str(event.reason)] += event.count or 1
        self._is_summary_pending = self._lost_events > _MAX_WARNINGS_PER_PERIOD
        if self._lost_events >= self._next_summary:
            self._next_summary *= 4  # Summarize after 11, 44, 176, ... events, so that a flood causes few warnings.
            self._summarize()
        return self._lost_events > _MAX_WARNINGS_PER_PERIOD

    def _summarize(self) -> None:
        if self._is_summary_pending:
            self._is_summary_pending = False
            _scheduler_log.warning(
                "%s slots have been lost since %s (%s). Further lost slots are logged at INFO for up to a minute. %s",
                format_skip_count(self._lost_slots.total()),
                self._period_start,
                ", ".join(f"{format_skip_count(count)} {reason}" for reason, count in self._lost_slots.most_common()),
                usable_advice(f"{suggest_command('status --lost')} lists them all."),
            )


def _is_loss(name: str, reason: str | None) -> bool:
    return name == "skip" and reason in LOST_REASONS


def _write(event: Event, level: int, failure: Failure | None, advice: str) -> None:
    log = _logger_for(event.name)
    if not log.isEnabledFor(level):
        return
    record = _make_record(log.logger, level, event, advice)
    if failure is not None:
        record.exc_text = "\n".join(escape(line) for line in failure.traceback.split("\n"))
        record.exc_info = (type(failure.exception), failure.exception, failure.exception.__traceback__)
    try:
        log.logger.handle(record)
    except Exception as error:  # noqa: BLE001  Raised by one of the application's handlers or filters.
        _write_to_stderr(record, error)


@cache
def _logger_for(name: str) -> LibraryLogger:
    return _store_log if name.startswith("store_") else _scheduler_log


@cache
def _level_for(name: str, reason: str | None, has_error: bool) -> int:
    if reason == "takeover":
        return logging.WARNING  # A process that has crashed logs nothing itself.
    if reason == "hand-over":
        return logging.INFO  # A normal start is DEBUG, but a run that moves should appear in both instances' logs.
    if reason == "discarded":
        return logging.INFO  # The handler has declared the exception as expected.
    if _is_loss(name, reason):
        return logging.WARNING
    if name == "lost" and reason == "timeout":
        return logging.ERROR  # The handler hangs, so no `failed` event may ever report the run.
    if reason == "permanent":
        return logging.ERROR  # No job runs here until someone corrects the store's settings or permissions.
    if name == "success" and has_error:
        return logging.WARNING  # The handler raised after committing ctx.finish().
    if reason == "repeated" and has_error:
        return logging.WARNING  # Instances have different time zone data.
    return _LEVELS.get(name, logging.INFO)


def _make_record(logger: logging.Logger, level: int, event: Event, advice: str) -> logging.LogRecord:
    details = _format_fields(event)
    if advice:
        details += f" - {escape(advice)}"
    arguments = (event.name, details)
    record = logger.makeRecord(logger.name, level, __file__, 0, "%s%s", arguments, None, "emit")
    # `extra=` would reject attributes that the application's record factory has already set.
    for field in Event.__slots__:
        setattr(record, "event" if field == "name" else field, getattr(event, field))
    return record


def _explain_loss(event: Event, work_kind: WorkKind) -> str:
    job = str(event.job)
    if event.count == MAX_SKIP_COUNT:
        subject, pronoun = f"These {format_skip_count(event.count)} slots are", "them"
    elif event.count is not None and event.count > 1:
        subject, pronoun = "These slots are", "them"
    else:
        subject, pronoun = "This slot is", "it"
    cause = f"{subject} lost, because {_LOSS_CAUSES[str(event.reason)]}."
    if work_kind == "each-slot":
        rerun, dismiss = suggest_command("rerun --missing", job), suggest_command("dismiss", job)
        return f"{cause} Run {pronoun} with {rerun}, or drop all of the job's lost slots with {dismiss}."
    # Suggest `rerun --missing` rather than an extra run. The job has usually succeeded again before anyone reads the
    # message. By then, `rerun --missing` no longer calls the job, whereas an extra run would repeat the work.
    return (
        f"{cause} The job's next successful run makes up for {pronoun}. "
        f"Until then, {suggest_command('rerun --missing', job)} calls the job once; "
        "afterwards, it only clears the list."
    )


def _format_fields(event: Event) -> str:
    """Format the fields as ` key=value` pairs, escaped so that stored text cannot forge log lines."""
    pairs = []
    for field in _MESSAGE_FIELDS:
        value = getattr(event, field)
        if value is not None:
            is_explanation = field == "error" and event.name in ("skip", "rescheduled")
            key = "why" if is_explanation else field
            # Allow a long text for the errors of the store and of leaselib, because they may end with advice.
            # A handler's error may be shortened, because its traceback repeats it.
            may_have_advice = field == "error" and event.name not in ("failed", "success")
            max_length = MAX_ERROR_BYTES if may_have_advice else _MAX_FIELD_LENGTH
            pairs.append(f" {key}={str(value)[:max_length]}")
    return escape("".join(pairs))


def _write_to_stderr(record: logging.LogRecord, error: Exception) -> None:
    fallback = logging.lastResort
    if fallback is not None and record.levelno >= fallback.level:
        fallback.handle(record)
        message = f"A logging handler or filter raised {describe_error(error)}"
        fallback.handle(logging.LogRecord(record.name, logging.ERROR, __file__, 0, message, (), None))
