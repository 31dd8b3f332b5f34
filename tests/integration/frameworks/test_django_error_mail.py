"""Django's error mail reports failures and hangs, as the recipes say."""

import json

import pytest

from tests.support.hosts.web import Project

pytestmark = [pytest.mark.system, pytest.mark.slow]

PROGRAM = """
import json, threading
import django
from django.conf import settings
from django.core import mail
from leaselib import Scheduler

settings.configure(
    SECRET_KEY="secret",
    ADMINS=["admin@example.com"],
    EMAIL_BACKEND="django.core.mail.backends.locmem.EmailBackend",
    LOGGING={
        "version": 1,
        "disable_existing_loggers": False,
        "handlers": {"mail": {"class": "django.utils.log.AdminEmailHandler", "level": "ERROR"}},
        "loggers": {"leaselib": {"handlers": ["mail"]}},
    },
)
django.setup()
scheduler = Scheduler("memory://", catch_up=0, on_store_loss="continue")
failed, hung = threading.Event(), threading.Event()
scheduler.on("failed", lambda event: failed.set())
scheduler.on("lost", lambda event: hung.set())

@scheduler.every(days=3650, run_on_start=True)
def report():
    raise ValueError("no prices")

@scheduler.every(days=3650, run_on_start=True, max_runtime=0.1, lease=2)
def sync():
    hung.wait(30)

with scheduler:
    assert failed.wait(30) and hung.wait(30)
print(json.dumps(sorted((sent.subject, sent.body) for sent in mail.outbox)))
"""


def test_admin_email_handler_mails_a_failure_with_its_traceback_and_a_hang(tmp_path):
    project = Project(tmp_path)
    project.write("program.py", PROGRAM)
    (failure, traceback), (hang, _) = json.loads(project.run("program.py").splitlines()[0])
    assert "failed job=report" in failure
    assert 'raise ValueError("no prices")' in traceback
    assert "lost job=sync" in hang
    assert "reason=timeout" in hang
