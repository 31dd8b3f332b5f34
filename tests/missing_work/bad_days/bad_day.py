"""A seeded bad day of a small Flask application, judged by the work that its functions have done.

The application has a report for each slot, an incremental export, and reminders that retry as the manual shows. After
outages, downtimes, extra runs and cancellations, an operator runs the repairs that the commands suggest.

To replay a day with its output, run `python -m tests.missing_work.bad_days.bad_day SEED`.
This file uses only public names, so that it also runs on earlier releases.
"""

import itertools
import logging
import random
import re
import shlex
import sys
from collections import Counter
from contextlib import contextmanager
from datetime import timedelta
from types import SimpleNamespace

from flask import Flask

from leaselib import At, Every, RunContext, __version__, overview
from leaselib.integrations.flask import Jobs
from leaselib.testing import Simulation
from tests.docs import pages

INTERVAL = timedelta(minutes=1)
HISTORY_SIZE = 20
"""Small enough that each day trims. A job keeps no more failures than this, so the report fails no more often."""
MAX_TRIES = 3
STEPS = 24
MAX_REPAIR_ROUNDS = 8
USAGE_ERROR = 2
if __version__.startswith("0.5"):  # A test plays these days on that release, which has no `--missing`.
    REPAIRS = ["--failed --detach", "--all-failures --detach", "--lost --detach", "--lost --follow --yes"]
else:
    REPAIRS = ["--missing --yes --detach", "--missing --yes", "report --missing --yes", "--missing --yes --error down"]


class Application:
    """The three jobs, and the work that they have done."""

    def __init__(self, *, stored):
        self.reports = Counter()
        self.periods = []
        self.reminders = {}
        self.is_broken = False
        self.jobs_to_cancel = set()
        self.cancelled = set()
        self._failed_reports = 0
        self._contexts = {}
        self._stored = stored

        self.flask = Flask(__name__)
        self.flask.config.update(LEASELIB_URL="memory://", LEASELIB_HISTORY_SIZE=HISTORY_SIZE)
        self.flask.config["LEASELIB_AROUND"] = self._note_context
        if hasattr(RunContext, "retry_later"):  # The manual's recipe, which is used below, names this queue.
            self.flask.config["LEASELIB_QUEUES"] = {"mail": {"concurrency": 4}}
        Jobs(self.flask)
        self.scheduler = scheduler = self.flask.extensions["leaselib"]
        if hasattr(RunContext, "retry_later"):
            self.add_reminder = self._install_reminder_recipe()
        else:
            self.add_reminder = self._install_reminder_of_earlier_releases()
        for function, options in ((self.report, {}), (self.export, {"covers_missed": True})):
            if stored:
                scheduler.handler(function.__name__, **options)(function)
            else:
                scheduler.every(INTERVAL, **options)(function)

    def put_recurring_jobs(self):
        for name in ("report", "export") if self._stored else ():
            self.scheduler.put_job(name, name, Every(INTERVAL))

    def _call_service(self, ctx):
        if ctx.job in self.jobs_to_cancel:
            self.jobs_to_cancel.remove(ctx.job)
            self.cancelled.add((ctx.job, ctx.slot))
            self.scheduler.store.cancel(ctx.job)
            ctx.sleep(20)
        if self.is_broken:
            raise ConnectionError("The service is down.")

    def report(self, ctx):
        if self._failed_reports < HISTORY_SIZE:
            self._failed_reports += self.is_broken or ctx.job in self.jobs_to_cancel
            self._call_service(ctx)
        self.reports[ctx.slot] += 1

    def export(self, ctx):
        since = ctx.previous and ctx.previous.slot
        ctx.sleep(2)
        self._call_service(ctx)
        self.periods.append((since, ctx.slot))

    def _install_reminder_recipe(self):
        """Run the manual's code, but without its flag against sending twice, which would hide a repetition."""
        shop = SimpleNamespace(is_waiting=lambda _: True, send_reminder=self._send_reminder, mark_sent=lambda _: None)
        names = {"scheduler": self.scheduler, "shop": shop}
        exec(pages.example("recipes.md", "def add_reminder").partition("@scheduler.handler")[0], names)
        exec(pages.example("retry-blocks.md", "def remind").replace("tries=5", f"tries={MAX_TRIES}"), names)
        return names["add_reminder"]

    def _install_reminder_of_earlier_releases(self):
        """Retry without `ctx.retry_later()`: the handler stores its own job again."""
        scheduler = self.scheduler

        def add_reminder(number, when, tries=0):
            scheduler.put_job(f"remind:{number}", "remind", At(when), kwargs={"number": number, "tries": tries})

        @scheduler.handler("remind")
        def remind(number, tries):
            try:
                self._send_reminder(number)
            except Exception:
                if tries + 1 < MAX_TRIES:
                    add_reminder(number, scheduler.store.now() + timedelta(minutes=2**tries), tries + 1)
                raise

        return add_reminder

    def _send_reminder(self, number):
        self._call_service(self._contexts[f"remind:{number}"])
        self.reminders[f"remind:{number}"] += 1

    @contextmanager
    def _note_context(self, ctx):
        self._contexts[ctx.job] = ctx
        yield


class Day:
    """What happens to the application, and what its operator does."""

    application = Application

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.app = self.application(stored=seed % 2 == 1)
        self._instance_count = self.random.choice([1, 2])
        self._runners = (f"instance-{number}" for number in itertools.count(1))
        self.simulation = Simulation(self.app.scheduler, instances=self._instance_count, raise_errors=False)

    def command(self, *words):
        result = self.app.flask.test_cli_runner().invoke(args=["leaselib", *words], catch_exceptions=False)
        print(f"{self.simulation.now:%H:%M:%S} $", *words, f"\n{result.output}")
        assert result.exit_code != USAGE_ERROR, result.output
        return " ".join(result.output.split())

    def switch_service(self):
        self.app.is_broken = not self.app.is_broken

    def downtime(self):
        for runner in itertools.islice(self._runners, self._instance_count):
            self.simulation.kill(runner)
        self.simulation.advance(minutes=self.random.uniform(1, 12))
        for _ in range(self._instance_count):
            self.simulation.start()

    def new_reminder(self):
        number = len(self.app.reminders)
        self.app.reminders[f"remind:{number}"] = 0
        self.app.add_reminder(number, self.simulation.now + timedelta(seconds=3))

    def cancellation(self):
        self.app.jobs_to_cancel.add(self.random.choice(["report", "export", *list(self.app.reminders)[-1:]]))

    def extra_run(self):
        """Try a recurring job, or a reminder that has given up. An extra run of any other one would repeat it."""
        given_up = [job.name for job in overview(self.simulation.store) if job.finished and job.failed]
        self.command("run", self.random.choice(["report", "export", *given_up]), "--detach")

    def early_repair(self):
        single_reruns = [f"{job} --detach" for job in ("report", "export", *self.app.reminders)]
        self.command("rerun", *self.random.choice([*REPAIRS, *single_reruns]).split())

    def follow_advice(self):
        """Queue a repair, then run each suggested rerun. Return whether the suggestions have ended."""
        output = self.command("rerun", *REPAIRS[0].split())
        for _ in range(MAX_REPAIR_ROUNDS):
            self.simulation.advance(seconds=20)
            output += self.command("status") + self.command("failures")
            suggestions = re.findall(r"`[^`]*leaselib rerun ([^`]*)`", output)
            suggestions += re.findall(r"Rerun them with (--[\w-]+)", output)
            if not suggestions:
                return True
            output = "".join(self.command("rerun", *shlex.split(words)) for words in dict.fromkeys(suggestions))
        return False

    def steps(self):
        common = [self.switch_service, self.new_reminder, self.extra_run, self.early_repair]
        return [*common, *common, self.downtime, self.cancellation]

    def play(self):
        """Return what was done too often or not at all."""
        app = self.app
        with self.simulation as simulation:
            app.put_recurring_jobs()
            simulation.advance(seconds=70)
            for step in self.random.choices(self.steps(), k=STEPS):
                step()
                simulation.advance(seconds=self.random.choice([0, 1, 7, 45, 200]))
            app.is_broken = False
            app.jobs_to_cancel.clear()
            simulation.advance(minutes=self.random.choice([0, 3, HISTORY_SIZE + 2]))
            extra_reports = self._extra_reports()
            has_ended = self.follow_advice()
            simulation.advance(minutes=3)  # The last waiting try, or a run that is being cancelled, ends.
            has_ended &= self.follow_advice()
            problems = self._count_work() | {
                "advice without end": not has_ended,
                "extra run repeated": self._extra_reports() > extra_reports,
                "still failed": {
                    job.name for job in overview(simulation.store) if job.failed or self._has_lost_work(job)
                }
                - self._cancelled_reminders(),
            }
        return {problem: details for problem, details in problems.items() if details}

    def _has_lost_work(self, job):
        """Ignore a slot whose run was cancelled. It stays listed until an operator names it."""
        return any(lost.first != lost.last or (job.name, lost.first) not in self.app.cancelled for lost in job.lost)

    def _cancelled_reminders(self):
        return {job for job, _ in self.app.cancelled if job in self.app.reminders}

    def _extra_reports(self):
        return sum(count for slot, count in self.app.reports.items() if Every(INTERVAL).latest(slot) != slot)

    def _count_work(self):
        app = self.app
        first = min(app.reports)
        slots = [first + number * INTERVAL for number in range((self.simulation.now - first) // INTERVAL)]
        cancelled = {slot for job, slot in app.cancelled if job == "report"}
        skips = [event for event in self.simulation.events if (event.job, event.reason) == ("report", "overlap")]
        return {
            "report repeated": [slot for slot, count in app.reports.items() if count > 1],
            "report missing": set(slots) - set(app.reports) - {event.slot for event in skips} - cancelled,
            "period repeated": [new for old, new in itertools.pairwise(app.periods) if not new[0] or new[0] < old[1]],
            "period missing": app.periods[-1][1] < slots[-1]
            or [new for old, new in itertools.pairwise(app.periods) if new[0] and new[0] > old[1]],
            "reminder repeated": [name for name, count in app.reminders.items() if count > 1],
            "reminder missing": {name for name, count in app.reminders.items() if count == 0}
            - self._cancelled_reminders(),
        }


if __name__ == "__main__":
    logging.disable()
    for argument in sys.argv[1:]:
        print(f"Seed {argument}:", Day(int(argument)).play())
