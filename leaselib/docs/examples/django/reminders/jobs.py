import csv
import io
import logging
from datetime import timedelta
from smtplib import SMTPRecipientsRefused
from uuid import UUID

from django.conf import settings
from django.core.mail import send_mail
from django.db import OperationalError, transaction
from django.utils import timezone

from leaselib import RunContext
from leaselib.integrations.django import scheduler
from reminders.models import Export, Reminder


@scheduler.on_problem
def mail(subject: str, body: str) -> None:
    """Send a message. leaselib also calls this when a job fails, hangs or misses a slot."""
    send_mail(subject, body, None, [settings.MAIL_TO])


@scheduler.every(minutes=5, covers_missed=True, max_runtime="2min")
def delete_sent_reminders() -> None:
    """Keep sent reminders for 30 days, so that a report can still be rerun."""
    Reminder.objects.filter(sent_on__lt=timezone.localdate() - timedelta(days=30)).delete()


@scheduler.cron(hour=4, name="nightly-report", catch_up="23h", max_runtime="30min")
def nightly_report(ctx: RunContext) -> None:
    day = ctx.local_slot.date() - timedelta(days=1)
    count = Reminder.objects.filter(sent_on=day).count()
    ctx.check()
    mail(f"Report for {day}", f"Reminders sent: {count}")


def is_temporary(error: Exception) -> bool:
    """Return whether an error may go away, as a lost connection or an SMTP code below 500 may."""
    if isinstance(error, SMTPRecipientsRefused):
        return all(code < 500 for code, _ in error.recipients.values())
    return isinstance(error, (OSError, OperationalError)) and getattr(error, "smtp_code", 0) < 500


@scheduler.handler(max_runtime="15min", queue="mail")  # A stuck mail server must not occupy every thread.
def remind(ctx: RunContext, reminder_id: UUID) -> None:
    """Send a reminder. A temporary error is tried again for eight hours, and any other sends an alert at once."""
    waiting = Reminder.objects.filter(id=reminder_id, sent_on=None)
    with ctx.retry_later(on=is_temporary, tries=10, delay="1min"):
        reminder = waiting.first()
        if reminder is None:  # It has been sent or deleted.
            return
        ctx.check()
        mail("Reminder", reminder.text)
    for step in ctx.retrying(stop=7):  # The mail has gone out, so repeat only this step, for about a minute.
        with step, transaction.atomic():  # A failed transaction discards its broken connection.
            waiting.update(sent_on=timezone.localdate())
    logging.getLogger(__name__).info("Reminder: %r", reminder.text)


def as_cell(text: str) -> str:
    """Keep a spreadsheet from running a user's text as a formula."""
    return f"'{text}" if text.lstrip().startswith(("=", "+", "-", "@")) else text


@scheduler.handler(heartbeat=1, max_runtime="30min")  # Progress reaches the store with each heartbeat.
def export_reminders(ctx: RunContext, owner: str, search: str) -> dict[str, object]:
    """Save a CSV file in the database, where every web server finds it. After a crash, this starts again."""
    reminders = list(Reminder.objects.filter(owner=owner, text__icontains=search).order_by("text"))
    file = io.StringIO()
    writer = csv.writer(file)
    writer.writerow(["text", "sent_on"])
    for done, reminder in enumerate(reminders, start=1):
        writer.writerow([as_cell(reminder.text), reminder.sent_on])
        ctx.progress(done, len(reminders))
        ctx.check()
    export = Export.objects.create(content=file.getvalue())
    return {"export_id": str(export.id), "rows": len(reminders)}  # A result holds at most 64 KiB.


@scheduler.every(hours=1, covers_missed=True, max_runtime="2min")
def delete_old_exports() -> None:
    """Delete the files that no page links to any more. leaselib keeps a one-off for 7 days."""
    Export.objects.filter(created_on__lt=timezone.localdate() - timedelta(days=7)).delete()
