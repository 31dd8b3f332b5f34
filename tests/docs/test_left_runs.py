"""Troubleshooting's steps do the work of a run that a restart has left exactly once."""

import re
from datetime import datetime, timedelta, timezone

import pytest

from leaselib import Every, Scheduler
from leaselib.cli import run_command
from leaselib.testing import Simulation
from tests.docs import pages
from tests.system.backups.manual import steps_of

SLOT = datetime(2031, 3, 4, 3, tzinfo=timezone.utc)
EXTRA_SLOT = SLOT + timedelta(minutes=5)
NEWER_SLOT = SLOT + timedelta(minutes=10)

STEPS = steps_of("A crashed run was not taken over", "troubleshooting.md")
REPAIR, SHOW_RUNS, RERUN_SLOT = (span for span in pages.code_spans("".join(STEPS)) if span.startswith("leaselib "))


class Site:
    """One instance with a job that is due every ten minutes. The instance ends during the run of `left_slot`."""

    def __init__(self, capsys, left_slot, ending, options):
        self.done = []
        self._capsys, self._left_slot, self._ending = capsys, left_slot, ending
        self.scheduler = Scheduler("memory://")
        self.scheduler.add(self.report, Every(minutes=10, start=SLOT), name="report", **options)
        self.simulation = Simulation(self.scheduler, at=SLOT - timedelta(seconds=10))

    def report(self, ctx):
        if ctx.slot == self._left_slot and self.simulation.now < NEWER_SLOT:
            if self._ending == "crash":
                self.simulation.kill()
            self.scheduler.stop()
        ctx.sleep(5)
        self.done.append(ctx.slot)

    def leave_run(self, seconds_late):
        self.simulation.advance_to(EXTRA_SLOT)
        if self._left_slot == EXTRA_SLOT:
            self.scheduler.run_now("report")
        self.simulation.advance_to(NEWER_SLOT + timedelta(seconds=seconds_late))
        self.simulation.start()
        self.simulation.advance(15)
        assert self._left_slot not in self.done

    def command(self, line, exit_code=0):
        line = line.replace("URL JOB", "report").replace("SLOT", self._left_slot.isoformat())
        assert run_command(line.split()[1:], "sqlite:///jobs.db", self.simulation.store) == exit_code
        return self._capsys.readouterr().out

    def follow_steps(self):
        self.command(REPAIR)
        self.follow_steps_after_the_repair()

    def follow_steps_after_the_repair(self):
        row = re.search(rf"(?m)^{self._left_slot:%H:%M:%S}Z +(\w+).*\n( +rerun as)?", self.command(SHOW_RUNS))
        state, has_rerun = row.groups()
        if state in ("success", "running") or has_rerun:
            return
        if self._left_slot == EXTRA_SLOT and state == "interrupted":
            self.command(RERUN_SLOT.removesuffix(" --missing"))
        else:
            self.command(RERUN_SLOT)


each_run = pytest.mark.parametrize("left_slot", [SLOT, EXTRA_SLOT], ids=["scheduled", "extra"])


@each_run
@pytest.mark.parametrize("ending", ["crash", "stop"])
@pytest.mark.parametrize("options", [{}, {"catch_up": 0}], ids=["defaults", "no catch-up"])
@pytest.mark.parametrize("seconds_late", [5, 330])
def test_steps_do_the_work_once_even_if_they_are_repeated(capsys, left_slot, ending, options, seconds_late):
    site = Site(capsys, left_slot, ending, options)
    with site.simulation:
        site.leave_run(seconds_late)
        site.follow_steps()
        assert site.done.count(left_slot) == 1

        site.simulation.advance(minutes=2)
        site.follow_steps()
        assert sorted(site.done) == sorted({SLOT, left_slot, NEWER_SLOT})


@each_run
def test_steps_do_the_work_after_the_newer_slot_is_dismissed(capsys, left_slot):
    site = Site(capsys, left_slot, "crash", {})
    with site.simulation:
        site.leave_run(seconds_late=330)
        site.command("leaselib dismiss URL JOB")
        site.follow_steps()
        assert site.done == sorted({SLOT, left_slot})


@each_run
def test_rerun_by_slot_is_refused_if_the_run_has_succeeded_since_it_was_looked_up(capsys, left_slot):
    site = Site(capsys, left_slot, "crash", {"catch_up": 0})
    with site.simulation:
        site.leave_run(seconds_late=330)
        site.command(REPAIR)
        site.command(RERUN_SLOT, exit_code=1)
        assert site.done.count(left_slot) == 1


@each_run
def test_steps_do_the_work_if_the_next_run_starts_after_the_repair(capsys, left_slot):
    site = Site(capsys, left_slot, "crash", {"catch_up": 0})
    with site.simulation:
        site.leave_run(seconds_late=5)
        assert "No failed or lost slots" in site.command(REPAIR)
        site.simulation.advance(minutes=10)
        site.follow_steps_after_the_repair()
        assert site.done.count(left_slot) == 1
