"""What a new project's worker, server and help print under Django and Flask."""

import logging
import logging.handlers
import re
from contextlib import closing
from types import SimpleNamespace

import pytest

from leaselib.cli import COMMANDS
from leaselib.integrations._worker_log import worker_log
from tests.support.hosts.web import Project
from tests.support.servers.ports import free_port
from tests.support.waiting import until

TIME = r"[\d-]+ [\d:,]+"
DJANGO_SETTINGS = """
SECRET_KEY = "test"
USE_TZ = True
INSTALLED_APPS = ["leaselib.integrations.django", "shop"]
LEASELIB = {"URL": "sqlite:///jobs.db"}
"""
FLASK_APP = """
from flask import Flask
from leaselib.integrations.flask import Jobs

app = Flask(__name__)
app.config["LEASELIB_URL"] = "sqlite:///jobs.db"
jobs = Jobs(app)
"""
LATE_DJANGO_JOB = """
from django.apps import AppConfig
from leaselib.integrations.django import scheduler

class ShopConfig(AppConfig):
    name = "shop"

    def ready(self):
        scheduler.every(1, name="late")(lambda: None)
"""
THREAD_REPORT = """
import threading
print("Threads:", [thread.name for thread in threading.enumerate() if "leaselib" in thread.name], flush=True)
"""
CALL_THAT_STARTS_A_SCHEDULER = """
import logging, queue, sys
from leaselib import Scheduler

logging.basicConfig(level=logging.DEBUG if __name__ != "__main__" else logging.WARNING)
scheduler, outcomes = Scheduler("memory://", catch_up=0), queue.Queue()

def start():
    scheduler.start()

if __name__ == "__main__":
    logging.getLogger("leaselib.command").addHandler(logging.StreamHandler(sys.stdout))
    scheduler.every(days=300, name="job", run_on_start=True)(lambda ctx: ctx.call(start))
    scheduler.on("success", outcomes.put)
    with scheduler:
        print(outcomes.get(timeout=30).name)
"""
HOSTS = {
    "django leaselib worker": "INSTALLED_APPS (shop)",
    "waitress --listen 127.0.0.1:{port} --call django.core.wsgi:get_wsgi_application": "INSTALLED_APPS (shop)",
    "flask leaselib worker": "Import the module",
    "flask run --port {port}": "Import the module",
    "gunicorn --preload --bind 127.0.0.1:{port} app:app": "Import the module",
    "gunicorn --preload --bind 127.0.0.1:{port} django.core.wsgi:get_wsgi_application()": "INSTALLED_APPS (shop)",
}


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    project.environment["DJANGO_SETTINGS_MODULE"] = "settings"
    project.write("settings.py", DJANGO_SETTINGS)
    project.write("shop/__init__.py", "")
    project.write("app.py", FLASK_APP)
    return project


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("command", HOSTS)
def test_project_without_jobs_gets_one_warning(project, command):
    with project.running(*command.format(port=free_port()).split()):
        until(lambda: HOSTS[command] in project.output(), "the warning", 40)
    assert project.output().count("found no jobs") == 1
    assert "worker" not in command or re.search(f"{TIME} WARNING leaselib", project.output())


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("command", HOSTS)
def test_job_that_is_registered_late_in_loading_prevents_the_warning(project, command):
    project.write("shop/apps.py", LATE_DJANGO_JOB)
    project.append("app.py", "jobs.every(1, name='late')(lambda: None)")
    with project.running(*command.format(port=free_port()).split()):
        project.wait_for_success("late")
    assert "found no jobs" not in project.output()


@pytest.mark.system
@pytest.mark.slow
def test_check_for_jobs_starts_no_polling_thread_in_a_servers_master(project):
    project.append("app.py", THREAD_REPORT)
    with project.running("gunicorn", "--preload", "--bind", f"127.0.0.1:{free_port()}", "app:app"):
        until(lambda: "found no jobs" in project.output(), "the worker's warning", 40)
    assert "Threads: []" in project.output()


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("program", ["django", "flask"])
def test_help_describes_every_subcommand(project, program):
    described = re.findall(r"(?m)^    ([a-z]+) +[A-Z]", project.run(program, "leaselib", "--help"))
    assert described == list(COMMANDS)


@pytest.fixture
def log_in_worker(monkeypatch, caplog, capsys):
    """A function that logs a success and a failure under a root logger at WARNING, and returns what is printed."""

    def log(handler, root_level=logging.WARNING, others=()):
        with monkeypatch.context() as patch, caplog.at_level(root_level):
            patch.setattr(logging.root, "handlers", [handler, *others])
            with worker_log(logging.INFO):
                logging.getLogger("leaselib.scheduler").info("success")
                logging.getLogger("leaselib.scheduler").error("failed")
        return re.sub(rf"{TIME} \w+ leaselib.scheduler:", "ours", capsys.readouterr().err).splitlines()

    return log


@pytest.mark.parametrize(
    ("formatter", "level", "lines"),
    [
        (None, logging.NOTSET, ["ours success", "ours failed"]),
        (logging.Formatter("theirs %(message)s"), logging.NOTSET, ["theirs success", "theirs failed"]),
        (logging.Formatter("theirs %(message)s"), logging.ERROR, ["ours success", "theirs failed"]),
    ],
)
def test_worker_prints_each_record_once(log_in_worker, formatter, level, lines):
    console = logging.StreamHandler()
    console.setFormatter(formatter)
    console.setLevel(level)
    assert log_in_worker(console) == lines


def queue_to_console():
    console = logging.StreamHandler()
    console.setFormatter(logging.Formatter("theirs %(message)s"))
    return logging.handlers.QueueHandler(SimpleNamespace(put_nowait=console.handle))


@pytest.mark.parametrize(("root_level", "first"), [(logging.INFO, "theirs"), (logging.WARNING, "ours")])
def test_worker_prints_each_record_once_behind_a_queue(log_in_worker, root_level, first):
    assert log_in_worker(queue_to_console(), root_level) == [f"{first} success", "theirs failed"]


@pytest.mark.parametrize("root_level", [logging.INFO, logging.WARNING])
@pytest.mark.parametrize("formatter", [None, logging.Formatter()])
@pytest.mark.parametrize("make_handler", [logging.StreamHandler, queue_to_console])
def test_worker_prints_nothing_that_a_filter_drops(log_in_worker, make_handler, formatter, root_level):
    handler = make_handler()
    handler.setFormatter(formatter)
    handler.addFilter(lambda record: record.msg != "success")
    assert [line.split()[-1] for line in log_in_worker(handler, root_level)] == ["failed"]


@pytest.mark.parametrize(("debug", "printer"), [(True, "theirs"), (False, "ours")])
def test_worker_prints_if_djangos_console_is_only_for_debugging(log_in_worker, monkeypatch, debug, printer):
    django_log = pytest.importorskip("django.utils.log")
    monkeypatch.setitem(vars(django_log), "settings", SimpleNamespace(DEBUG=debug))
    handler = queue_to_console()
    handler.addFilter(django_log.RequireDebugTrue())
    assert log_in_worker(handler, logging.INFO) == [f"{printer} success", f"{printer} failed"]


@pytest.mark.parametrize(
    ("root_level", "printed", "received"),
    [(logging.WARNING, ["ours success", "ours failed"], ["failed"]), (logging.INFO, [], ["success", "failed"])],
)
def test_handler_of_unknown_kind_never_leaves_only_the_successes_on_the_console(
    log_in_worker, root_level, printed, received
):
    handler, records = logging.Handler(), []
    handler.emit = records.append
    assert log_in_worker(handler, root_level) == printed
    assert [record.msg for record in records] == received


@pytest.mark.parametrize("root_level", [logging.INFO, logging.WARNING])
def test_queue_beside_a_console_handler_is_not_taken_for_the_console(log_in_worker, root_level):
    shipped = []
    queue = logging.handlers.QueueHandler(SimpleNamespace(put_nowait=shipped.append))
    assert log_in_worker(logging.StreamHandler(), root_level, [queue]) == ["ours success", "ours failed"]
    assert shipped[-1].msg == "failed"


def test_worker_prints_although_the_project_logs_to_a_file(log_in_worker, tmp_path):
    with closing(logging.FileHandler(tmp_path / "log")) as file:
        assert log_in_worker(file, logging.INFO) == ["ours success", "ours failed"]
    assert (tmp_path / "log").read_text().split() == ["success", "failed"]


def test_handler_for_errors_receives_failures_but_no_successes(log_in_worker):
    mailbox = logging.handlers.BufferingHandler(10)
    assert log_in_worker(mailbox) == ["ours success", "ours failed"]
    assert [record.msg for record in mailbox.buffer] == ["failed"]


def test_configured_logger_is_left_alone(log_in_worker, caplog):
    caplog.set_level(logging.ERROR, "leaselib")
    assert log_in_worker(logging.StreamHandler()) == ["failed"]


@pytest.mark.parametrize("name", ["leaselib", "leaselib.scheduler"])
@pytest.mark.parametrize(("level", "first"), [(logging.INFO, "theirs"), (logging.ERROR, "ours")])
def test_worker_prints_each_record_once_if_only_a_named_logger_has_a_console(
    monkeypatch, caplog, capsys, name, level, first
):
    console = logging.StreamHandler()
    console.setFormatter(logging.Formatter("theirs %(message)s"))
    console.setLevel(level)
    with monkeypatch.context() as patch, caplog.at_level(logging.WARNING):
        patch.setattr(logging.root, "handlers", [])
        patch.setattr(logging.getLogger(name), "handlers", [console])
        with worker_log(logging.INFO):
            logging.getLogger("leaselib.scheduler").info("success")
            logging.getLogger("leaselib.scheduler").error("failed")
            logging.getLogger("shop").info("sold")
    lines = re.sub(rf"{TIME} \w+ \S+:", "ours", capsys.readouterr().err).splitlines()
    assert lines == [f"{first} success", "theirs failed", "ours sold"]


def test_worker_prints_what_the_console_of_a_named_logger_filters_out(monkeypatch, caplog, capsys):
    console = logging.StreamHandler()
    console.addFilter(lambda record: record.levelno < logging.WARNING)
    with monkeypatch.context() as patch, caplog.at_level(logging.WARNING):
        patch.setattr(logging.root, "handlers", [])
        patch.setattr(logging.getLogger("shop"), "handlers", [console])
        with worker_log(logging.INFO):
            logging.getLogger("shop.orders").error("not paid")
    assert capsys.readouterr().err.count("not paid") == 1


@pytest.mark.slow
def test_child_of_ctx_call_does_not_report_that_it_runs_no_jobs(project):
    project.write("program.py", CALL_THAT_STARTS_A_SCHEDULER)
    assert project.run("program.py") == "success\n"


def test_logger_that_does_not_propagate_is_left_alone(log_in_worker, monkeypatch):
    monkeypatch.setattr(logging.getLogger("leaselib"), "propagate", False)
    assert "ours success" not in log_in_worker(logging.StreamHandler())
    assert not logging.getLogger("leaselib").propagate


def test_level_of_a_named_logger_decides_what_the_projects_handlers_receive(log_in_worker, caplog):
    caplog.set_level(logging.INFO, "leaselib.scheduler")
    mailbox = logging.handlers.BufferingHandler(10)
    log_in_worker(mailbox)
    assert [record.msg for record in mailbox.buffer] == ["success", "failed"]


def test_queue_for_errors_is_not_taken_for_the_console(log_in_worker):
    queue = logging.handlers.QueueHandler(SimpleNamespace(put_nowait=id))
    queue.setLevel(logging.ERROR)
    assert log_in_worker(queue) == ["ours success", "ours failed"]


def test_projects_console_prints_the_records_below_the_workers_level(monkeypatch, caplog, capsys):
    with monkeypatch.context() as patch, caplog.at_level(logging.DEBUG):
        patch.setattr(logging.root, "handlers", [logging.StreamHandler()])
        with worker_log(logging.INFO):
            logging.getLogger("leaselib.scheduler").debug("claimed")
    assert capsys.readouterr().err == "claimed\n"


def test_worker_prints_if_a_named_loggers_console_is_only_for_debugging(monkeypatch, caplog, capsys):
    django_log = pytest.importorskip("django.utils.log")
    monkeypatch.setitem(vars(django_log), "settings", SimpleNamespace(DEBUG=False))
    console = logging.StreamHandler()
    console.addFilter(django_log.RequireDebugTrue())
    with monkeypatch.context() as patch, caplog.at_level(logging.WARNING):
        patch.setattr(logging.root, "handlers", [])
        patch.setattr(logging.getLogger("shop"), "handlers", [console])
        with worker_log(logging.INFO):
            logging.getLogger("shop").error("sold out")
    assert capsys.readouterr().err.count("sold out") == 1
