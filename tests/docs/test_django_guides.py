"""The guides' examples for Django work together in a new project."""

import re
from pathlib import Path

import pytest

from tests.docs import pages
from tests.support.hosts.example_projects import DjangoExample
from tests.support.plugins import nested

pytestmark = [pytest.mark.slow, pytest.mark.system]

EXAMPLES = [
    ("stored-jobs.md", "def send_welcome"),
    ("stored-jobs.md", "def sign_up"),
    ("stored-jobs.md", "class SignUpTest"),
    ("recipes.md", "def load_schedules"),
    ("testing.md", "class EagerTestCase"),
    ("transactions.md", "def store_again"),
]
MODELS = """
from django.core.mail import send_mail
from django.db import models

class Report(models.Model):
    cron = models.TextField()
    enabled = models.BooleanField(default=True)

    def send(self):
        send_mail("Report", "", None, ["ops@example.com"])
"""
URLS = """
from django.urls import path
from shop import views

urlpatterns = [path("sign-up/", views.sign_up)]
"""


def test_examples_pass_their_tests(project, subtests):
    project.run("django", "startproject", "website", ".")
    project.append("website/settings.py", pages.example("django.md", "INSTALLED_APPS"))
    project.write("website/urls.py", URLS)
    project.write("shop/__init__.py", "")
    project.write("shop/models.py", MODELS)
    for page, containing in EXAMPLES:
        block = pages.example(page, containing)
        project.append(pages.file_name(block), block)
    project.write("shop/test_guides.py", Path(__file__).with_name("django_guides.py").read_text("utf-8"))
    project.run("manage.py", "migrate")  # The table of schedules does not exist.
    assert nested.run_django(subtests, project, "manage.py", "shop") == 19


VIEWS_THAT_READ_THE_STORE = """
from django.urls import resolve

for path in ("/exports/name", "/exports/name/reminders.csv", "/jobs/"):
    assert getattr(resolve(path).func, "_non_atomic_requests", None) == {"default"}, path
"""


def test_example_project_reads_the_store_outside_atomic_requests(tmp_path):
    DjangoExample(tmp_path / "project").run("manage.py", "shell", "-c", VIEWS_THAT_READ_THE_STORE)


def test_timeout_for_older_mail_settings_reaches_the_connection(project):
    (timeout,) = re.findall(r"`(EMAIL_TIMEOUT = \d+)`", pages.read("django.md"))
    project.write("settings.py", f"EMAIL_HOST = 'smtp.example.com'\n{timeout}")
    project.write("show.py", "from django.core import mail\nprint('Timeout:', mail.get_connection().timeout)")
    project.environment.update(DJANGO_SETTINGS_MODULE="settings", PYTHONWARNINGS="ignore")  # Django deprecates them.
    assert "Timeout: 60" in project.run("show.py")
