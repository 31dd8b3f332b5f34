"""A site on virtual time, whose operator uses only the dashboard's pages and forms."""

from contextlib import contextmanager

from leaselib import Every, Scheduler
from leaselib.testing import Simulation
from tests.support.operators.dashboard import allow_all, fetch, follow, submit_form
from tests.support.operators.dashboards import dashboard
from tests.support.records.job_records import HOUR, START


class Site:
    """The hourly job "bill" and the handler "mail".

    Attributes:
        errors: What the calls raise, by the name of the job.
        done: The work that has succeeded: the UTC time of a slot of "bill", or the name of a mail.
    """

    def __init__(self, scheduler):
        self.scheduler = scheduler
        self.errors, self.done = {}, []
        self.simulation = self.store = self.app = None

    def work(self, ctx):
        if error := self.errors.get(ctx.job):
            raise error
        self.done.append(f"{ctx.slot:%H:%M}" if ctx.job == "bill" else ctx.job)

    def advance(self, **duration):
        self.simulation.advance(**duration)

    def fail_for(self, hours):
        self.errors["bill"] = ConnectionError("no route to the bank")
        self.advance(hours=hours)
        del self.errors["bill"]

    def stay_down_for(self, hours):
        self.scheduler.stop()
        self.advance(hours=hours)
        self.scheduler.start()
        self.advance(minutes=2)

    def open(self, url="/job?name=bill"):
        return fetch(self.app, url)

    def submit(self, page, action, index=0, **typed):
        """Submit a form, and return the page that follows."""
        return follow(self.app, submit_form(self.app, page, action, index, **typed))


@contextmanager
def running_site(at=START + HOUR / 3):
    scheduler = Scheduler("memory://")
    site = Site(scheduler)
    scheduler.add(lambda ctx: site.work(ctx), Every(hours=1), name="bill")
    scheduler.handler("mail")(lambda ctx: site.work(ctx))
    with Simulation(scheduler, at=at, raise_errors=False) as site.simulation:
        site.store = site.simulation.store
        site.app = dashboard(site.store, authorize=allow_all)
        site.advance(hours=1)
        site.done.clear()
        yield site
