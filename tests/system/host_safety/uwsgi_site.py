"""A plain WSGI application under uWSGI. It has no framework that would start its jobs with the first request."""

from textwrap import dedent

from tests.system.host_safety.lifecycle_hosts import FILES
from tests.system.host_safety.programs import PROBE
from tests.system.host_safety.site import Site

PRELUDE = """
import logging, os, threading, time
import probe, uwsgi
from leaselib import Scheduler

logging.basicConfig(level=logging.INFO)

def start_ticking():
    '''Start a scheduler whose job runs in every process that starts it, because each has its own store.'''
    scheduler = Scheduler("memory://")
    scheduler.every(seconds=0.3, jitter=0, name="tick")(lambda: probe.record("job"))
    return scheduler.start()

def app(environ, start_response):
    probe.record("request", threads=[thread.name for thread in threading.enumerate()])
    start_response("200 OK", [("Content-Length", "2")])
    return [b"ok"]
"""


def uwsgi_site(folder, *parts, master):
    """Return a site whose `web.py` is PRELUDE followed by `parts`, with the manual's settings for uWSGI."""
    settings = FILES["uwsgi.ini"].splitlines()
    if not master:
        settings = [line for line in settings if "master" not in line]
    programs = {
        "probe.py": PROBE,
        "web.py": "\n".join(dedent(part) for part in (PRELUDE, *parts)),
        "uwsgi.ini": "\n".join([*settings, ""]),
    }
    return Site(folder, "plain", programs=programs)
