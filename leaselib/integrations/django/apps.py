"""The application configuration that Django loads for `leaselib.integrations.django`."""

from __future__ import annotations

import sys
from typing import Any

from django.apps import AppConfig
from django.core import checks
from django.core.signals import request_started
from django.utils.module_loading import autodiscover_modules

from leaselib._process import detection
from leaselib.integrations.django import _checks, scheduler
from leaselib.integrations.django._scheduler import project_scheduler


class LeaselibConfig(AppConfig):
    """Discover a project's jobs and run them in the processes that serve requests."""

    name = "leaselib.integrations.django"
    label = "leaselib"
    verbose_name = "leaselib"

    def ready(self) -> None:
        """Import every application's `jobs.py`. In a server, start the scheduler unless `START` is False."""
        autodiscover_modules("jobs")
        for check in _checks.CHECKS:
            checks.register(check, _checks.TAG)
        is_server = _is_known_server()
        if is_server:
            project_scheduler._require_store()
        if not project_scheduler.settings.start:
            return
        if is_server:
            scheduler.start()
        else:
            request_started.connect(_start_on_first_request)


def _is_known_server() -> bool:
    """Return whether this process is a known web server or the serving process of `runserver`."""
    if sys.argv[1:2] == ["runserver"]:
        return not detection.is_reloader_parent()
    return detection.is_web_server()


def _start_on_first_request(sender: type, **_extra: Any) -> None:
    """Start the scheduler under an unrecognized server. Ignore the test client and live-server tests."""
    from django.core.handlers.asgi import ASGIHandler
    from django.core.handlers.wsgi import WSGIHandler

    if issubclass(sender, (ASGIHandler, WSGIHandler)) and not detection.is_django_test():
        scheduler.start()
        request_started.disconnect(_start_on_first_request)
