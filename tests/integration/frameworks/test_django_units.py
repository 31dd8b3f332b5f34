"""The parts of the Django integration that need no server. They share one process, because Django's state is global."""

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
