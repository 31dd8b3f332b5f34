"""The examples on the page about `django.tasks` work together in a new project."""

import pytest

from tests.docs import pages

pytestmark = [pytest.mark.slow, pytest.mark.system]


def test_examples_pass_their_test(project):
    project.run("django", "startproject", "website", ".")
    project.append("website/settings.py", pages.example("django.md", "INSTALLED_APPS"))
    project.write("shop/__init__.py", "")
    for block in pages.code_blocks("django-tasks.md"):
        project.append(pages.file_name(block), block)
    assert "Ran 1 test" in project.run("manage.py", "test", "shop")
