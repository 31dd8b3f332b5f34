"""The worker commands of scripts, Django and Flask run the queues that they name."""

from contextlib import closing

import pytest

from leaselib import open_store
from tests.support.hosts.web import Project
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]

QUEUES = {"mail": {"CONCURRENCY": 2}, "exports": {}}
JOBS = """
for queue in ("default", "mail", "exports"):
    {owner}.handler(queue, queue=queue)(lambda: None)
{owner}.every(1, name="backup", queue="exports")(lambda: None)
{owner}.every(1, name="tidy")(lambda: None)
"""
SCRIPT = f"""
from leaselib import Scheduler
scheduler = Scheduler("sqlite:///jobs.db", queues={QUEUES})
"""
FLASK = f"""
from flask import Flask
from leaselib.integrations.flask import Jobs
app, jobs = Flask(__name__), Jobs()
{JOBS.format(owner="jobs")}
app.config.from_prefixed_env()
app.config.update(LEASELIB_URL=f"sqlite:///{{app.root_path}}/jobs.db", LEASELIB_QUEUES={QUEUES})
jobs.init_app(app)
"""
# One queue is declared in each setting.
DJANGO_SETTINGS = """
SECRET_KEY = "test"
INSTALLED_APPS = ["leaselib.integrations.django", "shop"]
LEASELIB = {"URL": "sqlite:///jobs.db", "QUEUES": {"mail": {"CONCURRENCY": 2}}}
TASKS = {"default": {"BACKEND": "leaselib.integrations.django.backend.TaskBackend", "QUEUES": ["default", "exports"]}}
"""
TASKS = """
from django.tasks import task

@task(queue_name="mail")
def send(): pass

@task(queue_name="exports")
def export(): pass

@task
def index(): pass
"""
COMMANDS = {
    "script": ("leaselib", "worker", "script"),
    "started script": ("leaselib", "worker", "started"),
    "django": ("django", "leaselib", "worker"),
    "flask": ("flask", "--app", "site_app", "leaselib", "worker"),
}


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    project.environment["DJANGO_SETTINGS_MODULE"] = "settings"
    project.write("script.py", SCRIPT + JOBS.format(owner="scheduler"))
    project.write("started.py", "from script import scheduler\nscheduler.start()")
    project.write("site_app.py", FLASK)
    project.write("settings.py", DJANGO_SETTINGS)
    project.write("shop/__init__.py", "")
    project.write("shop/jobs.py", "from leaselib.integrations.django import scheduler" + JOBS.format(owner="scheduler"))
    project.write("shop/tasks.py", TASKS)
    return project


@pytest.mark.parametrize("host", COMMANDS)
def test_worker_runs_only_the_named_queues(project, host):
    with project.running(*COMMANDS[host], "-Q", "mail, exports"), closing(open_store(project.url)) as store:
        project.wait_for_success("backup")
        (instance,) = until(lambda: [one for one in store.instances() if one.report.limits and one.jobs], "a report")
        tasks = {"shop.tasks.export", "shop.tasks.send"} if host == "django" else set()
        assert (set(instance.handlers), set(instance.jobs)) == ({"mail", "exports"} | tasks, {"backup"})
        assert instance.report.limits["mail"].describe() == "2 at a time for the whole queue mail"


@pytest.mark.parametrize("host", COMMANDS)
def test_worker_refuses_an_undeclared_queue(project, host):
    assert "Did you mean 'exports'" in project.run(*COMMANDS[host], "--queues", "export", succeeds=False)


def test_flask_worker_refuses_queues_if_the_application_has_started_the_scheduler(project):
    project.environment["FLASK_LEASELIB_START"] = "true"
    assert "cannot choose its queues" in project.run(*COMMANDS["flask"], "-Q", "mail", succeeds=False)


def shell(project, code, **options):
    return project.run("django", "shell", "--no-imports", "-c", f"from shop.tasks import *\n{code}", **options)


@pytest.mark.parametrize(
    ("settings", "queue"),
    [
        ("TASKS['default']['QUEUES'] = []; del LEASELIB['QUEUES']", "exports"),
        ("TASKS['default']['QUEUES'] = []; LEASELIB['QUEUES']['exports'] = {}", "exports"),
        ("TASKS['default']['OPTIONS'] = {'shop.tasks.export': {'queue': 'mail'}}", "mail"),
    ],
)
def test_task_is_in_the_queue_of_its_name_unless_its_options_say_otherwise(project, settings, queue):
    project.append("settings.py", settings)
    project.write("shop/jobs.py", "")
    code = """
export.using(queue_name="default").enqueue()
from leaselib.integrations.django import scheduler
print("queue", scheduler._internals.application.handlers["shop.tasks.export"].options.queue)
"""
    assert f"queue {queue}\n" in shell(project, code)


@pytest.mark.parametrize("queues", [[], ["default"]])
def test_mistyped_queue_of_a_task_is_refused_with_a_suggestion(project, queues):
    project.append("settings.py", f"TASKS['default']['QUEUES'] = {queues}")
    project.write("shop/jobs.py", "")
    project.write("shop/tasks.py", TASKS.replace('"mail"', '"mails"'))
    output = shell(project, "", succeeds=False)
    assert "InvalidTask: Queue 'mails' is not valid" in output
    assert "Did you mean 'mail'?" in output


def test_call_with_another_queue_warns_once_and_is_refused_if_it_would_escape_limits(project):
    code = "for name in ('exports', 'exports', 'mail'): index.using(queue_name=name).enqueue(); print('stored', name)"
    output = shell(project, code, succeeds=False)
    assert (output.count("stored exports"), output.count("using(queue_name='exports') has no effect")) == (2, 1)
    assert "InvalidTask: The task shop.tasks.index always runs in its own queue" in output
