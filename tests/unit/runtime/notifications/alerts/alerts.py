"""Hurries the periodic requests on which a running instance's alerts depend."""

from leaselib._engine.core.fleet.election import OverdueScanElection
from leaselib._engine.core.fleet.presence import Presence


def look_for_unsent_alerts(scheduler):
    """Start the instance's next round of the election, in which it also looks for unsent alerts."""
    _bring_forward(scheduler, OverdueScanElection)


def report_presence(scheduler):
    _bring_forward(scheduler, Presence)


def _bring_forward(scheduler, kind):
    engine = scheduler._internals.launcher.runtime
    with engine.lock:
        (poll,) = (poll for poll in engine._core.polls if isinstance(poll, kind))
        poll.bring_forward()
        engine._wake_threads()
