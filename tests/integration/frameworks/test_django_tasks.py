"""The backend for `django.tasks`: which tasks a process finds, and where they run."""

import os
import signal

import pytest

from tests.support.hosts.web import Project
from tests.support.servers.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]

BACKEND = "leaselib.integrations.django.backend.TaskBackend"
SETTINGS = f"""
SECRET_KEY = "test"
INSTALLED_APPS = ["leaselib.integrations.django", "shop"]
LEASELIB = {{"URL": "sqlite:///jobs.db", "LEASE": 2, "HEARTBEAT": 0.5, "JITTER": 0}}
TASKS = {{"default": {{"BACKEND": "{BACKEND}"}}}}
"""
TASK = """
from django.tasks import task

@task
def work():
    pass
"""
MUST_NOT_BE_IMPORTED = "\nraise SystemExit('imported')"
LIST_HANDLERS = (
    "from leaselib.integrations.django import scheduler; print(sorted(scheduler._internals.application.handlers))"
)


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    project.environment["DJANGO_SETTINGS_MODULE"] = "settings"
    project.write("settings.py", SETTINGS)
    project.write("shop/__init__.py", "")
    return project


def shell(project, code, **options):
    return project.run("django", "shell", "--no-imports", "-c", code, **options)


def test_tasks_are_found_in_each_form_and_other_modules_are_left_alone(project):
    files = {
        "tasks/__init__.py": "",
        "tasks/renamed.py": "from django.tasks import task as later\n@later\ndef work(): pass",
        "tasks/dotted.py": "\ufefffrom django import conf, tasks\n@tasks.task()\ndef work(): pass",
        "tasks/backport.py": "if True:\n    from django_tasks import task\n@task\ndef work(): pass",
        "views.py": TASK,
        "models.py": TASK,
        "tasks/other_queue.py": "from huey.contrib.djhuey import task\n@task()\ndef work(): pass"
        + MUST_NOT_BE_IMPORTED,
        "tasks/other_backend.py": "import django_tasks_db" + MUST_NOT_BE_IMPORTED,
        "status.py": "from django.tasks import default_task_backend" + MUST_NOT_BE_IMPORTED,
        "tests.py": TASK + MUST_NOT_BE_IMPORTED,
        "optional/tasks.py": TASK + MUST_NOT_BE_IMPORTED,
    }
    for name, source in files.items():
        project.write(f"shop/{name}", source)
    project.write("django_tasks.py", "from django.tasks import task")
    modules = ["models", "tasks.backport", "tasks.dotted", "tasks.renamed", "views"]
    assert shell(project, LIST_HANDLERS).strip() == str([f"shop.{module}.work" for module in modules])


def test_no_task_is_imported_for_another_backend(project):
    project.append("settings.py", "TASKS = {'default': {'BACKEND': 'not_installed.Backend'}}")
    project.write("shop/tasks.py", TASK + MUST_NOT_BE_IMPORTED)
    assert shell(project, LIST_HANDLERS).strip() == "[]"


def test_subclass_under_another_alias_can_run_the_tasks_of_the_default_backend(project):
    project.write("own.py", f"from {BACKEND.replace('.Task', ' import Task')}\nclass Backend(TaskBackend): pass")
    project.append("settings.py", "TASKS['default'] = {'BACKEND': 'django.tasks.backends.dummy.DummyBackend'}")
    project.append("settings.py", "TASKS['later'] = {'BACKEND': 'own.Backend'}")
    project.write("shop/tasks.py", TASK)
    assert shell(project, LIST_HANDLERS).strip() == "['shop.tasks.work@later']"


def test_task_that_is_not_found_gets_a_warning_whose_advice_works(project):
    project.write("shop/mail/welcome.py", TASK)
    assert "add `import shop.mail.welcome` to a jobs.py" in shell(project, "import shop.mail.welcome")
    project.write("shop/jobs.py", "import shop.mail.welcome")
    assert shell(project, LIST_HANDLERS).strip() == "['shop.mail.welcome.work']"


def test_misspelled_path_in_the_options_stops_the_project(project):
    project.write("shop/tasks.py", TASK)
    project.append("settings.py", "TASKS['default']['OPTIONS'] = {'shop.tasks.wrok': {'max_workers': 1}}")
    assert "Did you mean 'shop.tasks.work'?" in shell(project, "", succeeds=False)


LATER_APP = """
from django.apps import AppConfig
from django.tasks import task

class ShopConfig(AppConfig):
    name = "shop"

    def ready(self):
        from shop.mail import plain, welcome
        task(plain.work)
"""


def test_options_can_name_the_tasks_that_a_later_app_defines(project):
    paths = ["shop.mail.plain.work", "shop.mail.welcome.work"]
    project.write("shop/apps.py", LATER_APP)
    project.write("shop/mail/plain.py", "def work(): pass")
    project.write("shop/mail/welcome.py", TASK)
    project.append("settings.py", f"TASKS['default']['OPTIONS'] = dict.fromkeys({paths}, {{'max_workers': 1}})")
    assert shell(project, LIST_HANDLERS).strip() == str(paths)


def test_path_under_which_a_task_is_only_imported_stops_the_project(project):
    project.write("shop/tasks.py", TASK)
    project.write("shop/views.py", "from shop.tasks import work")
    project.append("settings.py", "TASKS['default']['OPTIONS'] = {'shop.views.work': {'max_workers': 1}}")
    assert "has options for 'shop.views.work'" in shell(project, "", succeeds=False)


def test_older_django_is_named_as_the_cause(project):
    project.append("settings.py", "import django; django.VERSION, django.__version__ = (5, 2, 9, 'final', 0), '5.2.9'")
    assert "needs Django 6.1 or newer, but found 5.2.9" in shell(project, "", succeeds=False)


def test_check_requires_the_app(project):
    project.append("settings.py", "INSTALLED_APPS = ['shop']")
    project.write("shop/models.py", TASK)
    assert "leaselib.E007" in project.run("django", "check", succeeds=False)


HANGS_ONCE = """
import os, threading
from pathlib import Path
from django.tasks import task

@task(takes_context=True)
def work(context):
    Path(f"pid-{context.attempt}").write_text(str(os.getpid()))
    if context.attempt == 1:
        threading.Event().wait()
    return context.attempt
"""
WAIT_FOR_RESULT = """
from django.tasks import default_task_backend
from tests.support.waiting import until
until(lambda: default_task_backend.get_result({id!r}).is_finished, "the takeover", 40)
print(default_task_backend.get_result({id!r}).return_value)
"""


@pytest.mark.parametrize("host", ["worker", "gunicorn"])
def test_task_survives_a_kill(project, host):
    project.write("shop/tasks.py", HANGS_ONCE)
    command = ["django", "leaselib", "worker"]
    if host == "gunicorn":
        command = ["gunicorn", "--bind", f"127.0.0.1:{free_port()}", "django.core.wsgi:get_wsgi_application()"]
    result_id = shell(project, "from shop.tasks import work; print(work.enqueue().id)").strip()
    pid_file = project.folder / "pid-1"
    with project.running(*command):
        pid = until(lambda: pid_file.exists() and pid_file.read_text(), "the first attempt", 40)
        os.kill(int(pid), signal.SIGKILL)
    with project.running(*command):
        assert shell(project, WAIT_FOR_RESULT.format(id=result_id)).strip() == "2"
