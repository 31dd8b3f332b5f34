"""Scheduled jobs for Django projects. Define them in the `jobs.py` module of an installed application:

    from leaselib.integrations.django import scheduler

    @scheduler.every(minutes=5)
    def refresh(): ...

`scheduler` is a `leaselib.Scheduler` built from the `LEASELIB` setting. It starts in processes that serve requests.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

from django.apps import apps as app_registry  # This package has a submodule named `apps`.
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from leaselib import Scheduler
from leaselib.integrations._hosting import HostedScheduler

__all__ = ["scheduler"]


@contextlib.contextmanager
def _wait_for_apps() -> Iterator[None]:
    """Delay a handler until all applications are ready, including those listed after leaselib."""
    app_registry.ready_event.wait()
    yield


def _create_scheduler() -> Scheduler:
    config: dict[str, Any] = getattr(settings, "LEASELIB", {})
    if not config.get("URL"):
        raise ImproperlyConfigured(
            "The LEASELIB setting has no store URL. Example: LEASELIB = {'URL': 'sqlite:///jobs.db'}"
        )
    options = {name.lower(): value for name, value in config.items() if name not in ("URL", "START")}
    return HostedScheduler(config["URL"], _wait_for_apps, options)


scheduler = _create_scheduler()
