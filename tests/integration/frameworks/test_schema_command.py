"""An application whose store is an object, as it must be with a password function, can print that store's schema."""

import re

import pytest

from tests.docs import pages
from tests.support.hosts.web import Project
from tests.support.servers.postgres_servers import postgres_server

STORE = """
from leaselib import PostgresStore

url = "{url}"
read_token = lambda: "token"
store = {expression}
"""
FLASK_APP = """
from flask import Flask
from leaselib.integrations.flask import Jobs
from stores import store

app = Flask(__name__)
app.config["LEASELIB_URL"] = store
jobs = Jobs(app)
jobs.every(hours=1, name="report")(lambda: print("The report is done."))
"""
DJANGO_SETTINGS = """
from stores import store

SECRET_KEY = "test"
INSTALLED_APPS = ["leaselib.integrations.django", "shop"]
LEASELIB = {"URL": store}
"""
DJANGO_JOBS = """
from leaselib.integrations.django import scheduler

scheduler.every(hours=1, name="report")(lambda: print("The report is done."))
"""


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("framework", ["flask", "django"])
def test_printed_schema_makes_a_store_object_usable(framework, tmp_path):
    pytest.importorskip(framework)
    project = Project(tmp_path)
    project.write("app.py", FLASK_APP)
    project.write("settings.py", DJANGO_SETTINGS)
    project.write("shop/__init__.py", "")
    project.write("shop/jobs.py", DJANGO_JOBS)
    page = pages.read("postgresql.md")
    expression = re.search(r"`(PostgresStore\(.*password=.*?\))`", page)[1]
    command = re.search(r"(?m)^(leaselib schema --grant .+) postgresql://", page)[1]  # The application has the URL.
    project.environment["DJANGO_SETTINGS_MODULE"] = "settings"
    with postgres_server() as server:
        server.sql("CREATE ROLE app LOGIN PASSWORD 'token'")
        url = f"postgresql://app@127.0.0.1:{server.port}/postgres?create=0&schema=jobs"
        project.write("stores.py", STORE.format(url=url, expression=expression))

        sql = project.run(framework, *command.split())
        with server.admin("postgres") as admin:
            admin.execute(sql)

        assert project.run(framework, "leaselib", "run", "report", "--here").count("The report is done.") == 1
        assert project.run(framework, "leaselib", "runs", "report").count("success") == 1
