"""A simulation does not poll for queued reruns, but starts them when a real instance would."""

from datetime import timedelta

import pytest

from leaselib import Scheduler
from leaselib.cli import run_command
from leaselib.testing import Simulation


class FailedMails:
    """Three mails that have failed, and whose cause has been fixed."""

    def __init__(self, simulation):
        self.simulation = simulation
        self.names, self.sent = [], []
        self.is_broken = True

    def mail(self, user):
        if self.is_broken:
            raise ConnectionRefusedError
        self.sent.append(user)

    def queue_reruns(self):
        assert run_command(["rerun", "--missing", "--yes", "--detach"], "memory://", self.simulation.store) == 0
        self.simulation.advance(seconds=30)
        assert self.sent == []


@pytest.fixture
def mails():
    scheduler = Scheduler("memory://")
    mails = FailedMails(Simulation(scheduler, raise_errors=False))
    scheduler.handler("mail")(mails.mail)
    with mails.simulation:
        mails.names += [scheduler.enqueue("mail", kwargs={"user": user}) for user in range(3)]
        mails.simulation.advance(minutes=1)
        mails.is_broken = False
        yield mails


def targets(mails, scope):
    """Return the arguments for each call of `pause` or `resume`."""
    return {"all": [{}], "handler": [{"handler": "mail"}], "job": [{"job": name} for name in mails.names]}[scope]


@pytest.mark.parametrize("scope", ["all", "handler", "job"])
def test_reruns_start_at_the_resume(mails, scope):
    for target in targets(mails, scope):
        mails.simulation.store.pause(**target)
    mails.queue_reruns()
    for target in targets(mails, scope):
        mails.simulation.store.resume(**target)
    mails.simulation.advance(seconds=1)
    assert sorted(mails.sent) == [0, 1, 2]


@pytest.mark.parametrize("scope", ["all", "handler", "job"])
def test_reruns_start_when_the_pause_runs_out(mails, scope):
    for target in targets(mails, scope):
        mails.simulation.store.pause(**target, until=mails.simulation.now + timedelta(hours=3))
    mails.queue_reruns()
    mails.simulation.advance(hours=2, minutes=59)
    assert mails.sent == []
    mails.simulation.advance(seconds=31)
    assert sorted(mails.sent) == [0, 1, 2]


def test_reruns_start_with_the_next_instance(mails):
    mails.simulation.kill()
    mails.queue_reruns()
    mails.simulation.start()
    mails.simulation.advance(seconds=1)
    assert sorted(mails.sent) == [0, 1, 2]
