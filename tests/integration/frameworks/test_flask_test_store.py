"""The tests of a Flask application do not reach its real store."""

import sqlite3
import threading
from contextlib import closing

import pytest
from flask import Flask

from leaselib import ConfigurationError, MemoryStore, SQLiteStore
from leaselib.integrations.flask import Jobs
from leaselib.testing import Simulation
from tests.support.hosts.web import Project


@pytest.fixture(autouse=True)
def project_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def create_app(**config):
    app = Flask("shop")
    app.config.update({"LEASELIB_URL": "sqlite:///real.db", **config})
    Jobs(app)
    return app, app.extensions["leaselib"]


@pytest.mark.parametrize("testing", [False, True])
def test_views_threads_and_commands_share_a_store_in_memory(tmp_path, caplog, testing):
    app, scheduler = create_app(TESTING=testing)
    thread = threading.Thread(target=scheduler.enqueue, args=["welcome"])
    thread.start()
    thread.join()
    name = scheduler.enqueue("welcome")
    assert len(scheduler.store.jobs()) == 2
    assert name in app.test_cli_runner().invoke(args=["leaselib", "export"]).output
    assert not (tmp_path / "real.db").exists()
    assert caplog.text.count("LEASELIB_TEST_URL") == 1
    assert create_app(TESTING=True)[1].store.jobs() == []


def test_simulation_leaves_the_test_store_in_place(tmp_path):
    _, scheduler = create_app(TESTING=True)
    sent = []
    scheduler.handler("welcome")(lambda: sent.append("mail"))
    with Simulation(scheduler) as simulation:
        scheduler.enqueue("welcome")
        simulation.advance(minutes=1)
    scheduler.enqueue("welcome")
    assert sent == ["mail"]
    assert not (tmp_path / "real.db").exists()


@pytest.mark.parametrize("setting", ["LEASELIB_URL", "LEASELIB_TEST_URL"])
@pytest.mark.parametrize("form", [lambda path: f"sqlite:///{path}", lambda path: path, SQLiteStore])
def test_store_that_a_test_has_chosen_is_kept(tmp_path, caplog, setting, form):
    _, scheduler = create_app(TESTING=True, **{setting: form(tmp_path / "test.db")})
    with closing(scheduler.store), SQLiteStore(tmp_path / "test.db") as chosen:
        assert chosen.get_job(scheduler.enqueue("welcome"))
    assert caplog.messages == []


def test_test_url_can_be_set_after_the_store_was_used(tmp_path):
    app, scheduler = create_app()
    scheduler.enqueue("early")
    app.config["LEASELIB_TEST_URL"] = "sqlite:///test.db"
    with closing(scheduler.store), SQLiteStore(tmp_path / "test.db") as chosen:
        assert chosen.get_job(scheduler.enqueue("welcome"))


def test_memory_as_the_test_url_ends_the_warning(caplog):
    _, scheduler = create_app(TESTING=True, LEASELIB_TEST_URL="memory://")
    assert isinstance(scheduler.store, MemoryStore)
    assert caplog.messages == []


def test_default_test_store_does_not_pretend_to_join_a_transaction():
    _, scheduler = create_app(TESTING=True)
    with closing(sqlite3.connect("real.db")) as connection, pytest.raises(ConfigurationError, match="TEST_URL"):
        scheduler.enqueue("welcome", connection=connection)


STAGING = """
from flask import Flask
from leaselib.integrations.flask import Jobs

app = Flask(__name__)
app.config.update(TESTING=True, LEASELIB_URL="sqlite:///real.db", LEASELIB_TEST_URL="memory://")
Jobs(app)
app.extensions["leaselib"].enqueue("welcome")
"""


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize(("command", "stored"), [(["staging"], 1), (["unittest", "staging.Tests"], 0)])
def test_testing_switches_the_store_only_under_a_test_runner(tmp_path, command, stored):
    project = Project(tmp_path)
    project.write("staging.py", STAGING + "import unittest\nclass Tests(unittest.TestCase):\n    def test(self): pass")
    project.run(*command)
    with SQLiteStore(tmp_path / "real.db") as store:
        assert len(store.jobs()) == stored


PLUGIN_HOST = """
import importlib
import pluggy

class Plugin:
    @pluggy.HookimplMarker("shop")
    def load(self):
        importlib.import_module("staging")

plugins = pluggy.PluginManager("shop")
plugins.register(Plugin())
plugins.hook.load()
"""


@pytest.mark.slow
@pytest.mark.system
def test_site_that_has_the_plugin_system_of_pytest_keeps_its_store(tmp_path):
    project = Project(tmp_path)
    project.write("staging.py", STAGING)
    project.write("plugin_host.py", PLUGIN_HOST)
    project.run("plugin_host")
    with SQLiteStore(tmp_path / "real.db") as store:
        assert len(store.jobs()) == 1


CREATED_FIRST = """
import sys, unittest, unittest.mock
from flask import Flask
from leaselib.integrations.flask import Jobs

app = Flask(__name__)
app.config["LEASELIB_URL"] = "sqlite:///real.db"
Jobs(app)

@unittest.mock.patch("smtplib.SMTP")
def sign_up(_):
    app.extensions["leaselib"].enqueue("welcome")

class Tests(unittest.TestCase):
    def test(self):
        sign_up()

unittest.main() if sys.argv[1:] else sign_up()
"""


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize(("arguments", "stored"), [([], 1), (["Tests"], 0)], ids=["script with a mock", "test"])
def test_application_that_is_created_before_the_runner_starts_needs_no_flag(tmp_path, arguments, stored):
    project = Project(tmp_path)
    project.write("shop.py", CREATED_FIRST)
    project.run("shop", *arguments)
    with SQLiteStore(tmp_path / "real.db") as store:
        assert len(store.jobs()) == stored
