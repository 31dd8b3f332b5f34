"""Convert a task's job and its runs to Django's `TaskResult`. These functions do no I/O.

Django promises that a result's ID has fewer than 64 characters, but a job's name begins with its handler's, which can
be longer. So an ID has a digest of the handler's name instead, and then the digits that end the job's name:

    job   shop.tasks.send_welcome:4be1a7c25d0e9f13a6b8c7d2e4f01a39
    ID    0c5d7e21f9a84b36-4be1a7c25d0e9f13a6b8c7d2e4f01a39
"""

import hashlib
import inspect
import json
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import chain
from typing import Any, NamedTuple, TypedDict

from django.conf import settings
from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.utils import timezone
from django.utils.json import normalize_json

from leaselib import ConfigurationError
from leaselib._jobs.config.arguments import MAX_ARGUMENT_BYTES
from leaselib._leases.formats.checkpoints import MAX_RESULT_BYTES
from leaselib._leases.records import RunRecord
from leaselib._leases.views import Attempt
from leaselib._monitoring.views import JobView

_STATUS = {
    "waiting": TaskResultStatus.READY,
    "running": TaskResultStatus.RUNNING,
    "success": TaskResultStatus.SUCCESSFUL,
    "failed": TaskResultStatus.FAILED,
}
_MAX_BYTES = max(MAX_ARGUMENT_BYTES, MAX_RESULT_BYTES)
_UNKNOWN_CLASS = "builtins.Exception"
"""The class of an error that had no exception, such as a crash, or whose class an export has left out."""


class Call(TypedDict):
    """The `kwargs` of a task's job. They are a stored format."""

    args: list[Any]
    kwargs: dict[str, Any]
    queue_name: str
    run_after: datetime | None
    enqueued_at: datetime


class StoredTaskError(TaskError):
    """An error whose class is looked up in the loaded modules. Django's own would import the path from the store."""

    __slots__ = ()

    @property
    def exception_class(self) -> type[BaseException]:
        """The exception's class. Raises ValueError if this process has not imported it."""
        names = self.exception_class_path.split(".")
        for length in range(len(names) - 1, 0, -1):  # The class may be nested, as in `shop.models.Order.DoesNotExist`.
            found: object = sys.modules.get(".".join(names[:length]))
            for name in names[length:]:
                found = inspect.getattr_static(found, name, None)  # A module's `__getattr__` could import.
            if isinstance(found, type) and issubclass(found, BaseException):
                return found
        raise ValueError(
            f"This process has not imported an exception {self.exception_class_path!r}, and leaselib imports no name "
            "from the store. Import its module first, or read exception_class_path instead."
        )


def digest_of(handler: str) -> str:
    """Return the part of a result's ID that stands for its handler."""
    return hashlib.blake2b(handler.encode(), digest_size=8).hexdigest()


def split_id(result_id: object) -> tuple[str, str]:
    """Return the digest and the job's digits. Any other value, as from a web request, gives parts that match no job."""
    digest, _, digits = str(result_id).partition("-")
    return digest, digits


def as_json(value: Any) -> Any:
    """Return a copy of arguments or a return value after the round trip through JSON that Django documents."""
    _refuse_if_huge(value)
    try:
        text = json.dumps(value, default=normalize_json)  # Django's function is slow, so give it only what JSON lacks.
    except TypeError:
        text = None  # `default` is not called for keys, which Django also allows to be bytes.
    return json.loads(text or json.dumps(normalize_json(value)))


def _refuse_if_huge(value: Any) -> None:
    """Refuse a value that is certain to exceed the limit, because converting it could use up the process's memory."""
    min_bytes, pending = 0, [value]
    while pending:
        item = pending.pop()
        if not isinstance(item, Sequence | Mapping):
            continue
        min_bytes += len(item)
        if min_bytes > _MAX_BYTES:
            raise ConfigurationError(
                f"A task's arguments and its return value are each limited to {_MAX_BYTES} bytes of JSON, got at least "
                f"{min_bytes}. Store the data elsewhere and pass a reference to it."
            )
        if isinstance(item, Mapping):
            pending.extend(chain.from_iterable(item.items()))
        elif not isinstance(item, str | bytes):
            pending.extend(item)


def to_aware(time: datetime) -> datetime:
    """Convert one of the project's times. Without `USE_TZ`, they are naive, and in the process's zone."""
    return time if timezone.is_aware(time) else time.astimezone()


def _to_project_time(time: datetime) -> datetime:
    return time if settings.USE_TZ else time.astimezone().replace(tzinfo=None)


class History(NamedTuple):
    """The attempts and errors of a task's tries, oldest first."""

    attempts: Sequence[Attempt] = ()
    errors: Sequence[TaskError] = ()

    @classmethod
    def of_records(cls, records: Sequence[RunRecord]) -> History:
        """Return the history of a job's runs, which are given oldest first."""
        attempts = [attempt for record in records for attempt in record.without_payload().to_run().attempts]
        return cls(attempts, [error for record in records if (error := _error_of(record))])

    @classmethod
    def of_view(cls, job: JobView) -> History | None:
        """Return the history if the view has all of it. A view lacks earlier runs, and the classes of errors."""
        if job.last is None:
            return cls()
        has_one_attempt = sum(job.counts.values()) == 1 and job.last.attempt == 1
        has_no_error = job.last.status in ("running", "success") and job.last.result_error is None
        return cls(job.last.attempts) if has_one_attempt and has_no_error else None


def build(task: Task, handler: str, job: str, call: Call, status: TaskResultStatus, history: History) -> TaskResult:
    """Return a result without an outcome."""
    attempts = history.attempts
    return TaskResult(
        task=task,
        id=f"{digest_of(handler)}-{job.rpartition(':')[2]}",
        status=status,
        enqueued_at=_to_project_time(call["enqueued_at"]),
        started_at=_to_project_time(attempts[0].started_at) if attempts else None,
        last_attempted_at=_to_project_time(attempts[-1].started_at) if attempts else None,
        finished_at=None,
        args=call["args"],
        kwargs=call["kwargs"],
        backend=task.backend,
        errors=list(history.errors),
        worker_ids=[attempt.runner for attempt in attempts],
    )


def of_job(task: Task, handler: str, job: JobView, call: Call, history: History) -> TaskResult:
    """Return the result that the store holds."""
    result = build(task, handler, job.name, call, _STATUS[job.state], history)
    if not result.is_finished:
        return result
    # A return value that cannot be stored fails a task in Django. Its run has succeeded, so nothing repeats the work.
    has_value = job.state == "success" and job.last is not None and job.last.result_error is None
    if not has_value and not result.errors:
        text = job.last_error or "The task was not started in time, or its runs have been purged."
        result.errors.append(StoredTaskError(exception_class_path=_UNKNOWN_CLASS, traceback=text))
    status = TaskResultStatus.SUCCESSFUL if has_value else TaskResultStatus.FAILED
    return finish(result, status, job.last.ended_at if job.last else job.lost_at, job.result)


def finish(result: TaskResult, status: TaskResultStatus, at: datetime | None, value: Any) -> TaskResult:
    """Return a copy of a result that has an outcome."""
    finished = replace(result, status=status, finished_at=at and _to_project_time(at))
    object.__setattr__(finished, "_return_value", value)  # Django's own backends set it in this way.
    return finished


def _error_of(record: RunRecord) -> TaskError | None:
    payload = record.payload()
    if record.status == "success" and payload.result_error is not None:
        text = f"The task has done its work, but its return value cannot be stored. {payload.result_error}"
    elif record.status == "failed":
        text = payload.traceback or record.error or ""
    elif record.status == "interrupted":
        text = f"The task's process has ended or hung, and no further attempt follows ({record.error})."
    else:
        return None
    return StoredTaskError(exception_class_path=payload.error_class or _UNKNOWN_CLASS, traceback=text)
