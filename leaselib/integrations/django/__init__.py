"""Scheduled jobs for Django projects. Define them in the `jobs.py` module of an installed application:

    from leaselib.integrations.django import scheduler

    @scheduler.every(minutes=5)
    def refresh(): ...

`scheduler` is a `leaselib.Scheduler` built from the `LEASELIB` setting. It starts in processes that serve requests.
"""

import django

from leaselib import Scheduler
from leaselib.integrations.django._scheduler import project_scheduler

__all__ = ["scheduler"]

if django.VERSION < (6,):  # It has no `django.tasks`.
    raise ImportError(f"leaselib needs Django 6.1 or newer, but found {django.__version__}. Upgrade Django.")

scheduler: Scheduler = project_scheduler
