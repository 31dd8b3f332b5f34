"""Define the tasks of all installed apps, so that a process can run those that another process enqueues."""

from contextlib import suppress
from inspect import isfunction

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.tasks import Task, task_backends
from django.utils.module_loading import import_string

from leaselib._util.eager_imports import eager_imports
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
    # An app's `ready()` may yet define a task, so a path in the options need only lead to the task's function.
    named = {path: _import_if_present(path) for backend in backends for path in backend._options.by_task}
    # Avoid isinstance(), because it would evaluate a lazy object.
    tasks: list[Task] = [value for value in (*values, *named.values()) if issubclass(type(value), Task)]
    tasks += handlers.registered_tasks()
    paths = {task.module_path for task in tasks}
    paths.update(f"{value.__module__}.{value.__qualname__}" for value in named.values() if isfunction(value))
    for backend in backends:
        options = backend._options
        for task in tasks:
            handlers.register(task, options)
        for path in options.by_task:
            if path not in paths:
                raise ImproperlyConfigured(
                    f"{options.setting} has options for {path!r}, but no task or function can be imported from "
                    f"that path. {suggest_name(path, sorted(paths))}"
                )


@eager_imports()
def _import_if_present(path: str) -> object:
    with suppress(ImportError):
        return import_string(path)
    return None


def _is_ours(path: str) -> bool:
    with suppress(ImportError):  # Django reports a backend that cannot be imported when it is used.
        backend = import_string(path)
        return isinstance(backend, type) and issubclass(backend, TaskBackend)
    return False
