"""Alerts, `status`, the dashboard, the Prometheus rules and the manual give the same advice, and it gets work done."""

import re
import shlex
from datetime import timedelta
from pathlib import Path

import pytest

from leaselib import At, Every, Scheduler, integrations
from leaselib._monitoring import remedies, survey
from leaselib.cli import run_command
from leaselib.dashboard import dashboard
from leaselib.testing import Simulation
from tests.docs import pages
from tests.support.dashboard import allow_all, fetch
from tests.support.job_records import START

HOUR = timedelta(hours=1)


def rule(name):
    """Return the description of a Prometheus rule."""
    rules = Path(integrations.__file__).with_name("prometheus_alerts.yml").read_text()
    description = re.search(rf"(?s)alert: {name}\n.*?description: (?:>-)?(.*?)\n\n", rules)[1]
    return " ".join(description.split())


def section(page, heading):
    return pages.read(page).split(f"## {heading}\n")[1].split("\n#")[0]


def with_linked_steps(text):
    """Append the section on recovering from a hang, if the text links to it."""
    has_link = "hung-calls.md#recovering-from-a-hang" in text
    return text + section("hung-calls.md", "Recovering from a hang") if has_link else text


class Site:
    """An application whose job `report` records its slot, unless `fault` is set."""

    def __init__(self, capsys, path):
        self.url = f"sqlite:///{path}/jobs.db"
        self.scheduler = Scheduler(self.url, max_workers=6)
        self.capsys = capsys
        self.fault = None
        self.done, self.alerts = [], {}
        self.scheduler.on_problem(self.alerts.__setitem__)

    def report(self, ctx):
        if self.fault is not None:
            self.fault(ctx)
        self.done.append(ctx.slot)

    def add_report(self, origin, period=HOUR):
        """Schedule the report for an hour after `START`, and from then on periodically unless it is a one-off."""
        if origin == "code":
            self.scheduler.add(self.report, Every(period, start=START + HOUR), name="report")
            return
        self.scheduler.handler("report", replace=True)(self.report)
        if origin == "enqueue":
            self.scheduler.enqueue("report", delay=HOUR)
        else:
            self.scheduler.put_job("report:1", "report", Every(period, start=START + HOUR))

    def command(self, line):
        self.capsys.readouterr()
        words = [word for word in shlex.split(line) if word not in ("URL", self.url, "memory://")]
        assert run_command(words, self.url, self.scheduler.store) == 0
        return " ".join(self.capsys.readouterr().out.split())

    def page(self, url="/"):
        return fetch(dashboard(self.scheduler.store, authorize=allow_all), url).text

    def run_commands(self, advice):
        """Run the commands of a text, except those for work that is not wanted. Return their output."""
        commands = re.findall(r"`leaselib ((?!cancel|dismiss)[^`]+)`", advice)
        return " ".join(map(self.command, commands))


@pytest.fixture
def site(capsys, tmp_path):
    return Site(capsys, tmp_path)


@pytest.fixture
def simulation(site):
    with Simulation(site.scheduler, at=START, raise_errors=False) as simulation:
        yield simulation


@pytest.mark.parametrize(
    ("name", "parts"),
    [
        ("LeaselibRunFailed", [remedies.advise_repair()]),
        ("LeaselibSlotsLost", [remedies.advise_repair()]),
        (
            "LeaselibAttemptsExhausted",
            [remedies.NO_ATTEMPT_LEFT, remedies.RESTART_BEFORE_RERUN, remedies.advise_repair()],
        ),
        ("LeaselibBacklogGrowing", [remedies.BACKLOG]),
        ("LeaselibHandlerMissing", [remedies.NO_INSTANCE]),
        ("LeaselibJobBlocked", [remedies.STUCK_RUN, remedies.advise_after_restart(), remedies.LIMIT_RUNS]),
    ],
)
def test_prometheus_rule_ends_with_the_advice_of_the_source(name, parts):
    assert rule(name).rstrip('"').endswith(" ".join(parts))


@pytest.mark.parametrize("origin", ["code", "enqueue", "put_job"])
@pytest.mark.parametrize("name", ["LeaselibRunFailed", "LeaselibAttemptsExhausted"])
def test_commands_of_a_prometheus_rule_redo_a_failed_run(site, simulation, name, origin):
    site.add_report(origin)
    site.fault = lambda ctx: 1 / 0
    simulation.advance(minutes=61)
    site.fault = None
    output = site.run_commands(rule(name))
    assert site.done == [START + HOUR]
    assert name != "LeaselibRunFailed" or "ZeroDivisionError" in output


@pytest.mark.parametrize("origin", ["code", "put_job"])
def test_commands_of_the_prometheus_rule_redo_lost_slots(site, simulation, origin):
    site.add_report(origin)
    simulation.advance(minutes=1)
    site.scheduler.stop()
    simulation.advance(minutes=150)
    simulation.start()
    simulation.advance(minutes=1)
    site.run_commands(rule("LeaselibSlotsLost"))
    assert sorted(site.done) == [START + HOUR, START + 2 * HOUR]


@pytest.mark.slow
@pytest.mark.parametrize("origin", ["code", "put_job"])
@pytest.mark.parametrize("source", ["alert", "status", "job page", "rule", "monitoring", "troubleshooting"])
def test_advice_on_a_blocked_job_gets_the_stuck_slot_done_once(site, simulation, source, origin):
    job = "report" if origin == "code" else "report:1"
    advice = []

    def get_stuck(ctx):
        ctx.sleep(240)
        texts = {
            "alert": site.alerts["report is blocked by a long run"],
            "status": site.command("status"),
            "job page": site.page(f"/job?name={job}"),
            "rule": rule("LeaselibJobBlocked"),
            "monitoring": with_linked_steps(section("monitoring.md", "Blocked jobs")),
            "troubleshooting": with_linked_steps(section("troubleshooting.md", "A run is stuck")),
        }
        advice.append(texts[source])
        first_step = re.search("(?i)cancel|restart", advice[0])[0]
        if first_step.lower() == "cancel":
            site.command(f"cancel {job}")
        site.fault = None
        simulation.kill()
        ctx.check()

    site.add_report(origin, period=timedelta(seconds=10))
    site.fault = get_stuck
    simulation.advance(minutes=65)
    simulation.start()
    simulation.advance(minutes=1)
    # A view of the current state names the repair's command only once there is something to repair.
    site.run_commands(site.command("status") if source in ("status", "job page") else advice[0])
    assert site.done.count(START + HOUR) == 1


@pytest.mark.slow
def test_overdue_jobs_are_blamed_on_their_backlog_although_threads_are_free(site, simulation):
    site.scheduler.handler("report", max_workers=2)(site.report)
    site.fault = lambda ctx: ctx.sleep(10)
    site.scheduler.put_jobs((f"report:{number}", "report", At(START)) for number in range(60))
    simulation.advance(seconds=95)
    for text in (site.command("status"), site.page()):
        assert re.search(f"behind a backlog.* of their 6 threads. {remedies.BACKLOG} .*the store", text)

    before = len(site.done)
    site.scheduler.handler("report", max_workers=6, replace=True)(site.report)
    simulation.advance(seconds=95)
    assert len(site.done) - before > 2 * before > 0


@pytest.mark.slow
@pytest.mark.parametrize("waiting", [0, 20])
def test_many_enqueued_jobs_keep_their_row_and_raise_no_doubt(site, simulation, monkeypatch, waiting):
    monkeypatch.setattr(survey, "SAMPLE_LIMIT", 55)
    site.scheduler.handler("report")(site.report)
    for delay in [0] * 110 + [HOUR] * waiting:
        site.scheduler.enqueue("report", delay=delay)
    simulation.advance(minutes=1)
    for text in (site.command("status"), site.command("watch --count 1"), site.page()):
        assert re.search(f"report .*{waiting} stored jobs waiting", text)
        assert not re.search("too many jobs|--missing|repair", text)
    assert len(site.done) == 110


@pytest.mark.slow
def test_note_on_unread_jobs_leads_to_the_failure_of_a_recurring_one(site, simulation, monkeypatch):
    monkeypatch.setattr(survey, "SAMPLE_LIMIT", 55)
    site.add_report("put_job")
    site.fault = lambda ctx: 1 / 0
    simulation.advance(minutes=61)
    site.fault = None
    simulation.advance(hours=1)
    site.scheduler.put_jobs((f"a:{number}", "report", At(START + 2.5 * HOUR)) for number in range(110))
    status = site.command("status")
    assert "report:1" not in status
    (dry_run,) = re.findall("`leaselib (rerun [^`]+)`", status)
    assert "rerun --missing --dry-run" in site.page()
    site.command(dry_run.replace("--dry-run", ""))
    assert site.done == [START + 2 * HOUR, START + HOUR]


@pytest.mark.parametrize("route", ["/?", "/upcoming?handler=report&", "/finished?handler=report&"])
def test_search_that_is_too_long_is_refused_and_a_shorter_one_finds_the_job(site, route):
    body = "é" * 3_000  # In an address, each takes six characters.
    site.scheduler.put_job("report:1", "report", At(site.scheduler.store.now() + HOUR), kwargs={"body": body, "id": 7})
    response = fetch(dashboard(site.scheduler.store), f"{route}q=body%3D{'%C3%A9' * len(body)}")
    assert response.status == 414
    assert "Search for a shorter argument" in response.text
    assert "report:1" in site.page("/upcoming?handler=report&q=id%3D7")
