"""The parts of the Django integration that need no server. They share one process, because Django's state is global."""

from pathlib import Path

import pytest

from tests.support.web import Project


@pytest.mark.system
@pytest.mark.slow
def test_settings_checks_commands_and_test_store(tmp_path):
    project = Project(tmp_path)
    project.environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    project.environment["PYTEST_ADDOPTS"] = ""  # CI passes options that only the plugins know.
    project.write("unit_tests.py", Path(__file__).with_name("django_unit_tests.py").read_text("utf-8"))
    assert " passed" in project.run("pytest", "-q", "--tb=short", "unit_tests.py")
