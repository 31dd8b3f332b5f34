"""Extend gunicorn's server hooks in a worker. Its settings are a copy, so no other process changes."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

from leaselib._process import detection, registry
from leaselib._util import clock

MAX_RECYCLING_DELAY_MS = 300_000
"""A worker whose jobs never pause is still recycled, because the limit usually contains a memory leak."""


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


def recycle_between_jobs() -> None:
    """Postpone `--max-requests` while a job runs. The worker would stop serving, and then cut the job off."""
    worker = detection.gunicorn_worker()
    if worker is not None and worker.cfg.max_requests and not isinstance(worker.cfg.pre_request, _RecyclingDelay):
        worker.cfg.set("pre_request", _RecyclingDelay(worker.cfg.pre_request, worker.max_requests))


class _RecyclingDelay:
    """A `pre_request` hook. gunicorn counts the request and compares the count with its limit right afterwards."""

    def __init__(self, previous_hook: Callable[[object, object], object], limit: int) -> None:
        self._previous_hook = previous_hook
        self._limit = limit
        self._deadline_ms: int | None = None

    def __call__(self, worker: Any, request: object) -> None:
        self._previous_hook(worker, request)
        if worker.nr + 1 < self._limit:
            return
        now_ms = clock.SYSTEM.boot_ms()
        self._deadline_ms = self._deadline_ms or now_ms + MAX_RECYCLING_DELAY_MS
        must_wait = now_ms < self._deadline_ms and any(scheduler.running for scheduler in registry.schedulers)
        worker.max_requests = sys.maxsize if must_wait else self._limit
