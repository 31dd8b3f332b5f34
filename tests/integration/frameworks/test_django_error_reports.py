"""Installing the Django application masks the store's password in Django's error reports."""

import pytest

from tests.support.hosts.web import Project

PRINT_REPORTED_SETTINGS = """
import django
from django.conf import settings
from django.views.debug import get_default_exception_reporter_filter

url = "redis://:hunter2@store.test"
settings.configure(
    SECRET_KEY="key",
    INSTALLED_APPS=["leaselib.integrations.django"],
    LEASELIB={"URL": "memory://", "START": False},
    LEASELIB_URL=url,
)
django.setup()
settings.LEASELIB = {"URL": url, "url": url, "TEST_URL": url, "DATABASE": url, "PING": url, "MAX_WORKERS": 3}
settings.TASKS = {"default": {"OPTIONS": {"PING": url, "shop.tasks.work": {"ping": {"start": url}}}}}
print(get_default_exception_reporter_filter().get_safe_settings())
"""


# This test needs a process because Django's state is global. It is not marked slow, so that every run notices a leak.
@pytest.mark.system
def test_reported_settings_show_options_but_no_password(tmp_path):
    project = Project(tmp_path)
    project.write("shop.py", PRINT_REPORTED_SETTINGS)
    reported = project.run("shop")
    assert "'MAX_WORKERS': 3" in reported
    assert "hunter2" not in reported
