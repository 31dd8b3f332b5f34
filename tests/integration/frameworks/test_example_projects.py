"""The example projects start as their pages say, and their jobs survive a project's chores."""

import asyncio
import email
import os
import re
import shlex
import signal
import subprocess
import threading
from collections import Counter
from datetime import timedelta

import pytest

from leaselib import At, Scheduler
from leaselib.testing import Simulation
from tests.docs import pages
from tests.support.hosts.example_projects import DjangoExample, FlaskExample
from tests.support.hosts.web import responds
from tests.support.servers.mail import smtp_server
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

DAY_S = 86400


@pytest.fixture(params=[FlaskExample, DjangoExample], ids=lambda example: example.name)
def example(request, tmp_path):
    return request.param(tmp_path / "project")


@pytest.fixture(params=["sqlite", "redis", "postgres"])
def example_store(request, example):
    example.environment.update(DASHBOARD_PASSWORD="sesame")
    with example.using_store(request.param) as store:
        yield store


def assert_successes_are_logged_once_with_times(example):
    (line,) = (line for line in example.log().splitlines() if f"success job={next(iter(example.reminders))}" in line)
    assert re.search(r"\d\d:\d\d:\d\d\S* INFO .*success job=", line)


def test_example_starts_with_one_command(example):
    command = pages.example(f"examples/{example.name}/README.md", "pip install", "shell").splitlines()[-1]
    del example.environment["SECRET_KEY"]
    with example.running(command.removeprefix("python ")):
        until(lambda: responds(example.port), "the server", 60)
        example.wait_until_sent(example.remind(0))
        example.wait_for_success("delete_sent_reminders")
        (password,) = re.findall(r"with the password (\S+)", example.log())
        assert [example.request("/jobs/", password=word)[0] for word in ("", "None", "wrong")] == [401] * 3
        assert "delete_sent_reminders" in example.request("/jobs/", password=password)[1]
        assert example.request("/reminders", "seconds=1")[0] == 400
    assert_successes_are_logged_once_with_times(example)


def test_manuals_test_of_a_view_passes(tmp_path):
    example = FlaskExample(tmp_path / "project")
    example.write("conftest.py", pages.example("testing.md", "# conftest.py\npytest_plugins"))
    example.append("test_app.py", pages.example("testing.md", "# test_app.py"))
    assert "10 passed" in example.run("pytest")
    assert f"starts on {Simulation(Scheduler('memory://')).now.date()}" in pages.read("testing.md")


def interrupt_a_run(example, store, job, interrupt):
    """Call `interrupt` with the ID of a worker that is running a job, and wait until another one has completed it."""

    def workers():
        return [int(file.suffix[1:]) for file in example.folder.glob(f"{job}.*")]

    store.put_job(job, "hold", At(store.now()))
    interrupt(until(workers, "the first attempt", 60)[0])
    until(lambda: len(workers()) > 1, "another worker to continue the run", 60)
    example.write(f"{job}-may-end", "")
    assert example.wait_for_success(job).attempt > 1


def test_jobs_survive_chores(example, example_store):
    store = example_store
    example.build()
    assert not [*example.folder.glob("db.sqlite3*"), *example.folder.glob("jobs.db*")]
    example.install()
    with example.running(
        "gunicorn", "--workers", "2", "--bind", f"127.0.0.1:{example.port}", example.application
    ) as server:
        until(lambda: len(example.started_pids()) == 2 and responds(example.port), "two workers", 60)
        assert [example.request("/jobs/", password=word)[0] for word in ("", "wrong", "sesame")] == [401, 401, 200]

        def reload():
            interrupt_a_run(example, store, "reloaded", lambda _: server.send_signal(signal.SIGHUP))

        def kill_worker():
            interrupt_a_run(example, store, "killed", lambda pid: os.kill(pid, signal.SIGKILL))

        # No reminder is due during the flush, because its handler needs the table.
        flushed = example.remind(DAY_S)
        example.flush()
        waiting = [flushed]
        for chore in (example.migrate, example.clear_cache, example.run_tests, reload, kill_worker):
            waiting.append(example.remind(DAY_S))
            for seconds in (0, 1, 2):
                example.remind(seconds)
            chore()

        assert {job.name for job in store.find_jobs(handler="remind")} == set(example.reminders)
        assert not store.status(["delete_sent_reminders"])[0].paused, "the project's tests paused the real job"
        end = store.now()
        for job in waiting:
            store.put_job(job, "remind", At(end), kwargs=store.get_job(job).kwargs)
        example.wait_for_success(flushed)
        for job in example.reminders.keys() - {flushed}:
            example.wait_until_sent(job)
        until(lambda: any(run.slot > end and run.status == "success" for run in store.runs("tick")), "a later tick")

    assert {len(store.runs(job)) for job in example.reminders} == {1}
    successes = Counter((example.folder / "successes.txt").read_text().splitlines())
    assert set(successes.values()) == {1}, successes.most_common(5)


class Mailbox:
    """An aiosmtpd handler. It always accepts alerts, but can refuse or hold the messages that jobs send."""

    def __init__(self):
        self.alerts, self.work = [], []
        self.missing_headers = set()
        self.refuses = False
        self.holding, self.released = threading.Event(), threading.Event()

    async def handle_DATA(self, _server, _session, envelope):
        message = email.message_from_bytes(envelope.content)
        self.missing_headers.update(name for name in ("From", "Date", "Message-ID") if not message[name])
        subject, body = message["Subject"], message.get_payload(decode=True).decode().strip()
        if not subject.startswith(("Reminder", "Report")):
            self.alerts.append((subject, body))
            return "250 OK"
        if self.refuses:
            return "451 Try again later"
        self.holding.set()
        await asyncio.to_thread(self.released.wait, 60)
        self.work.append(body if subject == "Reminder" else subject)
        return "250 OK"


@pytest.fixture
def mailbox(example):
    with smtp_server(Mailbox()) as server:
        example.environment.update(SMTP_HOST=server.hostname, SMTP_PORT=str(server.port))
        yield server.handler


@pytest.mark.timeout(400)
def test_work_is_done_once_through_a_failure_a_deploy_and_a_repair(example, example_store, mailbox):
    store = example_store
    # At any time of day, one report is due and the next is far off. The retries take seconds instead of minutes.
    report_slot = store.now() - timedelta(hours=2)
    code = (example.folder / example.jobs_file).read_text().replace("hour=4", f"hour={report_slot.hour}")
    example.write(example.jobs_file, code.replace('tries=10, delay="1min"', "tries=5, delay=0.2"))

    def statuses(job):
        return [run.status for run in store.runs(job)]

    def suggested_repairs():
        output = example.run(example.program, "leaselib", "failures")
        return re.findall(r"`([^`\n]* rerun [^`\n]*)`", output)

    def paste(command):
        return subprocess.check_output(shlex.split(command), cwd=example.folder, env=example.environment, text=True)

    with example.process("release") as release:
        assert release.wait(60) == 0
    with example.process("web") as web:
        until(lambda: responds(example.port), "the web server", 60)
        mailbox.refuses = True
        failing = [example.remind(0) for _ in range(5)]
        with example.process("worker") as old_worker:
            until(lambda: all(statuses(job) == ["failed"] * 5 for job in failing), "the last tries", 90)
            assert statuses("nightly-report") == ["failed"]
            mailbox.refuses = False
            in_flight = example.remind(0)
            assert mailbox.holding.wait(60)
            old_worker.terminate()
            until(lambda: "Stopping. Waiting" in example.output(), "the worker to wait for the reminder")
            mailbox.released.set()
            old_worker.wait(60)
        web.send_signal(signal.SIGHUP)
        between_workers = example.remind(0)
        with example.process("worker") as new_worker:
            example.wait_until_sent(between_workers)
            assert mailbox.work == [example.reminders[in_flight], example.reminders[between_workers]]
            repair = suggested_repairs()[0]
            assert repair.endswith("leaselib rerun --missing")
            assert "leaselib rerun --missing`" in pages.read(f"examples/{example.name}/README.md")
            plan = paste(f"{repair} --dry-run")
            assert all(name in plan for name in ("remind", "nightly-report"))
            assert statuses("nightly-report") == ["failed"]
            paste(repair)
            assert {statuses(job)[0] for job in [*failing, "nightly-report"]} == {"success"}
            assert suggested_repairs() == []
            paste(repair)  # The mailbox shows below that this repeats nothing.

    report = f"Report for {report_slot.date() - timedelta(days=1)}"
    assert Counter(mailbox.work) == Counter([report, *example.reminders.values()])
    assert mailbox.missing_headers == set()
    assert {len(statuses(job)) for job in failing} == {6}
    assert example.started_pids() == {old_worker.pid, new_worker.pid}
    assert sorted(subject for subject, _ in mailbox.alerts) == [
        "nightly-report failed (SMTPDataError)",
        "remind failed (SMTPDataError)",
    ]
    assert_successes_are_logged_once_with_times(example)
    assert all("Traceback" in body for _, body in mailbox.alerts)
