"""The source files, by name, of one project that every host can serve. `STYLE` chooses how it sets leaselib up."""

PROBE = """
import json, os, subprocess, threading, time

marked_by, lock = set(), threading.Lock()

def record(kind, **fields):
    with open(os.environ["FACTS"], "a") as file:
        file.write(json.dumps({"kind": kind, "pid": os.getpid(), **fields}) + "\\n")

def job():
    marked_by.add(os.getpid())
    record("job")
    with lock:
        time.sleep(0.05)
    # The shell exits before its output closes, so a host that reaps children has time to take the status.
    record("exit", status=subprocess.run(["sh", "-c", "sleep 0.1 & exit 3"], capture_output=True).returncode)

def register(scheduler):
    scheduler.every(seconds=0.3, jitter=0, lease=3)(job)

def serve(seconds=0):
    deadline = time.monotonic() + 5
    while lock.locked() and time.monotonic() < deadline:  # Blocking would also stop a job's greenlet under gevent.
        time.sleep(0.01)
    harmed = bool(marked_by - {os.getpid()}) or time.monotonic() >= deadline
    time.sleep(seconds)
    record("request", harmed=harmed)
    return "ok"
"""
WEB = """
import logging, os
import probe
from leaselib import Scheduler

logging.getLogger("leaselib").addHandler(logging.StreamHandler())
if "django" in os.environ["STYLE"]:
    from django.core.wsgi import get_wsgi_application
    app = get_wsgi_application()
else:
    from flask import Flask
    from leaselib.integrations.flask import Jobs
    app = Flask(__name__)
    app.get("/")(probe.serve)
    app.config["LEASELIB_URL"] = os.environ["STORE"]
    scheduler = Jobs(app) if os.environ["STYLE"] == "flask" else Scheduler(os.environ["STORE"]).start()
    probe.register(scheduler)
"""
SETTINGS = """
import os
SECRET_KEY, ALLOWED_HOSTS, ROOT_URLCONF, TIME_ZONE = "test", ["*"], "urls", "UTC"
INSTALLED_APPS = ["shop", "django.contrib.contenttypes", "django.contrib.auth", *os.environ["APPS"].split()]
if os.environ["STYLE"] == "django":
    INSTALLED_APPS.append("leaselib.integrations.django")
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}}
LEASELIB = {"URL": os.environ["STORE"]}
broker = os.environ.get("BROKER")
RQ_QUEUES = {"default": {"URL": broker}}
HUEY = {"name": "shop", "url": broker, "immediate": False}
Q_CLUSTER = {"workers": 1, "recycle": 1, "timeout": 20, "redis": broker, "save_limit": -1, "scheduler": False}
"""
# A task outlasts the delay after which a forked process starts its jobs.
TASK = "def task(): probe.serve(1.5)"

PROGRAMS = {
    "probe.py": PROBE,
    "web.py": WEB,
    "patched.py": "from gevent import monkey; monkey.patch_all()\nfrom web import app",
    "asgi.py": "import web\nfrom asgiref.wsgi import WsgiToAsgi\napp = WsgiToAsgi(web.app)",
    "with_thread.py": """
import threading, time
from web import app

def wait(depth):  # The worker's threads overwrite different parts of these stacks.
    return list(map(wait, [depth - 1])) if depth else time.sleep(600)

for depth in range(3):
    threading.Thread(target=wait, args=(depth,), daemon=True).start()  # As monitoring agents do.
""",
    "imports_app.py": "import web",
    "settings.py": SETTINGS,
    "manage.py": "from django.core.management import execute_from_command_line\nexecute_from_command_line()",
    "urls.py": """
import probe
from django.http import HttpResponse
from django.urls import path
urlpatterns = [path("", lambda request: HttpResponse(probe.serve()))]
""",
    "shop/__init__.py": "",
    "shop/jobs.py": "import probe\nfrom leaselib.integrations.django import scheduler\nprobe.register(scheduler)",
    "shop/tasks.py": f"import probe\nfrom huey.contrib import djhuey\n@djhuey.task()\n{TASK}",
    "shop/apps.py": """
import os, probe
from django.apps import AppConfig
from leaselib import Scheduler

class Shop(AppConfig):
    name = "shop"

    def ready(self):
        if os.environ["STYLE"] == "plain django":
            probe.register(Scheduler(os.environ["STORE"]).start())
""",
    "own_gunicorn.py": """
import os, web
from gunicorn.app.base import BaseApplication

class Server(BaseApplication):
    def load_config(self):
        self.cfg.set("bind", "127.0.0.1:" + os.environ["PORT"])

    def load(self):
        return web.app

Server().run()
""",
    "own_granian.py": """
import multiprocessing, os, web
from granian import Granian
if __name__ == "__main__":
    multiprocessing.set_start_method("fork", force=True)  # granian 3 ignores this, and spawns its workers.
    Granian("web:app", port=int(os.environ["PORT"]), interface="wsgi", respawn_interval=0.1).serve()
""",
    "single.py": """
import os, web
from wsgiref.simple_server import make_server
make_server("127.0.0.1", int(os.environ["PORT"]), web.app).serve_forever()
""",
    "notebook.py": """
import signal, sys
from jupyter_client.manager import run_kernel
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with run_kernel() as client:
    client.execute_interactive("import single")
""",
    "with_rq.py": f"import probe, web\n{TASK}",
    "with_celery.py": f"""
import os, celery, probe, web
queue = celery.Celery("shop", broker=os.environ["BROKER"])
@queue.task
{TASK}
""",
    "with_huey.py": f"""
import os, huey, probe, web
queue = huey.RedisHuey(url=os.environ["BROKER"])
@queue.task()
{TASK}
""",
}
