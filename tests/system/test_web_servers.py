"""Jobs under Apache's mod_wsgi, and the dashboard under hypercorn behind nginx, set up as the manual says."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import HTTPBasicAuthHandler, HTTPPasswordMgrWithPriorAuth, Request, build_opener, urlopen

import pytest
import tenacity

from leaselib import At, open_store
from tests.docs import pages
from tests.support.hosts.web import Project, responds
from tests.support.operators.dashboard import hidden_fields
from tests.support.programs import PROJECT_ROOT, require_program
from tests.support.servers.ports import free_port
from tests.support.waiting import until
from tests.system.server_commands import apache_config

pytestmark = [pytest.mark.system, pytest.mark.slow]

JOBS = """
from leaselib import Scheduler

scheduler = Scheduler("sqlite:///jobs.db", lease=20, heartbeat=0.5)

@scheduler.every(days=36_500, catch_up=36_500 * 86_400, jitter=0)
def export(ctx):
    ctx.run(f"touch {ctx.attempt}.{ctx.reason}; sleep 60", shell=True)

scheduler.start()
"""
NGINX_CONFIG = """
daemon off;
user www-data;
pid pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    fastcgi_temp_path fastcgi;
    proxy_temp_path proxy;
    scgi_temp_path scgi;
    uwsgi_temp_path uwsgi;
    server {{
        listen 127.0.0.1:{port};
        {location}
    }}
}}
"""
DASHBOARD = """
from leaselib import open_store
from leaselib.dashboard import dashboard

app = dashboard(open_store("sqlite:///jobs.db"), authorize=lambda environ, action, job: "ann")
"""


@pytest.fixture
def folder():
    """A folder that a server can still use after it has given up root."""
    with tempfile.TemporaryDirectory() as name:
        if os.getuid() == 0:
            shutil.chown(name, "www-data")
        yield Path(name)


@contextlib.contextmanager
def serving(folder, program, *arguments):
    command = [require_program(program), *arguments]
    # The default PATH keeps mod_wsgi from finding another Python. Apache signals its whole process group.
    with subprocess.Popen(command, env={"PATH": os.defpath}, start_new_session=True) as server:
        try:
            yield server
        finally:
            server.terminate()
            print((folder / "log").read_text())  # pytest shows this if the test fails.


def test_mod_wsgi_reload_hands_a_running_command_over_with_the_default_stop_timeout(folder):
    for package in (PROJECT_ROOT / "leaselib", Path(tenacity.__file__).parent):
        shutil.copytree(package, folder / package.name, ignore=shutil.ignore_patterns("docs"))
    (folder / "shop.wsgi").write_text(JOBS)
    (folder / "config").write_text(apache_config(folder, free_port()))

    with serving(folder, "apache2", "-f", folder / "config", "-DFOREGROUND") as apache:
        until(lambda: list(folder.glob("1.*")), "the first attempt", 40)
        apache.send_signal(signal.SIGUSR1)  # As `apachectl graceful` does.
        assert until(lambda: list(folder.glob("2.*")), "the second attempt", 40) == [folder / "2.hand-over"]


def test_dashboard_serves_pages_and_actions_under_hypercorn_behind_nginx(folder, tmp_path):
    project = Project(tmp_path)
    project.write("ops.py", DASHBOARD)
    port, backend_port = free_port(), free_port()
    location = pages.example("dashboard.md", "proxy_pass", "nginx").replace(":8000", f":{backend_port}")
    assert f"http://127.0.0.1:{backend_port}/" in location
    (folder / "config").write_text(NGINX_CONFIG.format(port=port, location=location))
    (folder / "staff.htpasswd").write_text("ann:{PLAIN}sesame\n")
    origin = f"http://127.0.0.1:{port}"
    passwords = HTTPPasswordMgrWithPriorAuth()
    passwords.add_password(None, origin, "ann", "sesame", is_authenticated=True)
    open_as_staff = build_opener(HTTPBasicAuthHandler(passwords)).open

    with (
        contextlib.closing(open_store(project.url)) as store,
        project.running("hypercorn", "ops:app", "--bind", f"127.0.0.1:{backend_port}"),
        serving(folder, "nginx", "-p", folder, "-c", "config", "-e", "log"),
    ):
        store.put_job("sync", "handler", At("2100-01-01T00:00Z"))
        until(lambda: responds(backend_port) and responds(port), "both servers to respond", 40)
        with pytest.raises(HTTPError, match="401") as refusal:
            urlopen(f"{origin}/ops/jobs/")
        refusal.value.close()
        with open_as_staff(Request(f"{origin}/ops/jobs/", method="HEAD")) as response:
            assert response.status == 200
        with open_as_staff(f"{origin}/ops/jobs/job?name=sync") as response:
            form = hidden_fields(response.read().decode(), "pause")
        with open_as_staff(Request(f"{origin}/ops/jobs/act", urlencode(form).encode(), {"Origin": origin})) as response:
            assert response.url == f"{origin}/ops/jobs/job?name=sync&done=pause"
        assert store.status(["sync"])[0].paused.actor == "ann"
