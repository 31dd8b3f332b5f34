"""A simulated application with one job, and the operator's commands."""

import json

from leaselib import Every, Scheduler, overview
from leaselib.cli import run_command
from leaselib.testing import Simulation


class Shop:
    """A job that runs every ten minutes, after a downtime that has cost it slots."""

    def __init__(self, stack, capsys, lost, kind="code", *, plain=False, **options):
        self.calls, self.duration = [], 0
        self.fails = lambda slot: False
        self._capsys = capsys
        function = (lambda shop: self._work(None)) if plain else (lambda ctx, shop: self._work(ctx.slot))
        self.scheduler = scheduler = Scheduler("memory://")
        if kind == "code":
            scheduler.add(function, Every(minutes=10), name="job", kwargs={"shop": 1}, **options)
        else:
            scheduler.handler("work", **options)(function)
        self.simulation = simulation = stack.enter_context(Simulation(scheduler, raise_errors=False))
        self.store = simulation.store
        if kind == "stored":
            scheduler.put_job("job", "work", Every(minutes=10), kwargs={"shop": 1})
        simulation.advance(minutes=17)
        scheduler.stop()
        simulation.advance(minutes=10 * lost)
        simulation.start()
        simulation.advance(seconds=10)
        self.calls.clear()

    def _work(self, slot):
        self.calls.append(slot)
        if self.duration:
            self.simulation.advance(self.duration)
        if self.fails(slot):
            raise ConnectionError("cancelled by the bank")

    def command(self, *words, code=0):
        assert run_command(list(words), "sqlite:///jobs.db", self.store) == code
        self.out, err = self._capsys.readouterr()
        return " ".join((self.out + err).split())

    def repair(self, *words, code=0):
        return self.command("rerun", "--missing", *words, code=code)

    def repair_as_json(self, *words):
        """Return the result without the lines of progress, which a slow machine adds to standard error."""
        self.repair("--json", *words)
        return json.loads(self.out)

    @property
    def view(self):
        (job,) = overview(self.store)
        return job

    @property
    def missing(self):
        job = self.view
        return len(job.failed_slots) + sum(lost.count for lost in job.lost)
