"""Stops of gunicorn, uvicorn and uWSGI in which the application, another package or the user interferes."""

import signal
import socket

import psutil
import pytest

from tests.support.processes import signal_group
from tests.system.host_safety.lifecycle_hosts import FILES, UWSGI
from tests.system.host_safety.watched_site import PATIENCE_S, WatchedSite, stop_during_run

pytestmark = [pytest.mark.system, pytest.mark.slow]

EVENT_STREAM = """
import asyncio, probe
from sse_starlette import EventSourceResponse
from starlette.applications import Starlette
from starlette.routing import Route

async def events():
    probe.record("streaming")
    while True:
        yield "tick"
        await asyncio.sleep(0.1)

app = Starlette(routes=[Route("/", lambda request: EventSourceResponse(events()))])
"""
STARTS = {
    "import": "probe.start()",
    "lifespan": """
import contextlib

@contextlib.asynccontextmanager
async def lifespan(app):
    probe.start()
    yield

app.router.lifespan_context = lifespan
""",
}
OWN_EXIT_HOOK = "import uwsgi\nuwsgi.atexit = lambda: probe.record('own hook')\n"


@pytest.mark.parametrize("workers", [1, 2])
@pytest.mark.parametrize("start", STARTS)
def test_open_event_stream_neither_blocks_uvicorn_nor_cuts_off_a_job(tmp_path, start, workers):
    pytest.importorskip("sse_starlette")
    site = WatchedSite(tmp_path, "plain", {"stream.py": EVENT_STREAM + STARTS[start]})
    command = f"uvicorn stream:app --port {{PORT}} --workers {workers} --timeout-worker-healthcheck 30"
    with site.hosted_by(command) as server:
        site.wait_for(server, lambda: site.log().count("startup complete") == workers, "the workers started")
        site.wait_for(server, lambda: site.facts("begun") and "running on" in site.log(), "the job began")
        with socket.create_connection(("127.0.0.1", site.port)) as browser:
            browser.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            site.wait_for(server, lambda: site.facts("streaming"), "the stream began")
            server.terminate()
            server.wait(PATIENCE_S)
    assert site.facts("finished")


def test_one_ctrl_c_lets_a_job_finish_in_a_uvicorn_worker(tmp_path):
    site = WatchedSite(tmp_path, "plain", {})
    site.environment["WORK_LEFT"] = "1.5"  # The parent's SIGTERM arrives meanwhile.
    with site.hosted_by("uvicorn asgi:app --port {PORT} --workers 2 --timeout-worker-healthcheck 30") as server:
        site.wait_for(server, lambda: site.log().count("Started server") == 2 and site.facts("begun"), "the job began")
        signal_group(server.pid, signal.SIGINT)
        server.wait(PATIENCE_S)
    assert site.facts("finished")


@pytest.mark.parametrize("worker", ["uvicorn_worker.UvicornWorker asgi:app", "sync web:app"])
def test_ctrl_c_lets_a_job_finish_in_a_gunicorn_worker(tmp_path, worker):
    site = WatchedSite(tmp_path, "plain", {})
    site.environment["WORK_LEFT"] = "1.5"
    with site.hosted_by(f"gunicorn --bind 127.0.0.1:{{PORT}} --worker-class {worker}") as server:
        site.wait_until_working(server)
        signal_group(server.pid, signal.SIGINT)
        server.wait(PATIENCE_S)
    assert site.facts("finished")


@pytest.mark.parametrize(
    "worker",
    [
        "asgi --asgi-loop asyncio asgi:app",
        "asgi --asgi-loop uvloop asgi:app",
        "uvicorn_worker.UvicornWorker asgi:app",
        "sync web:app",
    ],
)
def test_job_finishes_in_a_gunicorn_worker_that_is_retired(tmp_path, worker):
    own_hook = "def worker_exit(server, worker): import probe; probe.record('own hook')"
    site = WatchedSite(tmp_path, "plain", {"gunicorn.conf.py": own_hook})
    site.environment["WORK_LEFT"] = "3"  # The master repeats its SIGTERM every second.
    with site.hosted_by(f"gunicorn --bind 127.0.0.1:{{PORT}} --worker-class {worker}") as server:
        site.wait_for(server, lambda: site.facts("begun"), "the job began")
        (pid,) = site.pids("begun")
        server.send_signal(signal.SIGTTIN)
        site.wait_for(server, lambda: site.log().count("Booting worker") == 2, "a second worker booted")
        server.send_signal(signal.SIGTTOU)
        site.wait_for(server, lambda: not psutil.pid_exists(pid), "the first worker exited")
        assert site.pids("finished") == site.pids("own hook") == {pid}


@pytest.mark.parametrize(
    "application",
    [f"{OWN_EXIT_HOOK}from web import app", f"from web import app\n{OWN_EXIT_HOOK}"],
    ids=["before", "after"],
)
def test_job_finishes_without_uwsgis_teardown_beside_the_applications_exit_hook(tmp_path, application):
    site = WatchedSite(tmp_path, "plain", {**FILES, "own_hook.py": f"import probe\n{application}"})
    assert stop_during_run(site, f"{UWSGI.replace('web:app', 'own_hook:app')} --skip-atexit-teardown")
    assert [fact["pid"] for fact in site.facts("own hook")].count(*site.pids("finished")) == 1
