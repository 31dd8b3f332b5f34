"""Under each server of the manual, jobs start, and a job that is running when its process is ended finishes once."""

import contextlib
import http.client
import os
import shutil
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from leaselib import open_store
from tests.docs import pages
from tests.support.hosts.web import responds
from tests.support.processes import has_exited
from tests.support.releases import RELEASE_0_7, extract_release
from tests.support.waiting import until
from tests.system.host_safety.installations import apache_site, bundle
from tests.system.host_safety.lifecycle_hosts import (
    CTRL_C,
    FILES,
    GEVENT_PATCH,
    GUNICORN_HOSTS,
    HOSTS,
    PYINSTALLER,
    RECYCLING,
    RELOAD,
    REQUEST_LIMIT,
    STOP,
    STOP_ALL,
)
from tests.system.host_safety.lifecycle_programs import LIFECYCLE_PROGRAMS
from tests.system.host_safety.site import Site

pytestmark = pytest.mark.system

OBSTACLES = ("garbage collection", "slow import")
IN_HOOK = "hook"
"""The style in which gunicorn's `when_ready` hook starts the scheduler, instead of the application."""
PATIENCE_S = 40
LIMIT_NOTICED_S = 1.5
"""An asynchronous worker serves for up to a second after its request limit, even if nothing postpones the recycling."""


@contextlib.contextmanager
def installed(folder, host, style, options="", **site_options):
    """Yield a site and the command that serves it."""
    programs = {**LIFECYCLE_PROGRAMS, **FILES, "patched.py": f"{GEVENT_PATCH}from web import app"}
    if host.row == "gevent":
        programs["hooks.py"] = GEVENT_PATCH + programs["hooks.py"]
    if host.row == "mod_wsgi":
        with apache_site(style, options, programs=programs, **site_options) as installation:
            yield installation
    else:
        options += " -c hooks.py" if style == IN_HOOK else ""
        yield Site(folder, style, programs=programs, **site_options), f"{host.command} {options}"


def request(site):
    with contextlib.suppress(http.client.HTTPException):  # Some servers drop the requests of a process that stops.
        return responds(site.port)


@contextlib.contextmanager
def slow_requests(site):
    """Keep slow requests in flight."""
    (site.folder / "slow").touch()
    done = threading.Event()

    def browse():
        while not done.wait(0.02):
            request(site)

    with ThreadPoolExecutor(2) as pool:
        clients = [pool.submit(browse) for _ in range(2)]
        try:
            yield
        finally:
            done.set()
    for client in clients:
        client.result()


def count(site, kind, pid):
    return sum(fact["pid"] == pid for fact in site.facts(kind))


def check_start(folder, host, style, obstacle, within_s=PATIENCE_S, **site_options):
    with installed(folder, host, style, **site_options) as (site, command):
        site.environment["OBSTACLE"] = obstacle
        with site.hosted_by(command) as server:
            # No request is sent before this, because the integrations would start the jobs with it.
            until(lambda: site.facts("tick"), "a job to run", within_s)
            until(lambda: request(site), "a response", PATIENCE_S)
            ticks = len(site.facts("tick"))
            until(lambda: len(site.facts("tick")) > ticks, "a job to run in the loaded application", within_s)
            assert server.pid not in site.pids("tick") - site.pids("request")
            assert "Traceback" not in site.log()


def recycle(site, host, pid):
    """Bring a worker to its limit. If the server waits for the job, check that it serves meanwhile, and end the job."""
    if "rss" in host.recycling:
        (site.folder / "leak").touch()
        return

    def request_until(condition, what):
        def is_over():
            request(site)
            return has_exited(pid) or condition()

        until(is_over, what, PATIENCE_S)

    if host.postpones_recycling:
        request_until(lambda: count(site, "response", pid) >= REQUEST_LIMIT, "the request limit")
        noticed = time.monotonic() + LIMIT_NOTICED_S
        request_until(lambda: time.monotonic() > noticed, "the worker to notice the limit")
        requests = count(site, "request", pid)
        request_until(lambda: count(site, "request", pid) > requests, "a request beyond the limit")
        (site.folder / "end").touch()
    request_until(lambda: False, "the worker to be recycled")


def end_process(site, server, host, event, pid):
    if event == STOP:
        server.terminate()
    elif event == CTRL_C:
        server.send_signal(signal.SIGSTOP)  # A busy machine needs more than the reloader's quarter of a second.
        os.killpg(server.pid, signal.SIGINT)
        until(lambda: has_exited(pid), "the job's process to exit by itself", PATIENCE_S)
        server.send_signal(signal.SIGCONT)
    elif event == STOP_ALL:
        os.killpg(server.pid, signal.SIGTERM)
        until(lambda: site.facts("stopping") or has_exited(pid), "the scheduler to stop", PATIENCE_S)
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGTERM)  # The signal that the master forwards can arrive this late.
    elif event == RECYCLING:
        recycle(site, host, pid)
    elif host.reload_signal:
        server.send_signal(signal.Signals[host.reload_signal])
    else:
        until(lambda: has_exited(pid) or (site.folder / "probe.py").touch(), "the reloader", PATIENCE_S)
    until(lambda: has_exited(pid), "the job's process to exit", PATIENCE_S)


def check_end(folder, host, style, event, in_request, **site_options):
    options = host.recycling if event == RECYCLING else ""
    with installed(folder, host, style, options, **site_options) as (site, command):
        site.environment["WORK_LEFT"] = str(0 if event == CTRL_C else host.work_left_s)
        if event == RECYCLING and host.postpones_recycling:
            (site.folder / "endless").touch()  # The job outlasts the stop timeout, unless the test ends it.
        with site.hosted_by(command) as server, contextlib.ExitStack() as traffic:
            (pid,) = until(lambda: site.pids("begun"), "the job to begin", PATIENCE_S)

            def served():
                return len(site.facts("request")) if style == "elsewhere" else count(site, "request", pid)

            until(lambda: request(site) and served(), "the job's process to serve", PATIENCE_S)
            if in_request:
                before = served()
                traffic.enter_context(slow_requests(site))
                until(lambda: served() > before, "a request to begin", PATIENCE_S)
            end_process(site, server, host, event, pid)
            (site.folder / "slow").unlink(missing_ok=True)
            with contextlib.closing(open_store(site.environment["STORE"])) as store:
                runs = [(run.status, run.attempt) for run in store.runs("report")]
            outcome = (len(site.facts("begun")), len(site.facts("finished")), runs)
            assert outcome == (1, 1, [("success", 1)]), "The job did not finish once."
            if host.finishes_requests:
                assert count(site, "request", pid) == count(site, "response", pid), "A request was cut off."
            if event not in (RELOAD, RECYCLING):
                until(lambda: server.poll() is not None, "the server to exit", PATIENCE_S)
            elif event == RELOAD or host.replaces_recycled_worker:
                until(lambda: request(site), "the next process to serve", PATIENCE_S)


def cell(*values):
    words = [{True: "busy", False: "idle"}.get(value, value) for value in values]
    return pytest.param(*values, id="-".join(words).replace(" ", "_"))


START_CELLS = [
    *(cell(name, host.styles[0], obstacle) for name, host in HOSTS.items() for obstacle in OBSTACLES),
    *(cell(name, IN_HOOK, obstacle) for name in GUNICORN_HOSTS for obstacle in OBSTACLES),
]
END_CELLS = [
    *(
        cell(name, host.styles[0], event, in_request)
        for name, host in HOSTS.items()
        for event in host.events
        for in_request in (False, True)
    ),
    *(cell(name, style, host.events[0], True) for name, host in HOSTS.items() for style in host.styles[1:]),
]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "style", "obstacle"), START_CELLS)
def test_jobs_start(tmp_path, name, style, obstacle):
    check_start(tmp_path, HOSTS[name], style, obstacle)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "style", "event", "in_request"), END_CELLS)
def test_running_job_finishes_once(tmp_path, name, style, event, in_request):
    check_end(tmp_path, HOSTS[name], style, event, in_request)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_pyinstaller(tmp_path):
    with installed(tmp_path, PYINSTALLER, "plain") as (site, _):
        bundle(site)
    host = PYINSTALLER._replace(command=shutil.which(tmp_path / PYINSTALLER.command))
    for obstacle in OBSTACLES:
        check_start(tmp_path / obstacle, host, "plain", obstacle)
    for in_request in (False, True):
        check_end(tmp_path / str(in_request), host, "plain", STOP, in_request)


@pytest.fixture
def release_0_7(tmp_path):
    return extract_release(RELEASE_0_7, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_release_0_7_starts_no_jobs(tmp_path, release_0_7, obstacle):
    with pytest.raises(AssertionError, match="waiting for a job to run"):
        check_start(tmp_path, HOSTS["gunicorn sync"], IN_HOOK, obstacle, within_s=10, checkout=release_0_7)
    assert "Booting worker" in (tmp_path / "log").read_text()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "event", "in_request"),
    [cell("gunicorn uvicorn --preload", STOP, False), cell("gunicorn sync", RECYCLING, True)],
)
def test_release_0_7_cuts_off_the_job(tmp_path, release_0_7, name, event, in_request):
    with pytest.raises(AssertionError, match="did not finish once"):
        check_end(tmp_path, HOSTS[name], "plain", event, in_request, checkout=release_0_7)


@pytest.mark.slow
def test_check_notices_a_process_that_exits_at_once_on_ctrl_c(tmp_path):
    (tmp_path / "abrupt.py").write_text(
        "import os, signal\nfrom web import app\nsignal.signal(signal.SIGINT, lambda *_: os._exit(1))"
    )
    host = HOSTS["flask run"]._replace(command="flask --app abrupt run --debug --port {PORT}")
    with pytest.raises(AssertionError, match="did not finish once"):
        check_end(tmp_path, host, "flask", CTRL_C, in_request=False)


def test_every_server_in_the_manual_is_covered():
    assert {"gunicorn"} < set(pages.table("servers.md", "Server")) <= {host.row for host in HOSTS.values()}
