"""Copy the example projects, and run their commands and servers."""

import base64
import json
import os
import re
import shlex
import shutil
import urllib.error
import urllib.request
from contextlib import ExitStack, closing, contextmanager
from unittest import mock
from uuid import uuid4

from leaselib import open_store
from tests.docs import pages
from tests.support.hosts.web import Project
from tests.support.programs import PROJECT_ROOT
from tests.support.servers.ports import free_port
from tests.support.servers.postgres_servers import postgres_server
from tests.support.servers.redis_servers import RedisServer

# This is appended to a project's jobs. It records successes, and adds runs for the chores to disturb.
OBSERVERS = """
import os, pathlib, sys

@jobs.on("success")
def record(event):
    if event.runner.startswith("instance-"):
        return  # A simulation in the project's tests has its own store.
    with open("successes.txt", "a") as file:
        file.write(f"{event.job} {event.slot}\\n")

if "test" not in sys.argv and "pytest" not in sys.modules:  # The project's tests would simulate thousands of ticks.
    jobs.every(seconds=0.5, lease=4, name="tick")(lambda: None)

@jobs.handler("hold", lease=4)
def hold(ctx):
    pathlib.Path(f"{ctx.job}.{os.getpid()}").touch()
    while not os.path.exists(f"{ctx.job}-may-end"):
        ctx.sleep(0.05)
"""


class Example(Project):
    """A copy of an example project, which uses the leaselib of the same checkout. Subclasses define its chores."""

    def __init__(self, folder, checkout=PROJECT_ROOT):
        source = checkout / "leaselib" / "docs" / "examples" / self.name
        shutil.copytree(source, folder, ignore=shutil.ignore_patterns("db.sqlite3*", "jobs.db*"))
        super().__init__(folder)
        self.port = free_port()
        shared, own = (pages.table(f"examples/{page}README.md", "Variable") for page in ("", f"{self.name}/"))
        for name in (*shared, *own, "PYTEST_ADDOPTS"):
            self.environment.pop(name, None)
        self.environment.update(PORT=str(self.port), PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", SECRET_KEY="secret")
        self.environment["PYTHONPATH"] = f"{folder}{os.pathsep}{checkout}"
        self.write("gunicorn.conf.py", "control_socket_disable = True")  # All servers would share its default path.
        self.reminders = {}
        self._visitor = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())

    def use_postgres(self, url):
        """Keep the project's tables and its jobs in this database."""
        self.url = url
        self.environment["DATABASE_URL"] = url.replace("postgresql", self.postgres_scheme, 1)

    @contextmanager
    def using_store(self, kind):
        """Yield the store. The cache is always on Redis, and a store on PostgreSQL shares the project's database."""
        with ExitStack() as stack:
            redis_url = f"redis://127.0.0.1:{stack.enter_context(RedisServer()).port}"
            self.environment["CACHE_URL"] = f"{redis_url}/1"
            if kind == "redis":
                self.url = self.environment["LEASELIB_URL"] = f"{redis_url}/0"
            elif kind == "postgres":
                self.use_postgres(stack.enter_context(postgres_server()).url())
            yield stack.enter_context(closing(open_store(self.url)))

    def log(self):
        """Return all output of the background processes."""
        return self._output_file.read_text()

    def request(self, path, form=None, password=""):
        """Return a response's status and text. A form gets the home page's CSRF token, if that has one."""
        if form is not None:
            form = "&".join([form, *map("=".join, re.findall('name="(csrf.*?)" value="(.*?)"', self.request("/")[1]))])
        headers = {"Authorization": b"Basic " + base64.b64encode(f"admin:{password}".encode())} if password else {}
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}{path}", form and form.encode(), headers)
        try:
            response = self._visitor.open(request, timeout=30)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.read().decode()

    def remind(self, seconds):
        """Create a reminder through the view, and return the name of its job."""
        text = uuid4().hex
        status, body = self.request("/reminders", f"text={text}&seconds={seconds}")
        assert status == 201, body
        job = json.loads(body)["job"]
        self.reminders[job] = text
        return job

    @contextmanager
    def process(self, kind):
        """Run a line of the Procfile in the background."""
        lines = dict(line.split(": ") for line in (self.folder / "Procfile").read_text().splitlines())
        words = [word for word in shlex.split(lines[kind]) if word not in ("env", "python")]
        variables = dict(word.split("=") for word in words if "=" in word)
        with ExitStack() as stack:
            with mock.patch.dict(self.environment, variables, GUNICORN_CMD_ARGS=f"--bind 127.0.0.1:{self.port}"):
                process = stack.enter_context(self.running(*words[len(variables) :]))
            yield process

    def wait_until_sent(self, job):
        self.wait_for_success(job)
        assert f"Reminder: {self.reminders[job]!r}" in self.log()


class FlaskExample(Example):
    name = "flask"
    program, jobs_file = "flask", "app.py"
    application = "app:create_app()"
    postgres_scheme = "postgresql+psycopg"

    def install(self):
        self.append(self.jobs_file, OBSERVERS)
        self.run("flask", "db", "upgrade")

    def build(self):
        with mock.patch.dict(self.environment, DATABASE_URL="sqlite:///:memory:", LEASELIB_URL=""):
            assert "/reminders" in self.run("flask", "routes")

    def migrate(self):
        self.run("flask", "db", "migrate")
        assert len(list(self.folder.glob("migrations/versions/*.py"))) == 3, "an empty migration was generated"
        self.append("app.py", "class Tag(db.Model):\n    id = db.Column(db.Integer, primary_key=True)")
        assert "Detected added table 'tag'" in self.run("flask", "db", "migrate")
        assert "Running upgrade 0003" in self.run("flask", "db", "upgrade")

    def flush(self):
        self.run_in_application("db.drop_all(); db.create_all(); assert Reminder.query.count() == 0")

    def clear_cache(self):
        """Use Flask-Caching, whose key prefix makes even the store's own database safe."""
        url = self.environment.get("LEASELIB_URL") or self.environment["CACHE_URL"]
        config = {"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url}
        self.run_in_application(
            f"from flask_caching import Cache; cache = Cache(app, config={config})\n"
            "assert cache.set('a', 1) and cache.clear() and cache.get('a') is None"
        )

    def run_tests(self):
        assert "9 passed" in self.run("pytest")

    def run_in_application(self, code):
        self.write("chore.py", f"from app import *\napp = create_app()\napp.app_context().push()\n{code}")
        self.run("chore.py")


class DjangoExample(Example):
    name = "django"
    program, jobs_file = "manage.py", "reminders/jobs.py"
    application = "website.wsgi"
    postgres_scheme = "postgresql"

    def install(self):
        self.append(self.jobs_file, f"jobs = scheduler\n{OBSERVERS}")
        assert "(leaselib." not in self.run("manage.py", "migrate")
        assert "No changes" in self.run("manage.py", "makemigrations", "--check")

    def build(self):
        with mock.patch.dict(self.environment, DATABASE_URL="", LEASELIB_URL="", CACHE_URL=""):
            assert "static files copied" in self.run("manage.py", "collectstatic", "--noinput")

    def migrate(self):
        self.append("reminders/models.py", "class Tag(models.Model):\n    id = models.IntegerField(primary_key=True)")
        self.run("manage.py", "makemigrations")
        assert "0004_tag... OK" in self.run("manage.py", "migrate")

    def flush(self):
        self.run("manage.py", "dumpdata", "--output", "data.json")
        self.run("manage.py", "flush", "--noinput")
        assert "Installed" in self.run("manage.py", "loaddata", "data.json")

    def clear_cache(self):
        assert self.request("/")[0] == 200
        self.run("manage.py", "shell", "-c", "from django.core.cache import cache; assert cache.clear()")

    def run_tests(self):
        assert "Ran 9 tests" in self.run("manage.py", "test")
        assert "9 passed" in self.run("pytest", "-p", "django", "--ds", "website.settings", "reminders/tests.py")
