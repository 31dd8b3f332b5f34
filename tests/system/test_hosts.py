"""Programs that bring leaselib along: jobs run where a program serves and nowhere else, and none is lost by its end.

Each host is the real one, and is left out if it isn't installed. HOSTS has the rows of the table in leaselib/HOSTS.md.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.support.ports import free_port
from tests.support.web import responds
from tests.system.cluster import HERE, KEEP, ROOT, Cluster, Instance, gone, slots_between, wall_ms

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(120)]

END_S = 15.0
PATIENT = {"lease": 60, "heartbeat": 0.5, "stop_timeout": END_S}
"""A run whose lease has to run out is too late."""
TICK = {"name": "tick", "do": "quick", "every_ms": 100, "overlap": "allow", "catch_up": 0}
RARE = {"name": "rare", "do": "quick", "every_ms": 6000}
"""Its slots are so far apart that whoever comes after a gap catches one up, or says that the next is due at once."""
DAY_S = 86_400
WORK = {"name": "work", "do": "in_app", "seconds": 60, "every_ms": DAY_S * 1000, "catch_up": DAY_S}
"""Begins with the first process, which catches its slot up, and goes on until that is stopped."""

FRIGHTENING = r".*(?:Traceback|Error|ERROR|CRITICAL|leaselib\.(?!.* reason=superseded)).*"
"""A line that no log may have, with warnings. That a short interval's next run came first is one that may come."""

PROGRAMS = {
    "web.py": """
import sys
import instance_program
app = instance_program.make_app()
if __name__ == "__main__":
    app.run(port=int(sys.argv[1]), debug="debug" in sys.argv)
""",
    "asgi.py": """
import contextlib
import instance_program
from leaselib import Scheduler

async def app(scope, receive, send):
    while scope["type"] == "lifespan":
        kind = (await receive())["type"]
        if kind == "lifespan.startup" and HOW == "lifespan":
            instance_program.make_app()
        await send({"type": kind + ".complete"})
        if kind == "lifespan.shutdown":
            return

HOW = "lifespan" if __name__ == "lifespan" else "import"
if HOW == "import":
    instance_program.make_app()
""",
    "reloading.py": """
import sys
import asgi
import uvicorn
if __name__ == "__main__":
    uvicorn.run("asgi:app", port=int(sys.argv[1]), reload=True, reload_dirs=sys.path[0])
""",
    "script.py": """
import time
import instance_program
instance_program.make_app()
time.sleep(100)
""",
    "manage.py": """
import os, sys
from django.core.management import execute_from_command_line
os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
execute_from_command_line(sys.argv)
""",
    "shop/__init__.py": "",
    "shop/urls.py": "urlpatterns = []",
    "shop/settings.py": "SECRET_KEY, DEBUG, ROOT_URLCONF, INSTALLED_APPS = 'x', True, 'shop.urls', ['shop.apps.Shop']",
    "shop/apps.py": """
import instance_program
from django.apps import AppConfig

class Shop(AppConfig):
    name = "shop"

    def ready(self):
        instance_program.make_app()
""",
    "pools.py": """
import multiprocessing, sys, time
from concurrent.futures import ProcessPoolExecutor
import instance_program
import tasks  # as most programs have it, what pools call is in a module that starts the scheduler

if __name__ == "__main__":
    context = multiprocessing.get_context(sys.argv[1])
    with context.Manager(), context.Pool(1) as pool, ProcessPoolExecutor(1, mp_context=context) as executor:
        first, second = pool.apply_async(tasks.work), executor.submit(tasks.work)
        first.get(), second.result()
    instance_program.note("pool-ended")
    time.sleep(100)
""",
    "asking.py": """
import multiprocessing, sys, time
import instance_program

if __name__ == "__main__":
    with multiprocessing.get_context(sys.argv[1]).Pool(1, instance_program.make_app) as pool:
        pool.apply(time.sleep, (100,))
""",
    "mule.py": """
import instance_program
instance_program.build().run_forever()
""",
    "children.py": """
import multiprocessing, signal, sys, time
import instance_program
instance_program.make_app()

if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    for _ in range(2):
        multiprocessing.get_context(sys.argv[1]).Process(target=time.sleep, args=(100,), daemon=True).start()
    time.sleep(100)
""",
    "tasks.py": """
import time
import instance_program
instance_program.make_app()

def work():
    instance_program.note("working")
    time.sleep(2)
""",
    "shop_celery.py": """
import celery
import instance_program
app = celery.Celery("shop", broker="memory://")
instance_program.make_app()
""",
}
PROGRAMS["lifespan.py"] = PROGRAMS["asgi.py"]

Run = Callable[..., Instance]


@pytest.fixture
def run(cluster: Cluster, tmp_path: Path) -> Run:
    """Starts a module or a script of PROGRAMS as its host does; PORT stands for a free port, PYTHON for this one."""
    folder = tmp_path / "programs"
    for name, text in PROGRAMS.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, "utf-8")

    def start(command: str, *jobs: dict[str, Any]) -> Instance:
        host, *rest = command.replace("PORT", str(free_port())).split()
        rest = [sys.executable if word == "PYTHON" else word for word in rest]
        if host.endswith(".py"):
            words = [sys.executable, str(folder / host)]
        elif (Path(sys.executable).parent / host).exists():
            words = [str(Path(sys.executable).parent / host)]
        else:
            pytest.skip(f"{host} isn't installed")
        env = {"PYTHONPATH": str(folder), "IPYTHONDIR": str(tmp_path)}
        return cluster.run(words + rest, cluster.configured(list(jobs), PATIENT), env)

    return start


class Host(NamedTuple):
    """How a program is started, in how many processes jobs run, and with which status it ends by SIGTERM.

    renewed_by: what has it replace its processes: SIGHUP, requests, or an edit of its files.
    kills: whether it ends what serves by SIGKILL, so that nothing can be handed over.
    """

    command: str
    processes: int = 1
    status: int = 0
    renewed_by: str = ""
    kills: bool = False


GUNICORN = "gunicorn web:app --bind 127.0.0.1:PORT --no-control-socket --workers 2"
UWSGI = "uwsgi --http-socket 127.0.0.1:PORT --module web:app --master --processes 2 --die-on-term --binary-path PYTHON"
HOSTS = {
    "gunicorn": [
        Host(GUNICORN, 2, 0, "SIGHUP"),
        Host(f"{GUNICORN} -k gthread --threads 2 --workers 1 --max-requests 4", 1, 0, "requests"),
        Host(f"{GUNICORN} -k gevent", 2, 0, "SIGHUP"),
    ],
    "gunicorn --preload": [
        Host(f"{GUNICORN} --preload --workers 1 --max-requests 4", 2, 0, "requests"),
        Host(f"{GUNICORN} --preload -k gthread --threads 2", 3, 0, "SIGHUP"),
        Host(f"{GUNICORN} --preload -k gevent", 3, 0, "SIGHUP"),
    ],
    "uwsgi": [
        Host(UWSGI, 2, 0, "SIGHUP"),
        Host(f"{UWSGI} --threads 2 --lazy-apps", 2, 0, "SIGHUP"),
    ],
    "uvicorn": [
        Host("uvicorn asgi:app --port PORT", 1, -15),
        Host("uvicorn lifespan:app --port PORT", 1, -15),
        Host("uvicorn asgi:app --port PORT --workers 2", 2, 0, "SIGHUP"),
    ],
    "granian": [
        Host("granian --interface wsgi --port PORT web:app --workers 2 --respawn-interval 0.1", 2, 0, "SIGHUP"),
    ],
    "waitress-serve": [Host("waitress-serve --listen 127.0.0.1:PORT web:app", 1, -15)],
    "flask run": [
        Host("flask --app web run --port PORT", 1, -15),
        Host("flask --app web run --debug --no-reload --port PORT", 1, -15),
        Host("flask --app web run --debug --port PORT", 1, 0, "an edit", kills=True),
        Host("web.py PORT", 1, -15),
        Host("web.py PORT debug", 1, 0, "an edit", kills=True),
    ],
    "manage.py runserver": [
        Host("manage.py runserver --noreload PORT", 1, -15),
        Host("manage.py runserver PORT", 1, 0, "an edit", kills=True),
    ],
    "celery worker": [
        Host("celery -A shop_celery worker -l INFO -P prefork -c 2"),
        Host("celery -A shop_celery worker -l INFO -P threads -c 2"),
    ],
    "python": [
        Host("script.py", 1, -15),
        Host("reloading.py PORT", 1, 0, "an edit"),
        Host("children.py fork", 3),
        Host("children.py spawn", 3),
        Host("children.py forkserver", 3),
    ],
    "ipython": [Host("ipython --simple-prompt -i -m asgi", 1, -15)],
}


@pytest.mark.parametrize("host", [host for hosts in HOSTS.values() for host in hosts], ids=lambda host: host.command)
def test_each_slot_runs_once_while_a_host_serves_reloads_and_ends(
    cluster: Cluster, run: Run, host: Host, tmp_path: Path
) -> None:
    """In all processes that serve and no other. What is under way goes over to the next one; nothing is left behind."""
    port = free_port()
    process = run(host.command.replace("PORT", str(port)), TICK, RARE, WORK)

    def running() -> set[int]:
        return {fact["pid"] for fact in cluster.facts("start", job="tick")}

    cluster.until(lambda: len(running()) >= host.processes, f"{host.processes} processes run jobs", 30)
    work = cluster.wait("start", job="work")
    old = running()
    if host.renewed_by:
        old.discard(process.pid)
        if host.renewed_by == "SIGHUP":
            process.popen.send_signal(signal.SIGHUP)

        def renewed() -> bool:
            done = all(map(gone, old))
            if not done and host.renewed_by == "requests":
                responds(port)
            elif not done and host.renewed_by == "an edit":
                (tmp_path / "programs" / "shop" / "apps.py").touch()
            return done and len(running()) >= host.processes + len(old)

        cluster.until(renewed, f"{host.renewed_by}: other processes run jobs", 30)
        if work["pid"] in old:
            assert cluster.wait("start", job="work", attempt=2)["reason"] == "hand-over"
    elif "celery" in host.command:
        cluster.until(lambda: " ready." in process.stderr.read_text(), "it handles signals", 30)
    first = cluster.facts("start", job="tick")[0]
    due = set(slots_between(RARE["every_ms"], first["slot"], wall_ms()))
    cluster.until(lambda: due <= {fact["slot"] for fact in cluster.facts(job="rare")}, "a word on each slot")
    if host.kills:
        cluster.excuse("S19", why="the reloader kills the process that serves")
    process.terminate()
    process.ended(END_S, host.status)
    assert len(running()) == host.processes + len(old) * bool(host.renewed_by), "no others ran any"
    cluster.until(lambda: all(map(gone, running())), "all its processes have ended")
    runs = [run for job in cluster.store.jobs() for run in cluster.store.runs(job, limit=KEEP)]
    assert host.kills or all(run.released or run.status == "success" for run in runs), runs
    assert not re.findall(FRIGHTENING, process.stderr.read_text())


def test_the_page_has_a_row_for_each_host() -> None:
    table = (ROOT / "leaselib" / "HOSTS.md").read_text("utf-8").partition("| host |")[2].partition("\n\n")[0]
    assert re.findall(r"^\| `([^`]+)`", table, re.MULTILINE) == list(HOSTS)


def test_a_mule_of_uwsgi_runs_jobs_if_its_program_starts_them(cluster: Cluster, run: Run, tmp_path: Path) -> None:
    program = tmp_path / "programs" / "mule.py"
    host = run(f"uwsgi --http-socket 127.0.0.1:PORT --master --die-on-term --mule={program}", TICK)
    assert cluster.wait("start", 30)["pid"] != host.pid
    host.terminate()
    host.ended(END_S)


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_processes_that_help_run_no_jobs(cluster: Cluster, run: Run, method: str) -> None:
    """Those of a Pool, a ProcessPoolExecutor and a Manager: they are killed in the middle of anything."""
    host = run(f"pools.py {method}", TICK)
    ended = cluster.wait("pool-ended", 40)
    assert len({f["pid"] for f in cluster.facts("working")} - {host.pid}) == 2
    cluster.wait("start", t=lambda t: t > ended["t"])
    assert {f["pid"] for f in cluster.facts("start")} == {host.pid}
    host.terminate()
    host.ended(END_S, -15)


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_a_worker_of_a_pool_runs_jobs_if_its_own_work_starts_them(cluster: Cluster, run: Run, method: str) -> None:
    host = run(f"asking.py {method}", TICK)
    assert cluster.wait("start", 30)["pid"] != host.pid
    cluster.excuse("S19", why="the pool's worker is killed")


def test_a_notebooks_run_goes_over_to_the_restarted_kernel(cluster: Cluster) -> None:
    manager = pytest.importorskip("jupyter_client.manager")
    env = cluster.environment(cluster.configured([WORK], PATIENT), {})
    kernel, client = manager.start_new_kernel(env=env)
    try:
        client.execute("import instance_program; instance_program.make_app()")
        start = cluster.wait("start", 30)
        kernel.restart_kernel()
        client.wait_for_ready(30)
        client.execute("import instance_program; instance_program.make_app()")
        assert cluster.wait("start", 30, attempt=2)["reason"] == "hand-over"
    finally:
        client.stop_channels()
        kernel.shutdown_kernel()
    assert cluster.stored("work", start["slot"]).released


def test_a_container_needs_no_more_than_a_folder_for_the_store(cluster: Cluster, tmp_path: Path) -> None:
    """Its first process, whose user has no name and no home, on a file system that it can only read.

    Where we may make no such thing, the program at least runs without a home.
    """
    unshare = ["unshare", "--map-user=4711", "--map-group=4711", "--keep-caps", "--mount", "--pid", "--fork"]
    read_only = f"mount --bind {tmp_path} {tmp_path} && mount -o remount,bind,ro /"
    allowed = not subprocess.run([*unshare, "sh", "-c", read_only], capture_output=True, check=False).returncode
    program = f"exec env -u HOME -u USER {sys.executable} instance_program.py"
    command = [*unshare, "sh", "-c", f"{read_only} && {program}"] if allowed else ["sh", "-c", program]
    host = cluster.run(command, cluster.configured([{**WORK, "do": "sleep"}], PATIENT, then="forever"), {})
    start = cluster.wait("start", 30)
    assert start["pid"] == (1 if allowed else host.pid)
    (pid,) = Path(f"/proc/{host.pid}/task/{host.pid}/children").read_text().split() if allowed else [host.pid]
    os.kill(int(pid), signal.SIGTERM)
    host.ended(END_S)
    assert cluster.stored("work", start["slot"]).released


def test_pyinstaller_makes_a_program_that_has_all_it_needs(cluster: Cluster, run: Run, tmp_path: Path) -> None:
    """Without any flag for leaselib. What is left out here would only take time."""
    pytest.importorskip("PyInstaller")
    left_out = [f"--exclude-module={name}" for name in ("flask", "redis", "psycopg", "sqlalchemy", "rich")]
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "PyInstaller", "--log-level=ERROR", f"--paths={ROOT}", f"--paths={HERE}"]
        command += [*left_out, str(tmp_path / "programs" / "mule.py")]
        subprocess.run(command, cwd=folder, env={**os.environ, "PYTHONPATH": str(ROOT)}, check=True)
        files = {path.name for kind in ("*.sql", "*.lua") for path in (ROOT / "leaselib").rglob(kind)}
        assert files <= {path.name for path in Path(folder, "dist").rglob("*.*")}
        host = cluster.run([f"{folder}/dist/mule/mule"], cluster.configured([TICK], PATIENT), {"PYTHONPATH": ""})
        cluster.wait("start", 30, pid=host.pid)
        host.terminate()
        host.ended(END_S)
