"""Troubleshooting's steps do the work of a run that a restart has left exactly once."""

import re
from datetime import UTC, datetime, timedelta

import pytest

from leaselib import Every, Scheduler
from leaselib.cli import run_command
from leaselib.testing import Simulation
from tests.docs import pages

SLOT = datetime(2031, 3, 4, 3, tzinfo=UTC)
MANUAL_SLOT = SLOT + timedelta(minutes=5)
NEWER_SLOT = SLOT + timedelta(minutes=10)

ADVICE = pages.read("troubleshooting.md").split("## A crashed run was not taken over\n")[1].split("\n#")[0]
SHOW_RUNS, REPAIR, RERUN_SLOT, NEW_EXTRA_RUN = (
    span for span in pages.code_spans(ADVICE) if span.startswith("leaselib ")
)


class Site:
    """One instance with a job that mails a report every ten minutes. The instance ends during one run.

    Attributes:
        mails: The slot of each report that was sent, or "extra" for one outside the schedule.
        left_mail: The mail that the left run should have sent.
    """

    def __init__(self, capsys, kind, ending, options):
        self.mails = []
        self.left_mail = "extra" if kind == "extra" else SLOT
        self._capsys, self._kind, self._ending = capsys, kind, ending
        self._left_slot = None
        self.scheduler = Scheduler("memory://")
        self.scheduler.add(self.report, Every(minutes=10, start=SLOT), name="report", **options)
        self.simulation = Simulation(self.scheduler, at=SLOT - timedelta(seconds=10), raise_errors=False)

    def report(self, ctx):
        mail = "extra" if (ctx.slot - SLOT) % timedelta(minutes=10) else ctx.slot
        if self._kind == "rerun" and self.simulation.now < MANUAL_SLOT:
            raise OSError("The mail server is down.")
        if mail == self.left_mail and self.simulation.now < NEWER_SLOT:
            if self._ending == "crash":
                self.simulation.kill()
            self.scheduler.stop()
        ctx.sleep(5)
        self.mails.append(mail)

    def leave_run(self, seconds_late):
        self.simulation.advance_to(MANUAL_SLOT)
        if self._kind == "extra":
            self.scheduler.run_now("report")
        elif self._kind == "rerun":
            self.scheduler.rerun("report", SLOT)
        self.simulation.advance_to(NEWER_SLOT + timedelta(seconds=seconds_late))
        self.simulation.start()
        self.simulation.advance(15)
        assert self.left_mail not in self.mails
        (self._left_slot,) = re.findall(r"(?m)^(\S+Z) +(?:interrupted|expired|released)", self.command(SHOW_RUNS)[1])

    def command(self, line):
        """Return the exit code and the output."""
        words = line.replace("URL JOB", "report").split()[1:]
        words = [self._left_slot if word == "SLOT" else word for word in words]
        return run_command(words, "sqlite:///jobs.db", self.simulation.store), self._capsys.readouterr().out

    def follow_steps(self):
        assert self.command(REPAIR)[0] == 0
        self.follow_steps_after_the_repair()

    def follow_steps_after_the_repair(self):
        self.command(RERUN_SLOT)
        if self._kind == "extra" and "extra" not in self.mails:
            assert self.command(NEW_EXTRA_RUN)[0] == 0

    def assert_sent_once(self, *slots):
        """Check that the left run's mail and those of these slots were sent once each, and no others."""
        assert sorted(self.mails, key=str) == sorted({self.left_mail, *slots}, key=str)


each_run = pytest.mark.parametrize("kind", ["scheduled", "rerun", "extra"])


@each_run
@pytest.mark.parametrize("ending", ["crash", "stop"])
@pytest.mark.parametrize("options", [{}, {"catch_up": 0}], ids=["defaults", "no catch-up"])
@pytest.mark.parametrize("seconds_late", [5, 330])
def test_steps_send_the_mail_once_even_if_they_are_repeated(capsys, kind, ending, options, seconds_late):
    site = Site(capsys, kind, ending, options)
    with site.simulation:
        site.leave_run(seconds_late)
        site.follow_steps()
        assert site.mails.count(site.left_mail) == 1

        site.simulation.advance(minutes=2)
        site.follow_steps()
        site.assert_sent_once(SLOT, NEWER_SLOT)


@each_run
def test_steps_send_the_mail_after_the_newer_slot_is_dismissed(capsys, kind):
    site = Site(capsys, kind, "crash", {})
    with site.simulation:
        site.leave_run(seconds_late=330)
        assert site.command("leaselib dismiss URL JOB")[0] == 0
        site.follow_steps()
        site.assert_sent_once(SLOT)


@each_run
def test_second_step_is_refused_if_the_repair_has_continued_the_run(capsys, kind):
    site = Site(capsys, kind, "crash", {"catch_up": 0})
    with site.simulation:
        site.leave_run(seconds_late=330)
        assert site.command(REPAIR)[0] == 0
        assert site.command(RERUN_SLOT)[0] == 1
        assert site.mails.count(site.left_mail) == 1


@each_run
def test_steps_send_the_mail_if_the_next_run_starts_between_them(capsys, kind):
    site = Site(capsys, kind, "crash", {"catch_up": 0})
    with site.simulation:
        site.leave_run(seconds_late=5)
        site.command(REPAIR)
        assert kind == "rerun" or site.left_mail not in site.mails  # Only the rerun's slot is listed yet.
        site.simulation.advance(minutes=10)
        site.follow_steps_after_the_repair()
        assert site.mails.count(site.left_mail) == 1


def test_interrupted_extra_run_is_left_to_its_owner(capsys):
    site = Site(capsys, "extra", "crash", {})
    with site.simulation:
        site.leave_run(seconds_late=5)
        assert "No failed or lost slots" in site.command(REPAIR)[1]
        assert site.command(RERUN_SLOT)[0] == 1
        assert "extra" not in site.mails
