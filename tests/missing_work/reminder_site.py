"""A simulated site with one reminder, which has three tries, at minutes 1, 11 and 31."""

from datetime import timedelta

from leaselib import At, Scheduler, overview
from leaselib._leases.requests import Finish, UpdateJobMetadata
from leaselib.cli import run_command
from leaselib.testing import Simulation

JOB = "remind:1"
MINUTE = timedelta(minutes=1)


def fail(ctx):
    raise OSError("no mail today")


def is_next_try(request):
    return isinstance(request, UpdateJobMetadata) and '"retry": [' in request.changes


def is_finish(request):
    return isinstance(request, Finish)


class Site:
    """Each call takes the next of `steps`, and sends the reminder once none is left. Times are in minutes."""

    def __init__(self, **options):
        self.scheduler = Scheduler("memory://", **options)
        self.scheduler.handler("remind")(self.remind)
        self.scheduler.on_problem(lambda subject, text: self.alerts.append(self.minute))
        self.simulation = Simulation(self.scheduler, raise_errors=False)
        self.store = self.simulation.store
        self.start = self.simulation.now
        self.on = OSError
        self.steps, self.calls, self.sent, self.alerts = [], [], [], []

    @property
    def minute(self):
        return (self.simulation.now - self.start) // MINUTE

    def remind(self, ctx, text):
        with ctx.retry_later(on=self.on, tries=3, delay="10min"):
            self.calls.append(self.minute)
            if self.steps:
                self.steps.pop(0)(ctx)
            self.sent.append(text)

    def put(self, minute=1, text="tea", handler="remind", **options):
        return self.store.put_job(JOB, handler, At(self.start + minute * MINUTE), kwargs={"text": text}, **options)

    def play(self, *steps, minutes=100, **options):
        self.steps += steps
        self.put(**options)
        self.simulation.advance(minutes=minutes)

    def intercept(self, matches, respond):
        """Let `respond(execute)` answer the first matching request."""
        execute = self.store.execute

        def execute_one(request, timeout):
            if self.store.execute == execute or not matches(request):
                return execute([request], timeout)[0]
            self.store.execute = execute
            return respond(lambda: execute([request], timeout)[0])

        self.store.execute = lambda requests, timeout: [execute_one(request, timeout) for request in requests]

    def command(self, *words):
        return run_command(words, "sqlite:///unused.db", self.store)

    def repair(self):
        self.command("rerun", "--missing", "--yes", "--detach")
        self.simulation.advance(minutes=100)

    def runs(self):
        return [(run.status, run.attempt) for run in reversed(self.store.runs(JOB))]

    def needs_attention(self):
        (job,) = overview(self.store)
        return bool(job.failed or job.failed_slots or job.lost)
