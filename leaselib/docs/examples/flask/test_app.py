from datetime import datetime, timezone

import pytest
from app import Reminder, create_app, db, jobs

from leaselib.testing import Simulation


@pytest.fixture
def client():
    app = create_app(TESTING=True, SQLALCHEMY_DATABASE_URI="sqlite://", LEASELIB_URL="memory://")
    with app.app_context():
        db.create_all()
        yield app.test_client()


def test_reminder_is_sent_when_due(client):
    with Simulation(jobs.scheduler, at=datetime.now(timezone.utc)) as simulation:
        jobs.scheduler.pause("delete_sent_reminders")
        client.post("/reminders", data={"text": "Tea", "seconds": 180})
        simulation.advance(minutes=2)
        assert not db.session.scalar(db.select(Reminder.sent))
        simulation.advance(minutes=2)
        assert db.session.scalar(db.select(Reminder.sent))


@pytest.mark.usefixtures("client")
def test_only_sent_reminders_are_deleted():
    db.session.add_all([Reminder(id="1", text="Tea", sent=True), Reminder(id="2", text="Lunch")])
    db.session.commit()
    with Simulation(jobs.scheduler) as simulation:
        simulation.advance(minutes=2)
    assert db.session.scalars(db.select(Reminder.text)).all() == ["Lunch"]
