"""Keep a gunicorn worker from cutting off jobs. Each worker has its own copy of the settings that we change."""

from __future__ import annotations

from collections.abc import Callable

from leaselib._process import detection, registry
from leaselib._util import clock

MAX_RECYCLING_DELAY_MS = 300_000
"""A worker whose jobs never pause is still recycled, because the limit is usually there to contain a memory leak."""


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
    if worker is None or not worker.cfg.max_requests or isinstance(worker.max_requests, RequestLimit):
        return
    worker.max_requests = RequestLimit(worker.max_requests)
    uvicorn_config = getattr(worker, "config", None)
    if uvicorn_config is not None and hasattr(uvicorn_config, "limit_max_requests"):
        uvicorn_config.limit_max_requests = worker.max_requests


class RequestLimit(int):
    """A number of requests that counts as reached only while no job would lose work.

    The only thing that all worker classes share is the test `count >= limit`, for which Python calls `limit.__le__`.
    """

    _deadline_ms: int | None = None

    def __le__(self, count: int) -> bool:
        if count < int(self):
            return False
        now_ms = clock.SYSTEM.boot_ms()
        if not any(scheduler._has_work_to_lose() for scheduler in registry.schedulers):
            self._deadline_ms = now_ms  # A worker may ask more than once for one request, so the answer is final.
        elif self._deadline_ms is None:
            self._deadline_ms = now_ms + MAX_RECYCLING_DELAY_MS
        return now_ms >= self._deadline_ms

    def __add__(self, jitter: int) -> RequestLimit:
        return RequestLimit(int(self) + jitter)
