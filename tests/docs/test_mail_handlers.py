"""The mail handlers of the guides and the example projects, as printed, against the replies of a real SMTP server."""

import json

import pytest

from tests.docs import pages
from tests.docs.django_settings import mail_settings
from tests.support.hosts.example_projects import DjangoExample, FlaskExample
from tests.support.hosts.web import Project

pytestmark = [pytest.mark.slow, pytest.mark.system]

SENT = {"calls": 1, "alerts": 0, "mails": 1}
RETRIED = {"calls": 3, "alerts": 0, "mails": 1}
REPAIRED = {"calls": 1, "alerts": 1, "mails": 1}
SKIPPED = {"calls": 1, "alerts": 0, "mails": 0}

GREYLISTED = "RCPT 450 4.2.0 <{address}>: Recipient address rejected: Greylisted"
NO_SPACE = "DATA 452 4.3.1 Insufficient system storage"
NO_RELAY = "RCPT 550 5.7.1 <{address}>: Relay access denied"
MAILBOX_FULL = "RCPT 550 5.2.2 <{address}>: Mailbox is full"
SPAM = "DATA 550 5.7.1 Message rejected as spam"
OUTCOMES = {
    "": SENT,
    "QUIT 421 4.3.2 Shutting down": SENT,
    "QUIT drop": SENT,
    "MAIL drop": RETRIED,
    "MAIL 421 4.7.0 Too many connections": RETRIED,
    "RCPT 450 4.1.1 <{address}>: Unverified address": RETRIED,
    GREYLISTED: RETRIED,
    NO_SPACE: RETRIED,
    "MAIL 530 5.7.0 Authentication required": REPAIRED,
    "RCPT 554 5.7.1 Client host 10.5.1.1 is blocked": REPAIRED,
    "RCPT 550 Unrouteable address": REPAIRED,
    NO_RELAY: REPAIRED,
    MAILBOX_FULL: REPAIRED,
    SPAM: REPAIRED,
}
NO_MAILBOX = [
    "RCPT 550 5.1.1 <{address}>: Recipient address rejected: User unknown",
    "RCPT 550-5.1.1 The account does not exist.\r\n550 5.1.1 Check the address.",
    "RCPT 550 5.1.10 Recipient not found",
]
FAILED_ROWS = {NO_RELAY: "Relay access denied", MAILBOX_FULL: "Mailbox is full", SPAM: "rejected as spam"}
WAITING_ROWS = {GREYLISTED: "Greylisted", NO_SPACE: "Insufficient system storage"}

DJANGO_SENDER = """
import os, uuid, django
os.environ["DJANGO_SETTINGS_MODULE"] = "website.settings"
django.setup()
from django.core.management import call_command
from django.test import Client
from leaselib.integrations.django import scheduler
call_command("migrate")

def request_mail(address):
    form = dict(name=uuid.uuid4().hex, email=address, text="Tea", seconds=0)
    assert Client(HTTP_HOST="localhost").post(PATH, form).status_code in (201, 302)
"""
FLASK_SENDER = """
import os
app = create_app(MAIL_SERVER="127.0.0.1", MAIL_PORT=int(os.environ["SMTP_PORT"]), MAIL_DEFAULT_SENDER="a@example.com")
scheduler = app.extensions["leaselib"]
with app.app_context():
    db.create_all()

def request_mail(address):
    assert app.test_client().post(PATH, data=dict(email=address, text="Tea", seconds=0)).status_code == 201
"""


def django_page(folder):
    project = Project(folder)
    project.run("django", "startproject", "website", ".")
    project.write("shop/__init__.py", "")
    for containing in ("INSTALLED_APPS", "QUEUES", "def report_sign_ups", "def is_temporary", "def sign_up"):
        block = pages.example("django.md", containing).replace("tries=10", 'tries=10, queue="mail"')  # As it advises.
        project.append(pages.file_name(block), block)
    project.append("website/settings.py", "import os\n" + mail_settings("127.0.0.1", "int(os.environ['SMTP_PORT'])"))
    project.append("website/urls.py", "from shop.views import sign_up\nurlpatterns += [path('sign-up/', sign_up)]")
    project.write("sender.py", f"HANDLER, PATH = 'send_welcome', '/sign-up/'{DJANGO_SENDER}")
    return project


def flask_page(folder):
    project = Project(folder)
    for block in pages.code_blocks("flask.md"):
        project.append(pages.file_name(block), block)
    project.write("sender.py", f"from shop import *\nHANDLER, PATH = 'send_welcome', '/sign-up'{FLASK_SENDER}")
    return project


def django_example(folder):
    project = DjangoExample(folder / "project")
    project.write("sender.py", f"HANDLER, PATH = 'remind', '/reminders'{DJANGO_SENDER}")
    return project


def flask_example(folder):
    project = FlaskExample(folder / "project")
    project.write("sender.py", f"from app import *\nHANDLER, PATH = 'remind', '/reminders'{FLASK_SENDER}")
    return project


@pytest.mark.parametrize(
    ("build", "without_mailbox"),
    # The examples send everything to one address, so its refusal must not be skipped.
    [(django_page, SKIPPED), (flask_page, SKIPPED), (django_example, REPAIRED), (flask_example, REPAIRED)],
    ids=["django-page", "flask-page", "django-example", "flask-example"],
)
def test_only_temporary_errors_are_retried_and_each_cause_has_one_row(tmp_path, build, without_mailbox):
    project = build(tmp_path)
    expected = OUTCOMES | dict.fromkeys(NO_MAILBOX, without_mailbox)
    project.run(
        "tests.docs.mail_faults", json.dumps(list(expected)), json.dumps([*FAILED_ROWS, *WAITING_ROWS]), timeout=120
    )
    results = json.loads((project.folder / "results.json").read_text())
    assert results["outcomes"] == expected

    rows, text = results["failures"]["json"], results["failures"]["text"]
    for kind, causes in {"groups": FAILED_ROWS, "waiting_tries": WAITING_ROWS}.items():
        assert [len(row["jobs"]) for row in rows[kind]] == [3] * len(causes), text
        for cause in causes.values():
            (error,) = (row["error"] for row in rows[kind] if cause in row["error"])
            assert error in text
