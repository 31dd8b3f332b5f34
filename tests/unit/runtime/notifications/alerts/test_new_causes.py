"""Each class of exception has its own quiet period."""

import pytest

from leaselib import MemoryStore, Scheduler
from leaselib._engine.runtime.notifications.alerts import limits
from leaselib._engine.runtime.notifications.alerts.ledger import Alert
from leaselib._engine.runtime.notifications.alerts.limits import MAX_TOPICS
from leaselib.testing import Simulation


def subjects_after(errors):
    """Let a job raise one error in each run, and return the subjects of the alerts."""
    scheduler, subjects, pending = Scheduler(MemoryStore()), [], list(errors)
    scheduler.on_problem(lambda subject, text: subjects.append(subject))

    @scheduler.every(10, name="sync")
    def sync():
        raise pending.pop(0) if pending else errors[-1]

    with Simulation(scheduler, raise_errors=False) as simulation:
        simulation.advance(seconds=10 * len(errors) + 20)
    return subjects


def test_new_class_of_exception_is_reported_at_once_and_a_known_one_is_not():
    errors = [OSError("first"), OSError("second"), KeyError("user"), OSError("third"), KeyError("order")]
    assert subjects_after(errors) == ["sync failed (OSError)", "sync failed (KeyError)"]


def test_job_with_ever_new_exceptions_gets_ten_alerts_an_hour():
    errors = [type(f"Error{number}", (Exception,), {})() for number in range(MAX_TOPICS + 3)]
    assert len(subjects_after(errors)) == MAX_TOPICS


@pytest.mark.parametrize(
    ("reported", "is_dropped"),
    [(("sync failed (KeyError)",), True), (("sync failed (OSError)",), False)],
    ids=["same class", "other class"],
)
def test_failure_just_before_the_alert_of_another_instance_is_dropped_unless_its_class_is_new(reported, is_dropped):
    alert = Alert("failed", "sync", "sync failed (KeyError)", "", since_ms=1, losses=("sync failed (KeyError)",))
    key = limits.key_of("mail", alert)
    sent_times = dict.fromkeys([key, *limits.markers_of(key, alert._replace(losses=reported), "shop")], 2)
    assert limits.has_been_reported(key, alert, sent_times) == is_dropped


def test_saved_alert_keeps_its_classes():
    alert = Alert("failed", "sync", "sync failed (KeyError)", "", since_ms=1, losses=("sync failed (KeyError)",))
    assert Alert.decode(alert.encode()) == alert
