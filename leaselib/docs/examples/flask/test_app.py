from collections.abc import Iterator
from datetime import date, datetime, timedelta, timezone
from unittest.mock import patch

import pytest
from app import Reminder, create_app, db, jobs, today
from flask.testing import FlaskClient
from sqlalchemy.exc import DisconnectionError

from leaselib.testing import Simulation


@pytest.fixture
def client() -> Iterator[FlaskClient]:
    app = create_app(TESTING=True, SQLALCHEMY_DATABASE_URI="sqlite://", LEASELIB_URL="memory://")
    with app.app_context():
        db.create_all()
        yield app.test_client()


def test_reminder_is_sent_when_due(client: FlaskClient) -> None:
    with Simulation(jobs.scheduler, at=datetime.now(timezone.utc)) as simulation:
        jobs.scheduler.pause("delete_sent_reminders")
        client.post("/reminders", data={"text": "Tea", "seconds": 180})
        simulation.advance(minutes=2)
        assert not db.session.scalar(db.select(Reminder.sent_on))
        simulation.advance(minutes=2)
        assert db.session.scalar(db.select(Reminder.sent_on))


def test_database_error_is_reported_and_retried(client: FlaskClient) -> None:
    now = datetime.now(timezone.utc)
    with patch("app.mail") as mail, Simulation(jobs.scheduler, at=now, raise_errors=False) as simulation:
        client.post("/reminders", data={"text": "Tea", "seconds": 60})
        with patch.object(db.session, "get", side_effect=DisconnectionError):
            simulation.advance(seconds=100)
        simulation.advance(minutes=2)
    assert "remind failed (DisconnectionError)" in [call.args[0] for call in mail.call_args_list]
    assert db.session.scalar(db.select(Reminder.sent_on))


@pytest.mark.usefixtures("client")
def test_only_old_reminders_are_deleted() -> None:
    db.session.add(Reminder(id="1", text="Tea", sent_on=today() - timedelta(days=31)))
    db.session.add(Reminder(id="2", text="Lunch"))
    db.session.commit()
    with Simulation(jobs.scheduler) as simulation:
        simulation.advance(minutes=6)
    assert db.session.scalars(db.select(Reminder.text)).all() == ["Lunch"]


@pytest.mark.usefixtures("client")
def test_report_is_sent_after_downtime() -> None:
    db.session.add(Reminder(id="1", text="Tea", sent_on=date(2026, 3, 1)))
    db.session.commit()
    midnight = datetime(2026, 3, 2, tzinfo=timezone.utc)
    with patch("app.mail") as mail, Simulation(jobs.scheduler, "nightly-report", at=midnight) as simulation:
        simulation.kill()
        simulation.advance(hours=9)
        simulation.start()
        simulation.advance(minutes=1)
    mail.assert_called_once_with("Report for 2026-03-01", "Reminders sent: 1")
