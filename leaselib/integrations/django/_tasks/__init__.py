"""The parts of `TaskBackend`. A task is a handler, and each call of its `enqueue()` is a one-off of that handler.

| module | purpose |
| --- | --- |
| `options` | Reads a backend's `OPTIONS`. |
| `handlers` | Registers each task as a handler, and enqueues and runs its calls. |
| `results` | Converts a job and its runs to Django's `TaskResult`. |

No name from the store is ever imported. A process runs only the tasks that its own code has defined.
"""
