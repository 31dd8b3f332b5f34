from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from secrets import token_hex
from unittest.mock import patch

import pytest
from app import Export, Reminder, create_app, db, jobs, today
from flask.testing import FlaskClient
from sqlalchemy.exc import OperationalError

from leaselib.testing import Simulation

DATABASE_DOWN = OperationalError(None, None, ConnectionError())


@pytest.fixture
def client() -> Iterator[FlaskClient]:
    app = create_app(
        TESTING=True, SQLALCHEMY_DATABASE_URI="sqlite://", LEASELIB_URL="memory://", SECRET_KEY=token_hex()
    )
    with app.app_context():
        db.create_all()
        yield app.test_client()


def test_reminder_is_sent_when_due(client: FlaskClient) -> None:
    with Simulation(jobs.scheduler, "remind") as simulation:
        client.post("/reminders", data={"text": "Tea", "seconds": 180})
        simulation.advance(minutes=2)
        assert not db.session.scalar(db.select(Reminder.sent_on))
        simulation.advance(minutes=2)
        assert db.session.scalar(db.select(Reminder.sent_on))


def test_database_error_is_retried_without_an_alert(client: FlaskClient) -> None:
    with patch("app.mail") as mail, Simulation(jobs.scheduler, "remind", raise_errors=False) as simulation:
        client.post("/reminders", data={"text": "Tea", "seconds": 60})
        with patch.object(db.session, "scalar", side_effect=DATABASE_DOWN):
            simulation.advance(seconds=100)
        simulation.advance(minutes=2)
    mail.assert_called_once_with("Reminder", "Tea")


def test_database_error_after_the_mail_does_not_repeat_it(client: FlaskClient) -> None:
    with patch("app.mail") as mail, Simulation(jobs.scheduler, "remind") as simulation:
        client.post("/reminders", data={"text": "Tea", "seconds": 0})
        with patch.object(db.session, "execute", side_effect=[DATABASE_DOWN, None]) as update:
            simulation.advance(minutes=5)
    assert (mail.call_count, update.call_count) == (1, 2)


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
    midnight = datetime(2026, 3, 2, tzinfo=UTC)
    with patch("app.mail") as mail, Simulation(jobs.scheduler, "nightly-report", at=midnight) as simulation:
        simulation.kill()
        simulation.advance(hours=9)
        simulation.start()
        simulation.advance(minutes=1)
    mail.assert_called_once_with("Report for 2026-03-01", "Reminders sent: 1")


def test_export_page_waits_and_then_offers_the_file(client: FlaskClient) -> None:
    with Simulation(jobs.scheduler, "export_reminders") as simulation:
        for text in ("Tea", "=tea()", "Lunch"):
            client.post("/reminders", data={"text": text, "seconds": 3600})
        page = client.post("/exports", data={"search": "tea"}).location
        assert "<progress" in client.get(page).text
        assert client.get(f"{page}/reminders.csv").status_code == 404
        simulation.advance(seconds=5)
        assert "Reminders exported: 2" in client.get(page).text
        content = client.get(f"{page}/reminders.csv").data.decode("utf-8-sig")
    assert content.splitlines() == ["text,sent_on", "'=tea(),", "Tea,"]


def test_customer_sees_nothing_of_another(client: FlaskClient) -> None:
    def log_in(user: str) -> None:
        with client.session_transaction() as session:
            session["user"] = user

    with Simulation(jobs.scheduler, "export_reminders", eager=True):
        log_in("ann")
        client.post("/reminders", data={"text": "Tea", "seconds": 3600})
        page = client.post("/exports").location
        assert "Reminders exported: 1" in client.get(page).text
        log_in("bob")
        assert [client.get(path).status_code for path in (page, f"{page}/reminders.csv")] == [404, 404]
        assert "Reminders exported: 0" in client.post("/exports", follow_redirects=True).text


def test_failed_export_is_shown(client: FlaskClient) -> None:
    with Simulation(jobs.scheduler, "export_reminders", raise_errors=False) as simulation:
        page = client.post("/exports").location
        with patch.object(db.session, "scalars", side_effect=DATABASE_DOWN):
            simulation.advance(seconds=5)
        assert "The export failed" in client.get(page).text


@pytest.mark.usefixtures("client")
def test_only_old_exports_are_deleted() -> None:
    db.session.add(Export(id="1", content="old", created_on=today() - timedelta(days=8)))
    db.session.add(Export(id="2", content="new", created_on=today() - timedelta(days=6)))
    db.session.commit()
    with Simulation(jobs.scheduler, "delete_old_exports") as simulation:
        simulation.advance(hours=2)
    assert db.session.scalars(db.select(Export.content)).all() == ["new"]
