"""The commands that messages suggest must work as they are printed."""

import ast
import os
import re
import shlex
import subprocess
import sys
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

import leaselib
from leaselib import Every, SQLiteStore
from leaselib._util.suggestions import invoked_as, suggest_command
from leaselib.cli._invocation import current_invocation
from leaselib.cli._parser import parse_arguments
from tests.support.cli import ShiftedClock, TerminalInput
from tests.support.fast_polling import override_timing
from tests.support.waiting import until

PACKAGE = Path(leaselib.__file__).parent
SCRIPTS = Path(sys.executable).parent
FLASK_APP = """
from flask import Flask
from leaselib.integrations.flask import Jobs

app = Flask(__name__)
app.config["LEASELIB_URL"] = {url!r}
Jobs(app)
"""
DJANGO_SETTINGS = """
INSTALLED_APPS = ["leaselib.integrations.django"]
LEASELIB = dict(URL={url!r})
"""
MANAGE_PY = "from django.core.management import execute_from_command_line\nexecute_from_command_line()"


def suggested(text):
    commands = re.findall("`(.*?)`", text, re.DOTALL)
    assert commands, text
    return commands


@pytest.fixture
def job():
    return "sync"


@pytest.fixture
def url(tmp_path, job):
    """Return a URL that needs quotes, of a store whose paused job has lost three slots."""
    clock = ShiftedClock()
    with closing(SQLiteStore(tmp_path / "my jobs.db", namespace="shop", clock=clock)) as store:
        first = store.now().replace(microsecond=0) - timedelta(hours=2.5)
        with clock.frozen(ago=3 * 3600):
            store.put_job(job, "sync", Every(hours=1, start=first))
        store.pause(job)
    return f"sqlite:///{tmp_path}/my jobs.db?namespace=shop"


@pytest.fixture
def paste(cli):
    """Return a function that runs each command that a result suggests."""

    def run(result):
        for command in suggested(result.out + result.err):
            assert "\n" not in command
            program, *arguments = shlex.split(command)
            pasted = cli(*arguments)
            assert (program, pasted.code) == ("leaselib", 0), (command, pasted)

    return run


@pytest.mark.parametrize("width", [None, 40])
def test_commands_for_lost_slots(cli, paste, url, set_terminal_width, width):
    set_terminal_width(width)
    paste(cli("status", url))
    assert "No jobs found" in cli("status", url, "--lost").out


def test_commands_in_the_log_work_in_another_directory(cli, tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    clock = ShiftedClock()
    with closing(SQLiteStore("my jobs.db", namespace="shop", clock=clock)) as store:
        first = store.now().replace(microsecond=0) - timedelta(hours=2.5)
        with clock.frozen(ago=3 * 3600):
            store.put_job("sync", "sync", Every(hours=1, start=first))
    scheduler = leaselib.Scheduler("sqlite:///my jobs.db?namespace=shop")
    scheduler.handler("sync")(lambda: None)
    with scheduler:
        until(lambda: "slots are lost" in caplog.text, "the warning")
    monkeypatch.chdir(tmp_path.parent)
    rerun, dismiss = (cli(*shlex.split(command)[1:]) for command in suggested(caplog.text))
    assert "Queued 3 reruns" in rerun.out
    assert dismiss.code == 0


@pytest.mark.parametrize("name", ["a b", "a?b#c", "50%25", "a&namespace=b", "a:b@c", "größe", "\udcff", "it's'"])
def test_url_in_the_log_names_the_same_sqlite_store(tmp_path, name):
    store = SQLiteStore(tmp_path / name, namespace="a&b c")
    assert repr(leaselib.open_store(store._command_url)) == repr(store)


@pytest.mark.parametrize("scheme", ["redis", "postgresql"])
def test_log_shows_a_server_url_unless_it_has_a_password(scheme):
    public = f"{scheme}://localhost/0?namespace=shop"
    assert leaselib.open_store(public)._command_url == public
    for secret in (f"{scheme}://ann:s3cret@localhost/0", f"{public}&password=s3cret"):
        assert leaselib.open_store(secret)._command_url == "URL"


@pytest.mark.long_except(job=["sync"])
@pytest.mark.parametrize("job", ["sync", "--json"])
def test_commands_below_the_history(cli, paste, url, job):
    slots = []
    scheduler = leaselib.Scheduler(url)
    override_timing(scheduler, action_poll_interval_ms=50)
    scheduler.handler("sync")(lambda ctx: slots.append(ctx.slot))
    with scheduler:
        until(scheduler.store.instances, "the instance to register")
        paste(cli("runs", url, "--", job))
    assert len(slots) == 1


@pytest.mark.parametrize("job", ["sync", "Ann's $HOME; *", "--json", "https://example.com/feed"])
@pytest.mark.parametrize("variable", ["this store", "another store"])
def test_command_in_an_error_keeps_the_job_and_the_namespace(cli, paste, url, job, variable, monkeypatch):
    monkeypatch.setenv("LEASELIB_URL", url if variable == "this store" else url.partition("?")[0])
    paste(cli("dismiss", url, "--", job, "2020-01-01T00:00Z"))


def test_commands_after_export_and_delete(cli, paste, db, monkeypatch):
    db.add_run("in code")
    db.add_run("stored", "running")
    db.store.put_job("stored", "sync", Every(hours=1))
    paste(cli("export", db.url))
    monkeypatch.setattr(sys, "stdin", TerminalInput("yes\n"))
    for job in ("stored", "in code"):
        paste(cli("delete", db.url, job))
    assert "cancelled" in db.store.runs("stored")[0].error
    assert db.store.runs("in code") == []


@pytest.mark.parametrize(
    "secret_url",
    [
        "redis://:s3cret@localhost/0",
        "redis://ann:s3cret?db=1@localhost",
        "redis://localhost?namespace=shop&password=s3cret",
        "redis://localhost?namespace=shop;password=s3cret",
        "postgresql://ann@localhost/shop?sslpassword=s3cret",
        "host=localhost password=s3cret",
    ],
)
def test_url_with_a_password_is_never_shown(secret_url, monkeypatch):
    for variable, expected in (("", "`leaselib runs URL sync`"), (secret_url, "`leaselib runs sync`")):
        monkeypatch.setenv("LEASELIB_URL", variable)
        with invoked_as(current_invocation(secret_url, variable, ())):
            assert suggest_command("runs", "sync") == expected


@pytest.mark.system
@pytest.mark.long
@pytest.mark.parametrize("is_activated", [True, False])
@pytest.mark.parametrize(
    "typed",
    [
        "leaselib status {url}",
        "python -m leaselib status {url}",
        "flask --app shop leaselib status",
        "python manage.py leaselib status --settings production",
    ],
)
def test_commands_work_in_the_shell_that_printed_them(tmp_path, url, typed, is_activated):
    for name, text in {"shop.py": FLASK_APP, "production.py": DJANGO_SETTINGS, "manage.py": MANAGE_PY}.items():
        (tmp_path / name).write_text(text.format(url=url))
    environment = os.environ | {"PATH": str(SCRIPTS if is_activated else tmp_path)}

    def shell(command):
        options = {"cwd": tmp_path, "env": environment, "stdin": subprocess.DEVNULL}
        return subprocess.check_output(["/bin/sh", "-c", command], text=True, **options)

    folder = "" if is_activated else f"{shlex.quote(str(SCRIPTS))}/"
    commands = suggested(shell(folder + typed.format(url=shlex.quote(url))))
    assert "Queued 3 reruns" in shell(next(command for command in commands if " rerun " in command))


def test_every_command_in_the_source_is_complete():
    sources = [text for path in PACKAGE.rglob("*.py") if "suggest_command(" in (text := path.read_text())]
    nodes = (node for source in sources for node in ast.walk(ast.parse(source)))
    calls = [node for node in nodes if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "suggest_command"]
    assert calls
    for call in calls:
        command, *names = call.args
        (text,) = suggested(suggest_command(command.value, *["name"] * len(names)))
        assert parse_arguments(shlex.split(text)[1:], None).url == "URL"


def test_no_hint_installs_leaselib_from_an_index():
    assert [path for path in PACKAGE.rglob("*.py") if re.search(r"leaselib\[\w", path.read_text())] == []
