"""A debug reloader restarts promptly, even if a handler ignores its signal."""

import pytest

from leaselib import Scheduler
from tests.support.hosts.web import Project
from tests.support.servers.ports import free_port
from tests.support.waiting import until

APPLICATION = """
import pathlib
from flask import Flask
from leaselib import Scheduler

app = Flask(__name__)
scheduler = Scheduler("memory://")

@scheduler.every(minutes=5, jitter=0)
def job():
    pathlib.Path("timeout.txt").write_text(str(scheduler._internals.stop_timeout_ms))

scheduler.start()
"""


@pytest.mark.parametrize("variable", ["WERKZEUG_RUN_MAIN", "RUN_MAIN"])
def test_only_the_default_stop_timeout_is_shortened(monkeypatch, variable):
    assert Scheduler("memory://")._internals.stop_timeout_ms == 10_000
    monkeypatch.setenv(variable, "true")
    assert Scheduler("memory://")._internals.stop_timeout_ms == 1_000
    assert Scheduler("memory://", stop_timeout=10)._internals.stop_timeout_ms == 10_000


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "timeout_ms"),
    [
        ("flask --app shop run --debug --port {port}", "1000"),
        ("uvicorn shop:app --interface wsgi --reload --port {port}", "1000"),
        ("uvicorn shop:app --interface wsgi --workers 2 --timeout-worker-healthcheck 30 --port {port}", "10000"),
        ("fastapi_cli dev api.py --port {port}", "1000"),
        ("hypercorn shop:app --reload --bind 127.0.0.1:{port}", "1000"),
    ],
)
def test_reloader_is_detected_in_real_servers(tmp_path, command, timeout_ms):
    project = Project(tmp_path)
    project.write("shop.py", APPLICATION)
    project.write("api.py", "import fastapi, shop\napp = fastapi.FastAPI()")
    report = tmp_path / "timeout.txt"
    with project.running(*command.format(port=free_port()).split()):
        assert until(lambda: report.exists() and report.read_text(), "the job has run", 40) == timeout_ms
