"""An application whose store is an object, as it must be with a password function, can print that store's schema."""

import pytest

from tests.support.postgres_servers import postgres_server
from tests.support.web import Project

STORE = """
from leaselib import PostgresStore

store = PostgresStore("{url}", schema="jobs", create=False, password=lambda: "token")
"""
FLASK_APP = """
from flask import Flask
from leaselib.integrations.flask import Jobs
from stores import store

app = Flask(__name__)
app.config["LEASELIB_URL"] = store
jobs = Jobs(app)
"""
DJANGO_SETTINGS = """
from stores import store

SECRET_KEY = "test"
INSTALLED_APPS = ["leaselib.integrations.django"]
LEASELIB = {"URL": store}
"""


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("framework", ["flask", pytest.param("django", marks=pytest.mark.release)])
def test_printed_schema_makes_a_store_object_usable(framework, tmp_path):
    pytest.importorskip(framework)
    project = Project(tmp_path)
    project.write("app.py", FLASK_APP)
    project.write("settings.py", DJANGO_SETTINGS)
    project.environment["DJANGO_SETTINGS_MODULE"] = "settings"
    with postgres_server() as server:
        server.sql("CREATE ROLE app LOGIN PASSWORD 'token'")
        project.write("stores.py", STORE.format(url=f"postgresql://app@127.0.0.1:{server.port}/postgres"))

        sql = project.run(framework, "leaselib", "schema", "--grant", "app")
        with server.admin("postgres") as admin:
            admin.execute(sql)

        assert '"jobs": []' in project.run(framework, "leaselib", "status", "--json")
