"""Type checkers catch misspelled event names and options, and accept correct code."""

import re
import subprocess
import sys

import pytest

from tests.support.programs import PROJECT_ROOT

pytestmark = [pytest.mark.slow, pytest.mark.system]

PROGRAM = """
from collections.abc import Callable
from leaselib import Event, Every, RunContext, Scheduler
from leaselib.integrations.django import scheduler as django_scheduler
from leaselib.integrations.flask import Jobs
from leaselib.testing import Simulation

scheduler = Scheduler("memory://")
jobs = Jobs()

@jobs.every(minutes=5, lease="1min", name="sync")
def sync(ctx: RunContext) -> int:
    return ctx.attempt

@jobs.on("failed")
@scheduler.on("lost")
@django_scheduler.on("overdue")
def alert(event: Event) -> bool:
    return event.name == "faild"  # mistake

jobs.cron("0 6 * * *", tz="Europe/Paris", max_attempts=2)(sync)
jobs.add(sync, Every(60), overlap="allow")

@jobs.handler
@jobs.handler(max_runtime=60, retention="1h")
@django_scheduler.handler
@scheduler.handler("export", max_workers=2, retention=3600)
def export(user: int) -> str:
    return str(user)

name: str = django_scheduler.enqueue(export, kwargs={"user": 42}, delay="10min", using="default", max_late=60)
if job := jobs.scheduler.view(name):
    print(job.state == "success", job.result, job.current_progress and job.current_progress.fraction)
    print(job.state == "done")  # mistake
    print(job.current_progress.fraction)  # mistake
scheduler.view(None)
scheduler.put_job("export:42", "export", Every(60), timeout=2)
Simulation(scheduler, export, "sync")

@scheduler.handler
def send(user: int, lang: str = "en") -> bool:
    return True

@jobs.handler(max_runtime=60)
def remind(ctx: RunContext, user: int) -> None: ...

@django_scheduler.handler("renamed")
def bill(run: RunContext, user: int) -> None: ...

@scheduler.handler
def render(context: dict[str, int]) -> None: ...

@scheduler.handler
def late(user: int, ctx: RunContext) -> None: ...

@scheduler.handler
def anything(value: object) -> None: ...

name = send.enqueue(42, lang="de")
name = send.using(delay="10min").using(max_late=60).enqueue(user=42)
print(remind.enqueue(42), remind.using(jitter=0).enqueue(42), bill.enqueue(42), render.enqueue({}), late.enqueue(42))
print(anything.enqueue(42), export.enqueue(42), send.__name__)
is_sent: bool = send(42)
callback: Callable[[int], bool] = send
mixed: list[Callable[..., object]] = [send, sync]
scheduler.add(send, Every(60), args=[42])

send.enqueue("42")  # mistake
send.enqueue()  # mistake
send.enqueue(42, delay=60)  # mistake
send.enqueue(42).state  # mistake
send.using(countdown=60)  # mistake
send.using(delay=60).enqueue(42, lang=1)  # mistake
remind.enqueue("42")  # mistake
remind.using(delay=60).enqueue()  # mistake
remind(42)  # mistake
bill.enqueue("42")  # mistake
render.enqueue()  # mistake
export("42")  # mistake
jobs.handler(max_runtim=60)  # mistake
scheduler.enqueue(export, user=42)  # mistake
scheduler.enqueue(export, covers_missed=True)  # mistake
scheduler.view(name).state  # mistake
sync("not a context")  # mistake
scheduler.on("faild")  # mistake
scheduler.on("faild", alert)  # mistake
django_scheduler.on("sucess")  # mistake
django_scheduler.every(minutes=5, leese=60)  # mistake
jobs.on("faild")  # mistake
jobs.every(minuts=5)  # mistake
jobs.every(minutes=5, overlap="alow")  # mistake
jobs.cron("0 6 * * *", timezone="UTC")  # mistake
jobs.add(sync, Every(60), max_atempts=2)  # mistake
"""


@pytest.mark.timeout(300)
def test_mypy_reports_exactly_the_mistakes(tmp_path):
    program = tmp_path / "program.py"
    program.write_text(PROGRAM, "utf-8")
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", f"--cache-dir={tmp_path}/cache", str(program)]
    result = subprocess.run(command, cwd=PROJECT_ROOT, capture_output=True, text=True, check=False)
    reported = {int(line) for line in re.findall(r"program\.py:(\d+): error", result.stdout)}
    mistakes = {number for number, line in enumerate(PROGRAM.splitlines(), start=1) if line.endswith("# mistake")}
    assert reported == mistakes, result.stdout + result.stderr
