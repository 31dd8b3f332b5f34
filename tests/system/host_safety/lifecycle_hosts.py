"""Each row of the manual's table of servers, with the manual's settings, and the ways in which it ends a process."""

from typing import NamedTuple

from tests.docs import pages

REQUEST_LIMIT = 3
STOP, RELOAD, RECYCLING = "stop", "reload", "recycling"
STOP_ALL = "stop all"
"""SIGTERM reaches every process, as on Heroku and with systemd's default `KillMode`. A worker then gets it twice."""
CTRL_C = "ctrl-c"
"""A reloader kills the serving process a quarter of a second later, so only a job that ends at once can finish."""


class Host(NamedTuple):
    """A way to serve the site."""

    row: str  # Its name in the manual's table.
    command: str
    events: tuple[str, ...] = (STOP,)
    styles: tuple[str, ...] = ("plain",)  # The other styles are tested only with the first event and a request.
    reload_signal: str | None = "SIGHUP"  # Without one, an edit causes the reload.
    recycling: str = ""  # The options that make it recycle its workers.
    postpones_recycling: bool = False
    replaces_recycled_worker: bool = True
    finishes_requests: bool = False
    work_left_s: float = 1.0  # For how long the job goes on after the stop has begun. It must fit the stop timeout.


def setting(page, beginning):
    """Return the code span of a page that begins with this text."""
    return next(span for span in pages.code_spans(pages.read(page)) if span.startswith(beginning))


GEVENT_PATCH = f"from gevent import monkey\n{setting('servers.md', 'monkey.')}\n"
FILES = {"uwsgi.ini": pages.example("servers.md", "[uwsgi]", "ini")}
ALL_EVENTS = (STOP, STOP_ALL, RELOAD, RECYCLING)
ALL_STYLES = ("plain", "flask", "django")
GUNICORN = f"gunicorn --bind 127.0.0.1:{{PORT}} --no-control-socket {setting('deployment.md', '--graceful-timeout ')}"
GUNICORN_WORKERS = {
    "sync": "web:app",
    "threads": "--threads 2 web:app",
    "gevent": "-k gevent patched:app",
    "uvicorn": "-k uvicorn_worker.UvicornWorker asgi:app",
}
UWSGI = "uwsgi --ini uwsgi.ini --http-socket 127.0.0.1:{PORT} --binary-path {python} --module web:app"


def gunicorn(worker, preload):
    return Host(
        "gevent" if worker == "gevent" else f"gunicorn{preload}",
        f"{GUNICORN}{preload} {GUNICORN_WORKERS[worker]}",
        ALL_EVENTS,
        ALL_STYLES,
        recycling=f"--max-requests {REQUEST_LIMIT}",
        postpones_recycling=True,
        # Even without leaselib, a master that gevent has patched does not notice that a worker has exited.
        replaces_recycled_worker=not (worker == "gevent" and preload),
        finishes_requests=True,
    )


def uwsgi(options, events):
    recycling = f"--max-requests {REQUEST_LIMIT} --min-worker-lifetime 1"
    return Host("uwsgi", f"{UWSGI} {options}", events, ALL_STYLES, recycling=recycling, finishes_requests=True)


def reloader(row, command, style):
    return Host(row, command, (RELOAD, CTRL_C), (style,), reload_signal=None, work_left_s=0.4)


GUNICORN_HOSTS = {
    f"gunicorn {worker}{preload}": gunicorn(worker, preload)
    for worker in GUNICORN_WORKERS
    for preload in ("", " --preload")
}
HOSTS = {
    **GUNICORN_HOSTS,
    "uwsgi": uwsgi("", (STOP, RELOAD, RECYCLING)),
    "uwsgi threads": uwsgi("--threads 2", ALL_EVENTS),
    "uwsgi lazy-apps": uwsgi("--threads 2 --lazy-apps", ALL_EVENTS),
    "uwsgi mule": Host("uwsgi", f"{UWSGI} --mule=mule.py", (STOP, RELOAD), ("elsewhere",)),
    "uvicorn": Host("uvicorn", "uvicorn asgi:app --port {PORT}", (STOP,), ALL_STYLES),
    "uvicorn workers": Host(
        "uvicorn",
        # A new worker must load within this time. The parent also waits this long if a worker exits during a check.
        "uvicorn asgi:app --port {PORT} --workers 2 --timeout-worker-healthcheck 15",
        ALL_EVENTS,
        recycling=f"--limit-max-requests {REQUEST_LIMIT}",
        postpones_recycling=True,
    ),
    "hypercorn": Host(
        "hypercorn",
        "hypercorn web:app --bind 127.0.0.1:{PORT}",
        ALL_EVENTS,
        ALL_STYLES,
        recycling=f"--max-requests {REQUEST_LIMIT}",
    ),
    "granian": Host(
        "granian",
        # Even without leaselib, a worker with more threads can miss a SIGTERM that arrives together with a request.
        "granian --interface wsgi --port {PORT} --respawn-interval 0.1 --blocking-threads 1 web:app",
        ALL_EVENTS,
        ALL_STYLES,
        recycling="--workers-max-rss 150 --rss-sample-interval 1",
    ),
    "waitress-serve": Host("waitress-serve", "waitress-serve --listen 127.0.0.1:{PORT} web:app", styles=ALL_STYLES),
    "daphne": Host("daphne", "daphne --port {PORT} asgi:app", styles=ALL_STYLES),
    "flask run": reloader("flask run", "flask --app web run --debug --port {PORT}", "flask"),
    "manage.py runserver": reloader("manage.py runserver", "{python} manage.py runserver {PORT}", "django"),
    "mod_wsgi": Host(
        "mod_wsgi",
        "apache2",
        (STOP, RELOAD, RECYCLING),
        reload_signal="SIGUSR1",
        recycling=f"maximum-requests={REQUEST_LIMIT}",
        work_left_s=0.5,
    ),
    "IPython": Host("IPython", "ipython single.py"),
    "Jupyter": Host("Jupyter", "{python} notebook.py", (STOP, RELOAD)),
}
PYINSTALLER = Host("PyInstaller", "dist/single/single")
