"""The recipes work with the installed Django, and use nothing that it deprecates."""

from pathlib import Path

import pytest

from tests.docs.django_settings import mail_settings

pytestmark = [pytest.mark.slow, pytest.mark.system]

JOBS = """
from django.core.mail import mail_admins
from leaselib.integrations.django import scheduler

scheduler.on_problem(mail_admins)

@scheduler.every(days=1)
def export():
    raise ConnectionError("no answer\\nfrom the API")
"""


def test_new_project_mails_a_failure_before_run_here_exits(project, mail_server):
    project.run("django", "startproject", "website", ".")
    project.write("shop/__init__.py", "")
    project.write("shop/jobs.py", JOBS)
    project.append("website/settings.py", "INSTALLED_APPS += ['shop', 'leaselib.integrations.django']")
    project.append("website/settings.py", f"LEASELIB = {{'URL': {project.url!r}}}")
    project.append("website/settings.py", mail_settings(*mail_server.server_address))
    project.environment["PYTHONWARNINGS"] = "error::DeprecationWarning,error::PendingDeprecationWarning"
    output = project.run("manage.py", "leaselib", "run", "export", "--here", succeeds=False)
    assert [mail["Subject"] for mail in mail_server.messages] == ["[Django] export failed (ConnectionError)"], output
    assert "Traceback" in mail_server.messages[0].get_content()


def test_recipes_run_on_the_django_scheduler(project):
    settings = "INSTALLED_APPS = ['leaselib.integrations.django']\nLEASELIB = {'URL': 'memory://'}\nUSE_TZ = True"
    project.write("recipe_settings.py", f"{settings}\nTIME_ZONE = 'UTC'")
    project.environment["DJANGO_SETTINGS_MODULE"] = "recipe_settings"
    options = [
        "-Werror::DeprecationWarning",
        "-Werror::PendingDeprecationWarning",
        "--stores=memory",
        "-pno:cacheprovider",
    ]
    recipes = str(Path(__file__).with_name("test_recipes.py"))
    output = project.run("pytest", "--verbosity=1", *options, recipes, timeout=300)
    assert "test_each_report_is_sent_once[django] PASSED" in output
