"""A simulated site whose mail server can be down, with everything that an operator can look at."""

import json
from contextlib import contextmanager
from datetime import timedelta
from itertools import count

from prometheus_client import CollectorRegistry

from leaselib import At, Scheduler
from leaselib.cli import run_command
from leaselib.integrations.prometheus import StoreCollector
from leaselib.testing import Simulation
from tests.support.operators.dashboard import allow_all, fetch
from tests.support.operators.dashboards import dashboard

MINUTE = timedelta(minutes=1)
OUTAGE = "the mail server is down"


class MailSite:
    """The handler `mail` fails with `outage` if that is set, and always for a mail that has an `error` of its own."""

    def __init__(self, capsys, instances, retry_delay):
        self.scheduler = Scheduler("memory://")
        self.scheduler.handler("mail", retry_on=OSError, tries=10, retry_delay=retry_delay)(self._mail)
        self.scheduler.handler("sms", retry_on=OSError, tries=10, retry_delay=retry_delay)(self._mail)
        self.scheduler.on_problem(lambda subject, text: self.alerts.append((self.minute, subject, text)))
        self.simulation = Simulation(self.scheduler, raise_errors=False, instances=instances)
        self.store = self.simulation.store
        self.start = self.simulation.now
        self.outage = None
        self.sent, self.alerts = [], []
        self._capsys = capsys
        self._numbers = count()

    def _mail(self, ctx, error=None):
        if error or self.outage:
            raise OSError(error or self.outage)
        self.sent.append(ctx.job)

    @property
    def minute(self):
        return (self.simulation.now - self.start) / MINUTE

    def enqueue(self, number=1, *, handler="mail", error=None):
        """Put mails that are due now. Their names sort after those of the reminders."""
        names = [f"z-{handler}:{next(self._numbers)}" for _ in range(number)]
        for name in names:
            self.scheduler.put_job(name, handler, At(self.simulation.now), kwargs={"error": error})
        return names

    def put_reminders(self, number, delay):
        at = At(self.simulation.now + delay)
        self.scheduler.put_jobs((f"reminder:{next(self._numbers)}", "mail", at) for _ in range(number))

    def traffic(self, minutes, *, each_minute=1, handler="mail"):
        """Put mails for some minutes, and return their names."""
        names = []
        for _ in range(minutes):
            names += self.enqueue(each_minute, handler=handler)
            self.simulation.advance(minutes=1)
        return names

    def command(self, *words, code=0):
        self._capsys.readouterr()
        assert run_command(list(words), "memory://", self.store) == code
        output = self._capsys.readouterr()
        return json.loads(output.out) if "--json" in words else " ".join((output.out + output.err).split())

    def dashboard(self, authorize=allow_all, **options):
        return dashboard(self.store, authorize=authorize, **options)

    def page(self, url="/"):
        return fetch(self.dashboard(), url).text

    def is_reported_as_failing(self, handler="mail"):
        """Return what all screens and the metric say, which must be the same."""
        registry = CollectorRegistry()
        StoreCollector(self.store, registry)
        summaries = self.command("handlers", "--json")["handlers"]
        answers = {
            "first page": f"Handler {handler} keeps failing" in self.page(),
            "status": f"Handler {handler} keeps failing" in self.command("status"),
            "status --json": handler in self.command("status", "--json")["failing_handlers"],
            "handlers --json": any(one["keeps_failing"] for one in summaries if one["handler"] == handler),
            "metric": registry.get_sample_value("leaselib_handler_failing", {"job_name": handler}) == 1,
        }
        assert len(set(answers.values())) == 1, answers
        return answers["metric"]


@contextmanager
def mail_site(capsys, *, instances=1, retry_delay="1min"):
    site = MailSite(capsys, instances, retry_delay)
    with site.simulation:
        yield site
