"""Measure what a call with `subprocess=True` costs, against an interpreter that only loads the same project.

    python benchmarks/bench_subprocess.py [--rounds 10] [script] [django] [flask]

The two alternate within one process, so their ratio holds on a busy machine too. A call lasts from its `start` event to
its outcome, and its CPU time includes the guard process.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from harness.common import PROJECT, markdown_table, number, positive, require_packages, versions

JOB = "\n@scheduler.handler(subprocess=True)\ndef nothing():\n    pass\n"
PROJECTS = {
    "script": "from leaselib import Scheduler\nscheduler = Scheduler('sqlite:///jobs.db')" + JOB,
    "django": "import django\ndjango.setup()\nfrom leaselib.integrations.django import scheduler" + JOB,
    "flask": (
        "import flask\nfrom leaselib.integrations.flask import Jobs\napp = flask.Flask(__name__)\n"
        f"app.config['LEASELIB_URL'] = 'sqlite:///jobs.db'\nscheduler = Jobs(app){JOB}"
        "scheduler = app.extensions['leaselib']"
    ),
}
SETTINGS = "INSTALLED_APPS = ['leaselib.integrations.django']\nLEASELIB = {'URL': 'sqlite:///jobs.db'}"
TRIAL = """
import os, queue, statistics, subprocess, sys, time
from project import scheduler

events = queue.Queue()
for name in ("start", "success", "failed"):
    scheduler.on(name, lambda event: events.put((event, time.perf_counter())))

def call():
    scheduler.enqueue("nothing")
    (_, started_s), (event, ended_s) = events.get(), events.get()
    assert event.name == "success", event
    return ended_s - started_s

def load():
    started_s = time.perf_counter()
    subprocess.run([sys.executable, "-c", "import project"], check=True)
    return time.perf_counter() - started_s

def measure(function):
    before = os.times()
    seconds, after = function(), os.times()
    return seconds, after.children_user + after.children_system - before.children_user - before.children_system

with scheduler:
    rounds = [(*measure(call), *measure(load)) for _ in range(int(sys.argv[1]) + 1)]
print(*map(statistics.median, zip(*rounds[1:])))  # The first round compiles the modules.
"""


def measure(host: str, rounds: int) -> list[str]:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "project.py").write_text(PROJECTS[host])
        Path(folder, "settings.py").write_text(SETTINGS)
        env = {**os.environ, "PYTHONPATH": str(PROJECT), "DJANGO_SETTINGS_MODULE": "settings"}
        output = subprocess.check_output([sys.executable, "-c", TRIAL, str(rounds)], cwd=folder, env=env)
    call_s, call_cpu_s, load_s, load_cpu_s = map(float, output.split())
    return [host, *map(number, (call_s, load_s, call_s / load_s, call_cpu_s / load_cpu_s))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("hosts", nargs="*", choices=PROJECTS)
    parser.add_argument("--rounds", type=positive, default=10)
    arguments = parser.parse_args()
    hosts = arguments.hosts or list(PROJECTS)
    frameworks = [host for host in hosts if host != "script"]
    require_packages(frameworks)
    print(versions({}, *frameworks), flush=True)
    heads = ["Project", "Call, s", "Loading alone, s", "Ratio of times", "Ratio of CPU times"]
    print(markdown_table(heads, [measure(host, arguments.rounds) for host in hosts]))


if __name__ == "__main__":
    main()
