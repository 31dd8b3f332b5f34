"""Jobs of a Django project. In an application's `jobs.py`:

    from leaselib.integrations.django import scheduler

    @scheduler.every(minutes=5)
    def refresh(): ...

`scheduler` is a `leaselib.Scheduler`, made of the setting LEASELIB when this is first imported; `apps` starts it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

from django.apps import apps as registry  # a module of this package is called apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from leaselib import Scheduler
from leaselib.integrations._serving import HostedScheduler

__all__ = ["scheduler"]


@contextlib.contextmanager
def _around() -> Iterator[None]:
    """A server's first runs may be due before the applications after this one are ready."""
    registry.ready_event.wait()
    yield


def _configured() -> Scheduler:
    given: dict[str, Any] = getattr(settings, "LEASELIB", {})
    if not given.get("URL"):
        raise ImproperlyConfigured("set LEASELIB = {'URL': 'sqlite:///jobs.db'}, or another store's URL")
    options = {name.lower(): value for name, value in given.items() if name not in ("URL", "START")}
    return HostedScheduler(given["URL"], _around, options)


scheduler = _configured()
