"""An application with a one-off in code."""

from datetime import UTC, datetime, timedelta

from leaselib import At, Scheduler

START = datetime(2030, 1, 1, tzinfo=UTC)
HOUR = timedelta(hours=1)
FAR_AHEAD = At("2099-01-01T00:00Z")


class Launch:
    """An application with a one-off in code, an hour after `START`."""

    def __init__(self, url="memory://", **options):
        self.scheduler, self.slots, self.alerts = Scheduler(url, **options), [], []
        self.scheduler.on_problem(lambda subject, text: self.alerts.append(subject))
        self.define(START + HOUR)

    def define(self, when):
        self.scheduler.add(lambda ctx: self.slots.append(ctx.slot), At(when), name="launch", replace=True)
