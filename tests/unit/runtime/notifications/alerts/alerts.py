"""Hurries the periodic requests on which a running instance's alerts depend."""

from leaselib._engine.core.fleet.election import OverdueScanElection
from leaselib._engine.core.fleet.presence import Presence
from tests.support.waiting import until


def look_for_unsent_alerts(scheduler):
    """Start the instance's next round of the election, in which it also looks for unsent alerts."""
    _bring_forward(scheduler, OverdueScanElection)


def report_presence(scheduler):
    _bring_forward(scheduler, Presence)


def _bring_forward(scheduler, kind):
    engine = scheduler._internals.launcher.runtime
    until(lambda: engine._instance.polls, "the polls")  # On Redis Cluster, they begin once a job has found its node.
    with engine.lock:
        (poll,) = (poll for poll in engine._instance.polls if isinstance(poll, kind))
        poll.bring_forward()
        engine._wake_threads()
