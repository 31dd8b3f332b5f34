"""The parts of the Django integration that need no server. They run in children, because Django's state is global."""

from pathlib import Path

import pytest

from tests.support.hosts.web import Project
from tests.support.plugins import nested


@pytest.mark.system
@pytest.mark.slow
def test_settings_checks_commands_and_test_store(tmp_path, subtests):
    project = Project(tmp_path)
    project.write("unit_tests.py", Path(__file__).with_name("django_unit_tests.py").read_text("utf-8"))
    nested.run_pytest(subtests, project, "unit_tests.py")


@pytest.mark.system  # It is not `slow`, because no other default test reaches the backend.
def test_task_backend_does_what_django_documents(tmp_path, subtests):
    project = Project(tmp_path)
    project.environment["TZ"] = "Asia/Tokyo"
    project.write("shop_tests.py", Path(__file__).with_name("django_task_backend.py").read_text("utf-8"))
    nested.run_pytest(subtests, project, "shop_tests.py")
