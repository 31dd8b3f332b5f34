"""Which modules of a Django project leaselib imports, and the warning about a job that only the URLs import."""

import re

import pytest

from tests.support.hosts.web import Project

pytestmark = [pytest.mark.slow, pytest.mark.system]

SETTINGS = """
SECRET_KEY = "test"
ROOT_URLCONF = "urls"
INSTALLED_APPS = ["leaselib.integrations.django", "shop", "blog"]
LEASELIB = {"URL": "sqlite:///jobs.db"}
"""
JOB = """
from leaselib.integrations.django import scheduler

@scheduler.every(seconds=1)
def refresh():
    pass
"""
OTHER_QUEUE = """
import queue_that_is_not_installed

# @scheduler.every(seconds=1)
@scheduler.scheduled_job("cron")
def publish():
    pass

def notify():
    from leaselib.integrations.django import scheduler
"""
SCRIPT = """
from leaselib import Scheduler

scheduler = Scheduler("memory://")

@scheduler.every(seconds=1)
def publish():
    pass

raise SystemExit("run_forever() would block here")
"""
OTHER_SPELLINGS = """
from leaselib import Every
from leaselib.integrations.django import scheduler as jobs

jobs.add(lambda: None, Every(1), name="added")

if jobs is not None:
    @jobs.every(seconds=1)
    def indented():
        pass
"""


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    project.environment["DJANGO_SETTINGS_MODULE"] = "settings"
    project.write("settings.py", SETTINGS)
    project.write("urls.py", "urlpatterns = []")
    project.write("shop/__init__.py", "")
    project.write("blog/__init__.py", "")
    return project


def test_worker_runs_the_job_in_tasks_py_and_leaves_other_queues_alone(project):
    project.write("shop/tasks.py", JOB)
    project.write("blog/tasks.py", OTHER_QUEUE)
    with project.running("django", "leaselib", "worker"):
        project.wait_for_success("refresh")


def test_import_of_the_scheduler_decides_whether_tasks_py_is_imported(project):
    project.write("shop/tasks.py", OTHER_SPELLINGS)
    project.write("blog/tasks.py", SCRIPT)
    list_jobs = "from leaselib.integrations.django import scheduler; print(sorted(scheduler.jobs))"
    assert "['added', 'indented']" in project.run("django", "shell", "-c", list_jobs)


@pytest.mark.parametrize(
    "files",
    [
        {"tasks.py": "\ufeff" + JOB.lstrip()},
        {"tasks/__init__.py": JOB},
        {"tasks/__init__.py": "from .prices import refresh", "tasks/prices.py": JOB},
        {"tasks/__init__.py": "", "tasks/prices.py": JOB, "tasks/tests.py": f"{JOB}\nraise SystemExit"},
        {"tasks/prices.py": JOB, "tasks/__main__.py": f"{JOB}\nraise SystemExit"},
        {"tasks/testimonials.py": JOB, "tasks/test_testimonials.py": f"{JOB}\nraise SystemExit"},
    ],
    ids=[
        "byte order mark",
        "package",
        "module of a package",
        "module that its package does not import",
        "script",
        "no test",
    ],
)
def test_tasks_is_imported_in_each_form(project, files):
    for name, source in files.items():
        project.write(f"shop/{name}", source)
    project.write("blog/tasks/__init__.py", "from . import posts")
    project.write("blog/tasks/posts.py", OTHER_QUEUE)
    list_jobs = "from leaselib.integrations.django import scheduler; print(sorted(scheduler.jobs))"
    assert "['refresh']" in project.run("django", "shell", "-c", list_jobs)


@pytest.mark.parametrize("module", ["tasks", "cron"])
def test_job_that_only_the_urls_import_gets_a_warning_whose_advice_works(project, module):
    project.write(f"shop/{module}.py", JOB)
    project.write("urls.py", f"import shop.{module}\nurlpatterns = []")
    assert ("Add `import shop.cron` to the jobs.py" in project.run("django", "check")) == (module == "cron")
    project.write("shop/jobs.py", f"import shop.{module}")
    assert "only your URLs" not in project.run("django", "check")


def test_jobs_are_found_with_lazy_imports(project):
    project.environment["PYTHON_LAZY_IMPORTS"] = "all"
    project.write("shop/jobs.py", "import shop.prices")
    project.write("shop/prices.py", JOB)
    project.write("blog/tasks.py", "lazy " + JOB.lstrip().replace("refresh", "publish"))
    list_jobs = "from leaselib.integrations.django import scheduler; print(sorted(scheduler.jobs))"
    assert "['publish', 'refresh']" in project.run("django", "shell", "-c", list_jobs)


PUTS_WHILE_LOADING = """
from leaselib import Every
from leaselib.integrations.django import scheduler

scheduler.put_job("digest", "digest", Every(days=1))
"""
TESTS = """
from django.test import SimpleTestCase
from leaselib.integrations.django import scheduler

scheduler.put_job("collected", "digest", scheduler.get_job("digest").schedule)

class First(SimpleTestCase):
    def test_job_exists(self):
        assert scheduler.get_job("digest")

class Second(First): ...
"""


@pytest.mark.parametrize(
    "command", ["django test --parallel 2", "pytest -p no:cacheprovider shop/tests.py"], ids=["parallel", "pytest"]
)
def test_job_that_is_put_while_a_test_runner_loads_the_project_misses_the_real_store(project, command):
    project.write("shop/jobs.py", PUTS_WHILE_LOADING)
    project.write("shop/tests.py", TESTS)
    assert re.search("Ran 2 tests|2 passed", project.run(*command.split()))
    assert not (project.folder / "jobs.db").exists()
