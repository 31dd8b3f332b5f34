"""Transactions in Django. Each case runs a file of tests in a process of its own, because Django's state is global."""

import json
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.hosts.web import Project
from tests.support.plugins import nested
from tests.support.servers import postgres_servers, redis_servers

pytestmark = [pytest.mark.system, pytest.mark.slow]

SQLITE = {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def copy(name, project):
    project.write("tests_of_shop.py", Path(__file__).with_name(name).read_text("utf-8"))


@pytest.mark.parametrize("servers", [False, True], ids=["sqlite", "postgres-and-redis"])
def test_each_kind_of_transaction(project, subtests, servers):
    database, store = SQLITE, "sqlite:///jobs.db"
    with ExitStack() as stack:
        if servers:
            port = stack.enter_context(postgres_servers.postgres_server()).port
            database = {"HOST": "127.0.0.1", "PORT": port, "USER": "postgres", "NAME": "postgres"}
            database["ENGINE"] = "django.db.backends.postgresql"
            store = stack.enter_context(redis_servers.RedisServer()).url()
        project.environment.update(SHOP_DATABASE=json.dumps(database), SHOP_STORE=store)
        copy("django_transactions.py", project)
        nested.run_pytest(subtests, project, "tests_of_shop.py")


def test_rule_holds_beside_pauses_tries_and_missing_names(project, subtests):
    copy("django_corners.py", project)
    nested.run_pytest(subtests, project, "tests_of_shop.py")


@pytest.mark.timeout(300)
@pytest.mark.parametrize("kind", ["sqlite", "redis", "redis-cluster", "postgres"])
def test_jobs_of_one_commit(project, subtests, kind):
    servers = {
        "redis": redis_servers.RedisServer,
        "redis-cluster": redis_servers.RedisCluster,
        "postgres": postgres_servers.postgres_server,
    }
    with ExitStack() as stack:
        store = "sqlite:///jobs.db" if kind == "sqlite" else stack.enter_context(servers[kind]()).url()
        project.environment.update(SHOP_STORE=store)
        copy("django_commits.py", project)
        nested.run_pytest(subtests, project, "tests_of_shop.py")


@pytest.mark.parametrize(
    ("runner", "setting"),
    [
        ("django", {"DATABASE": "default"}),
        ("django", {"URL": "sqlite:///jobs.db"}),
        ("django", {"URL": "memory://"}),
        ("django", {"URL": "memory://", "TEST_URL": "sqlite:///test.db"}),
        ("pytest", {"DATABASE": "default"}),
        ("pytest", {"URL": "redis://127.0.0.1:1"}),  # Tests never connect to it.
    ],
    ids=str,
)
def test_project_tests_find_their_own_jobs(project, subtests, runner, setting):
    project.write("shop_settings.py", "SECRET_KEY = 'test'\nINSTALLED_APPS = ['leaselib.integrations.django']\n")
    project.append("shop_settings.py", f"DATABASES = {{'default': {SQLITE}}}\nLEASELIB = {setting}")
    project.environment["DJANGO_SETTINGS_MODULE"] = "shop_settings"
    copy("django_project_tests.py", project)
    if runner == "django":
        assert nested.run_django(subtests, project, "django", "tests_of_shop") == 17
    else:
        assert nested.run_pytest(subtests, project, "-p", "pytest_django.plugin", "tests_of_shop.py") == 17
