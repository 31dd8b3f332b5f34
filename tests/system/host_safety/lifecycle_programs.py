"""The source files that replace those of `programs.py` in the tests of starts, stops, reloads and recycling."""

from tests.system.host_safety.programs import PROGRAMS

PROBE = """
import gc, json, os, sys, time

kept = []

def record(kind):
    with open(os.environ["FACTS"], "a") as file:
        file.write(json.dumps({"kind": kind, "pid": os.getpid()}) + "\\n")

def register(scheduler):
    if "OBSTACLE" in os.environ:
        scheduler.every(seconds=0.3, jitter=0, name="tick")(lambda: record("tick"))
        if os.environ["OBSTACLE"] != "garbage collection":
            kept.append(scheduler)
        return
    job = work_until_told if os.path.exists("endless") else work_beyond_the_stop
    scheduler.every(days=36_500, catch_up=36_500 * 86_400, jitter=0, name="report")(job)

def work_beyond_the_stop(ctx):
    record("begun")
    while not ctx.signal.wait(0.05):  # The signal only times the rest of the work. The job does not give up.
        if os.path.exists("leak") and not kept:
            kept.append(b"x" * 200 * 2**20)
    record("stopping")
    time.sleep(float(os.environ["WORK_LEFT"]))
    record("finished")

def work_until_told():
    record("begun")
    while not os.path.exists("end"):
        time.sleep(0.05)
    record("finished")

def start():
    from leaselib import Scheduler
    scheduler = Scheduler(os.environ["STORE"])
    register(scheduler)
    scheduler.start()

class SlowDisk:
    '''Leave Click, which leaselib inspects, half imported for longer than a forked process delays its jobs.'''

    def find_spec(self, name, path=None, target=None):
        if name == "click.core":
            time.sleep(1.5)

def obstruct():
    if os.environ.get("OBSTACLE") == "garbage collection":
        gc.collect()
    elif os.environ.get("OBSTACLE") == "slow import":
        if "click" in sys.modules:
            time.sleep(1.5)
        sys.meta_path.insert(0, SlowDisk())
        import click

def serve():
    record("request")
    if os.path.exists("slow"):
        time.sleep(0.7)
    record("response")
    return "ok"
"""
WEB = """
import logging, os
import probe

logging.getLogger("leaselib").addHandler(logging.StreamHandler())
if "django" in os.environ["STYLE"]:
    from django.core.wsgi import get_wsgi_application
    app = get_wsgi_application()
elif os.environ["STYLE"] == "flask":
    from flask import Flask
    from leaselib.integrations.flask import Jobs
    app = Flask(__name__)
    app.get("/")(probe.serve)
    app.config["LEASELIB_URL"] = os.environ["STORE"]
    probe.register(Jobs(app))
else:
    def app(environ, start_response):
        start_response("200 OK", [("Content-Length", "2")])
        return [probe.serve().encode()]

    if os.environ["STYLE"] == "plain":
        probe.start()
probe.obstruct()
"""
ASGI = """
import asyncio, web

async def app(scope, receive, send):
    if scope["type"] == "http":
        body = await asyncio.to_thread(web.probe.serve)
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": body.encode()})
"""
HOOKS = """
import probe

def when_ready(server):
    probe.start()
    probe.gc.collect()

def post_fork(server, worker):
    if server.cfg.preload_app:  # Otherwise the worker meets the obstacle while it loads the application.
        probe.obstruct()
"""
NOTEBOOK = """
import signal, time
from jupyter_client.manager import start_new_kernel

kernel, client = start_new_kernel()
received = []
for number in (signal.SIGTERM, signal.SIGHUP):
    signal.signal(number, lambda number, _: received.append(number))
while True:
    client.execute("import single")
    while not received:
        time.sleep(0.03)
    if received.pop() == signal.SIGTERM:
        break
    kernel.restart_kernel()
    client.wait_for_ready(60)
kernel.shutdown_kernel()
"""

LIFECYCLE_PROGRAMS = {
    **PROGRAMS,
    "probe.py": PROBE,
    "web.py": WEB,
    "asgi.py": ASGI,
    "hooks.py": HOOKS,
    "notebook.py": NOTEBOOK,
    "urls.py": PROGRAMS["urls.py"] + "probe.obstruct()",
    "mule.py": "import os, probe\nfrom leaselib import Scheduler\n"
    "scheduler = Scheduler(os.environ['STORE'])\nprobe.register(scheduler)\nprobe.obstruct()\nscheduler.run_forever()",
}
