"""Jobs in Flask applications: they run where requests are served and nowhere else, in a complete application."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest
from flask import Flask, current_app

from leaselib import ConfigurationError, Every, RunContext
from leaselib.integrations import _serving
from leaselib.integrations.flask import Jobs
from tests.support.ports import free_port
from tests.support.waiting import until
from tests.support.web import Project, answers, examples

SERVERS = {
    "flask run": "flask --app shop run --port PORT",
    "flask run with its reloader": "flask --app shop --debug run --port PORT",
    "gunicorn": "gunicorn --bind 127.0.0.1:PORT --workers 2 shop:create_app()",
    "gunicorn with preload": "gunicorn --preload --bind 127.0.0.1:PORT shop:create_app()",
    "waitress": "waitress --listen 127.0.0.1:PORT --call shop:create_app",
    "uwsgi": "pyuwsgi_script.py --http-socket 127.0.0.1:PORT --master --die-on-term --module shop:create_app()",
}


@pytest.fixture
def project(tmp_path: Path) -> Project:
    """The page's example."""
    project = Project(tmp_path)
    for name, text in examples("Flask"):
        project.write(name, text)
    project.write("pyuwsgi_script.py", "import pyuwsgi\npyuwsgi.run()\n")
    return project


@pytest.mark.system
@pytest.mark.parametrize("server", SERVERS)
def test_a_server_that_gets_no_request_runs_jobs(server: str, project: Project) -> None:
    with project.running(*SERVERS[server].replace("PORT", str(free_port())).split()) as process:
        run = project.ended_run(f"sqlite:///{project.folder}/jobs.db", "refresh_prices")
        assert run.status == "success", run
        if "reloader" in server:
            assert len(project.started()) == 1, "its parent serves nothing"
            assert process.pid not in project.started()


@pytest.mark.system
def test_commands_and_test_clients_start_nothing_and_a_worker_does(project: Project) -> None:
    project.run("flask", "--app", "shop", "routes")
    client = "from shop import create_app; print(create_app().test_client().get('/').status)"
    assert "404" in project.run("flask", "--app", "shop", "shell", typed=client)
    assert project.started() == set()
    with project.running("flask", "--app", "shop", "leaselib", "worker") as worker:
        project.ended_run(f"sqlite:///{project.folder}/jobs.db", "refresh_prices")
        assert project.started() == {worker.pid}
    assert "refresh_prices" in project.run("flask", "--app", "shop", "leaselib", "status")
    assert '"status": "success"' in project.run(
        "flask", "--app", "shop", "leaselib", "runs", "refresh_prices", "--json"
    )
    assert project.started() == {worker.pid}


@pytest.mark.system
def test_a_server_in_a_script_starts_jobs_with_its_first_request(project: Project) -> None:
    port = free_port()
    project.write("serve.py", f"from shop import create_app\ncreate_app().run(port={port})\n")
    with project.running("serve.py") as process:
        until(lambda: "Running on" in project.output(), "the server serves")
        assert project.started() == set()
        until(lambda: answers(port), "an answer")
        assert project.started() == {process.pid}


SLOW = """
from flask import Flask, current_app
from leaselib.integrations.flask import Jobs

app = Flask(__name__)
app.config["LEASELIB_URL"] = "sqlite:///jobs.db"
jobs = Jobs(app)

@jobs.every(minutes=5)
def job():
    assert current_app.name == "slow"
    helper()

with app.app_context():
    while not jobs.scheduler.running:
        pass

def helper():
    pass
"""


@pytest.mark.system
def test_a_job_that_is_due_early_waits_for_the_code_below_it(project: Project) -> None:
    project.write("slow.py", SLOW)
    with project.running("gunicorn", "--bind", f"127.0.0.1:{free_port()}", "slow:app"):
        run = project.ended_run(f"sqlite:///{project.folder}/jobs.db", "job")
        assert run.status == "success", run


@pytest.mark.parametrize(
    ("program", "serves"),
    [
        ("/usr/bin/gunicorn", True),
        ("/env/lib/gunicorn/__main__.py", True),
        ("waitress-serve", True),
        ("uwsgi", True),
        ("mod_wsgi", True),
        ("/env/bin/celery", False),
        ("/srv/gunicorn/manage.py", False),
        ("-c", False),
        ("", False),
    ],
)
def test_servers_are_known_by_their_names(program: str, serves: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.argv", [program])
    assert _serving.serves() is serves


def app_with(**config: object) -> Flask:
    app = Flask("shop")
    app.config.update({"LEASELIB_URL": "memory://", **config})
    return app


def test_each_application_has_a_scheduler_of_its_own_with_all_jobs_whenever_they_were_registered() -> None:
    jobs, first, second = Jobs(), app_with(LEASELIB_LEASE=60), app_with()
    jobs.every(minutes=5, name="early")(print)
    jobs.init_app(first)
    jobs.init_app(second)
    jobs.cron("0 6 * * *", name="late", tz="Europe/Paris")(print)
    for app, lease in ((first, 60), (second, None)):
        with app.app_context():
            assert jobs.scheduler is current_app.extensions["leaselib"]
            assert list(jobs.scheduler.jobs) == ["early", "late"]
            assert jobs.scheduler.jobs["early"].schedule == Every(minutes=5)
            assert jobs.scheduler.jobs["early"].options.get("lease") == lease
            assert not jobs.scheduler.health().started


@pytest.mark.parametrize(
    ("config", "argument", "started"), [(True, None, True), (True, False, False), (False, True, True)]
)
def test_who_calls_init_app_may_decide_whether_jobs_start(config: bool, argument: bool | None, started: bool) -> None:
    app = app_with(LEASELIB_START=config)
    Jobs().init_app(app, start=argument)
    scheduler = app.extensions["leaselib"]
    try:
        assert scheduler.health().started is started
    finally:
        scheduler.stop()


@pytest.mark.parametrize("of_job", [False, True])
def test_what_a_project_has_around_its_handlers_is_entered_in_the_applications_context(of_job: bool) -> None:
    seen: list[str] = []

    @contextlib.contextmanager
    def around(ctx: RunContext) -> Iterator[None]:
        seen.append(f"{ctx.job} in {current_app.name}")
        yield

    jobs, app = Jobs(), app_with(LEASELIB_AROUND=around)
    own = {"around": around} if of_job else {}
    jobs.every(days=1, name="sync", catch_up=0, **own)(lambda: seen.append(current_app.name))
    jobs.init_app(app)
    with app.extensions["leaselib"] as scheduler:
        scheduler.run_now("sync")
        until(lambda: len(seen) == 2, "the run")
    assert seen == ["sync in shop", "shop"]


def test_a_jobs_heartbeat_is_judged_by_its_applications_lease() -> None:
    jobs = Jobs()
    jobs.every(minutes=5, heartbeat=20)(print)
    jobs.init_app(app_with(LEASELIB_LEASE=120))
    with pytest.raises(ConfigurationError, match="heartbeat is 20 s and lease 30 s"):
        jobs.init_app(app_with())


@pytest.mark.parametrize("decorator", ["every", "cron", "on"])
def test_a_decorator_without_its_brackets_is_refused(decorator: str) -> None:
    with pytest.raises(ConfigurationError, match="print"):
        getattr(Jobs(), decorator)(print)


def test_mistakes_are_told_where_they_are_made() -> None:
    jobs = Jobs()
    jobs.every(minutes=5, name="sync")(print)
    with pytest.raises(ConfigurationError, match="a job 'sync' already"):
        jobs.every(minutes=5, name="sync")(print)
    with pytest.raises(ConfigurationError, match="no LEASELIB_URL: set it before"):
        jobs.init_app(Flask("shop"))
    with pytest.raises(ConfigurationError, match="START must be True or False, not a text; this is 'False'"):
        jobs.init_app(app_with(LEASELIB_START="False"))  # as os.environ has it, where it would be true
    app = app_with()
    with app.app_context(), pytest.raises(ConfigurationError, match=r"call jobs.init_app\(app\)"):
        jobs.scheduler  # noqa: B018
    jobs.init_app(app)
    with pytest.raises(ConfigurationError, match="already"):
        jobs.init_app(app)
