"""Define the tasks of all installed apps, so that a process can run those that another process enqueues."""

from contextlib import suppress

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.tasks import Task, task_backends
from django.utils.module_loading import import_string

from leaselib._util.validation import suggest_name
from leaselib.integrations.django._discovery import import_task_modules
from leaselib.integrations.django._tasks import handlers
from leaselib.integrations.django.backend import TaskBackend


def register_tasks() -> None:
    """Give each `TaskBackend` in `TASKS` a handler for each task, because `using(backend=...)` can send it any task."""
    backends = [task_backends[alias] for alias, entry in settings.TASKS.items() if _is_ours(entry.get("BACKEND", ""))]
    if not backends:
        return
    values = [value for module in import_task_modules() for value in vars(module).values()]
    # Avoid isinstance(), because it would evaluate a lazy object.
    tasks = [value for value in values if issubclass(type(value), Task)] + handlers.registered_tasks()
    paths = {task.module_path for task in tasks}
    for backend in backends:
        options = backend._options
        for task in tasks:
            handlers.register(task, options)
        for path in options.by_task:
            if path not in paths:
                raise ImproperlyConfigured(
                    f"{options.setting} has options for {path!r}, but no such task is defined when the project starts. "
                    f"Correct the path, or import the task's module in a jobs.py. {suggest_name(path, sorted(paths))}"
                )


def _is_ours(path: str) -> bool:
    with suppress(ImportError):  # Django reports a backend that cannot be imported when it is used.
        backend = import_string(path)
        return isinstance(backend, type) and issubclass(backend, TaskBackend)
    return False
