"""A reminder service. Start it with `python app.py`."""

import logging
import os
import secrets
from datetime import datetime, timedelta, timezone
from uuid import uuid4

from flask import Blueprint, Flask, current_app, request
from flask_migrate import Migrate, upgrade
from flask_sqlalchemy import SQLAlchemy

from leaselib import At
from leaselib.dashboard import dashboard
from leaselib.integrations.flask import Jobs

logging.basicConfig(level=logging.INFO)
db = SQLAlchemy()
jobs = Jobs()
views = Blueprint("views", __name__)


class Reminder(db.Model):
    id = db.Column(db.String(32), primary_key=True)
    text = db.Column(db.Text, nullable=False)
    sent = db.Column(db.Boolean, nullable=False, default=False)


@jobs.every(minutes=1)
def delete_sent_reminders():
    db.session.execute(db.delete(Reminder).filter_by(sent=True))
    db.session.commit()


@jobs.handler("remind")
def remind(reminder_id):
    reminder = db.session.get(Reminder, reminder_id)
    if reminder and not reminder.sent:  # The row may be gone, and a run starts again after a crash.
        current_app.logger.info("Reminder: %r", reminder.text)
        reminder.sent = True
        db.session.commit()


@views.post("/reminders")
def create_reminder():
    text, seconds = request.form.get("text"), request.form.get("seconds", -1, type=int)
    if not text or not 0 <= seconds <= 365 * 86400:
        return {"error": "Send a text, and a delay of at most one year in seconds."}, 400
    due = At(datetime.now(timezone.utc) + timedelta(seconds=seconds))
    reminder = Reminder(id=uuid4().hex, text=text)
    db.session.add(reminder)
    name, kwargs = f"remind:{reminder.id}", {"reminder_id": reminder.id}
    if current_app.config["LEASELIB_URL"] == current_app.config["SQLALCHEMY_DATABASE_URI"]:
        jobs.scheduler.put_job(name, "remind", due, kwargs=kwargs, connection=db.session.connection())
        db.session.commit()  # This commits the row and its job together.
    else:
        db.session.commit()
        jobs.scheduler.put_job(name, "remind", due, kwargs=kwargs)
    return {"job": name}, 201


@views.get("/jobs/")
@views.get("/jobs/<_page>")
def jobs_dashboard(_page=""):
    password = os.environ.get("DASHBOARD_PASSWORD", "")
    given = getattr(request.authorization, "password", None) or ""
    if current_app.debug or (password and secrets.compare_digest(given.encode(), password.encode())):
        return current_app.extensions["dashboard"]
    return "Enter DASHBOARD_PASSWORD.", 401, {"WWW-Authenticate": 'Basic realm="Jobs"'}


def create_app(**config):
    app = Flask(__name__)
    database_url = os.environ.get("DATABASE_URL") or f"sqlite:///{app.root_path}/db.sqlite3"
    app.config["SQLALCHEMY_DATABASE_URI"] = database_url
    app.config["LEASELIB_URL"] = os.environ.get("LEASELIB_URL") or database_url
    app.config.update(config)
    db.init_app(app)
    Migrate(app, db)
    jobs.init_app(app)
    app.extensions["dashboard"] = dashboard(app.extensions["leaselib"].store)
    app.register_blueprint(views)
    return app


if __name__ == "__main__":
    app = create_app()
    with app.app_context():
        upgrade()
    app.run(port=int(os.environ.get("PORT", "8000")), debug=True)
