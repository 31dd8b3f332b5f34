"""A child loads the application of its instance, and tests start no child."""

import re

import pytest

from tests.support.servers.ports import free_port
from tests.support.waiting import until
from tests.system.subprocess_option.projects import MARKS

pytestmark = MARKS


@pytest.mark.parametrize(
    ("host", "application"), [("django", "wsgi:app"), ("flask", "wsgi:app"), ("flask", "factory:create_app('rows')")]
)
def test_job_that_is_due_while_gunicorn_loads_gets_the_whole_application(create, host, application):
    project = create(host)
    if host == "django":  # The scheduler starts before this application is ready.
        (project.folder / "shop/apps.py").write_text(
            "import django.apps, time\n"
            "class Shop(django.apps.AppConfig):\n    name = 'shop'\n    def ready(self): time.sleep(1)"
        )
    job = project.enqueue("book", text="served")
    (project.folder / "tuning.py").touch()
    options = "--no-control-socket", "--config", "python:tuning", "--bind", f"127.0.0.1:{free_port()}"
    with project.worker("-m", "gunicorn", *options, application):
        run = project.ended(job)
        assert (run.error, project.rows()) == (None, ["served"])
        until(lambda: "served" in project.notes(), "the enqueued job")


def test_flask_application_in_a_single_script_is_loaded(create):
    project = create("flask")
    (project.folder / "serve.py").write_text("""
import flask
from leaselib.integrations.flask import Jobs
app = flask.Flask(__name__)
app.config.update(LEASELIB_URL="sqlite:///jobs.db", GREETING="hello")

@Jobs(app).handler(subprocess=True)
def greet():
    return flask.current_app.config["GREETING"]

if __name__ == "__main__":
    app.extensions["leaselib"].run_forever()
""")
    with project.worker("serve.py"):
        run = project.run("greet")
    assert (run.error, run.result) == (None, "hello")


def test_flask_application_that_a_child_cannot_load_fails_with_advice(create):
    project = create("flask")
    (project.folder / "serve.py").write_text(
        "from factory import create_app\napp = create_app()\n"
        "if __name__ == '__main__':\n    create_app('rows').extensions['leaselib'].run_forever()"
    )
    with project.worker("serve.py"):
        run = project.run("book", text="misplaced")
    assert "at the top level of a module" in run.error
    assert (project.rows(), (project.folder / "other.db").exists()) == ([], False)


@pytest.mark.parametrize(
    ("call", "method"),
    [
        ("notice.enqueue('import')", "enqueue"),
        ("scheduler.start().run_now('other')", "run_now"),
        ("scheduler.put_job('first', 'notice', At(scheduler.store.now()), kwargs={'text': 'import'})", "put_job"),
        (
            "scheduler.put_jobs([StoredJob('a', 'notice', At(scheduler.store.now()), kwargs={'text': 'import'})])",
            "put_jobs",
        ),
    ],
)
def test_call_on_import_is_not_repeated_by_a_child(create, call, method):
    other = "scheduler.every(days=3000, catch_up=0, name='other')(lambda: note('import'))"
    project = create("script", f"from leaselib import At, StoredJob\n{other}\n{call}")
    with project.worker("-c", "from shop.jobs import scheduler; scheduler.run_forever()"):
        assert f"would repeat this {method}()" in project.run("book", text="refused").error
        assert until(project.notes) == ["import"]


TIMER_AND_LOGS = """
from leaselib import At

@handler()
def set_timer():
    scheduler.add(print, At(scheduler.store.now()), name="timer")

@handler()
def log_everywhere():
    for name in ("broken", "quiet", "filtered", "apart", "shop"):
        logging.getLogger(name).warning("From %s", name)
    if os.fork() == 0:
        log.warning("From a fork: %s", "x" * 100_000)
        os._exit(0)
    os.wait()
"""


def test_child_refuses_a_timer_that_would_end_with_it(create):
    project = create("script", TIMER_AND_LOGS)
    with project.worker():
        assert "would be lost when this call ends" in project.run("set_timer").error


def test_records_of_a_child_follow_the_logging_settings_of_its_instance(create):
    project = create("script", TIMER_AND_LOGS)
    program = """
import logging
from shop.jobs import scheduler
logging.basicConfig(filename="root.log")
logging.getLogger("quiet").setLevel("ERROR")
logging.getLogger("filtered").addFilter(lambda record: False)
logging.getLogger("broken").addFilter(lambda record: record.order.hex)
logging.getLogger("apart").propagate = False
logging.getLogger("apart").addHandler(logging.FileHandler("apart.log"))
scheduler.run_forever()
"""
    with project.worker("-c", program):
        assert project.run("log_everywhere").status == "success"
    assert re.findall(r"From \w+", (project.folder / "root.log").read_text()) == ["From shop"]
    assert (project.folder / "apart.log").read_text() == "From apart\n"
    assert "From a fork" in project.log()
    assert "has no attribute 'order'" in project.log()


def test_child_refuses_to_enqueue_into_its_own_memory_store(create):
    project = create("script")
    jobs = project.folder / "shop/jobs.py"
    jobs.write_text(jobs.read_text().replace("sqlite:///jobs.db", "memory://"))
    error = project.python("""
import queue
from shop.jobs import book, scheduler
errors = queue.Queue()
scheduler.on("failed", lambda event: errors.put(event.error))
with scheduler:
    book.enqueue("lost")
    print(errors.get(timeout=50))
""")
    assert "cannot reach a memory store" in error


TEST = """
import os, queue, unittest
{setup}
from shop.jobs import periodic

class Test(unittest.TestCase):
    def test(self):
        {prepare}
        ended = queue.Queue()
        scheduler.on("success", ended.put), scheduler.on("failed", ended.put)
        with scheduler:
            scheduler.run_now("periodic")
            self.assertIsNone(ended.get(timeout=50).error)
            print(scheduler.store.runs("periodic")[0].result == os.getpid())

unittest.main()
"""
TEST_SETUPS = {
    "django": {
        "setup": "import django.test.utils; django.setup(); from shop.jobs import scheduler",
        "prepare": "django.test.utils.setup_test_environment()",
    },
    "flask": {"setup": "from wsgi import app", "prepare": "scheduler = app.extensions['leaselib']"},
}


@pytest.mark.parametrize("host", TEST_SETUPS)
def test_started_scheduler_of_a_test_calls_the_function_itself(create, host):
    assert create(host).python(TEST.format(**TEST_SETUPS[host])) == "True\n"


def test_simulation_calls_a_django_task_itself(create):
    printed = create("django").python("""
import os, django
django.setup()
from leaselib.testing import Simulation
from shop.jobs import scheduler
from shop.tasks import export
with Simulation(scheduler) as simulation:
    result = export.enqueue("returns")
    simulation.advance(10)
    result.refresh()
print(result.return_value == os.getpid())
""")
    assert printed == "True\n"


def test_sentry_gets_one_event_with_the_frames_and_the_cause(create):
    pytest.importorskip("sentry_sdk")
    project = create("script")
    printed = project.python("""
import queue, sentry_sdk
from leaselib.integrations.sentry import scope
from shop.jobs import fail, scheduler, transaction
events, ended = [], queue.Queue()
class Transport(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        events.extend(filter(None, [envelope.get_event()]))
sentry_sdk.init("http://key@sentry.invalid/1", transport=Transport)
scheduler.handler("reported", subprocess=True, around=[scope, transaction])(fail)
scheduler.on("failed", ended.put)
with scheduler:
    scheduler.enqueue("reported", kwargs={"kind": "outage"})
    ended.get(timeout=50)
(event,) = events
cause, error = event["exception"]["values"]
frame = error["stacktrace"]["frames"][-1]
print(cause["type"], error["type"], frame["module"], frame["function"], frame["context_line"].split()[0])
""")
    assert printed == "ConnectionError ValueError shop.jobs fail raise\n"
