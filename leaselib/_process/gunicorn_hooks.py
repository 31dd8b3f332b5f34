"""Extend gunicorn's server hooks in a worker. Its settings are a copy, so no other process changes."""

from __future__ import annotations

from collections.abc import Callable

from leaselib._process import detection


def after_worker_init(callback: Callable[[], None]) -> None:
    """In a worker that is still booting, call a function in the main thread just before the worker begins to serve."""
    worker = detection.gunicorn_worker()
    if worker is None or worker.booted:
        return
    previous_hook = worker.cfg.post_worker_init

    def post_worker_init(worker: object) -> None:
        previous_hook(worker)
        callback()

    worker.cfg.set("post_worker_init", post_worker_init)
