import logging
from contextlib import suppress
from datetime import datetime, timedelta

from django.conf import settings
from django.core.mail import send_mail
from django.utils import timezone

from leaselib import At, Event, RunContext, StoreError
from leaselib.integrations.django import scheduler
from reminders.models import Reminder

MAX_TRIES = 5


def mail(subject: str, body: str) -> None:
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


def add_reminder(reminder_id: str, when: datetime, tries: int = 0, connection: object = None) -> None:
    kwargs = {"reminder_id": reminder_id, "tries": tries}
    scheduler.put_job(f"remind:{reminder_id}", "remind", At(when), kwargs=kwargs, connection=connection)


@scheduler.handler("remind", max_runtime="2min")
def remind(reminder_id: str, tries: int = 0) -> None:
    """Send a reminder. If that fails, try again after 1, 2, 4 and 8 minutes."""
    waiting = Reminder.objects.filter(id=reminder_id, sent_on=None)
    reminder = waiting.first()
    if reminder is None:  # It has been sent or deleted.
        return
    try:
        mail("Reminder", reminder.text)
    except OSError as error:
        if tries + 1 >= MAX_TRIES:
            raise RuntimeError(f"Gave up after {MAX_TRIES} tries: {error}") from error
        add_reminder(reminder_id, scheduler.store.now() + timedelta(minutes=2**tries), tries + 1)
        raise
    waiting.update(sent_on=timezone.localdate())
    logging.getLogger(__name__).info("Reminder: %r", reminder.text)


PROBLEMS = {
    "failed": "failed",
    "lost": "hangs or lost its lease",
    "interrupted": "did not finish",
    "blocked": "is blocked by a long run",
    "overdue": "has not started",
    "skip": "has lost slots",
}
quiet_until: dict[str, datetime] = {}


@scheduler.on("failed")
@scheduler.on("lost")
@scheduler.on("interrupted")
@scheduler.on("blocked")
@scheduler.on("overdue")
@scheduler.on("skip")
def mail_problem(event: Event) -> None:
    """Mail each kind of problem at most once an hour."""
    if event.handed_over or (event.name == "skip" and event.reason not in ("missed", "busy", "late")):
        return  # A deploy, or a slot that was skipped on purpose.
    subject = f"{event.handler or event.job} {PROBLEMS[event.name]}"
    details = event.error or event.reason or ""
    if event.name == "failed":
        subject += f" ({details.partition(':')[0]})"  # The exception's class.
    if event.at < quiet_until.get(subject, event.at):
        return
    if event.name == "failed" and event.job and event.slot:
        with suppress(StoreError):
            run = scheduler.store.get(event.job, event.slot)
            details = (run and run.traceback) or details
    mail(subject, f"{event.job} at {event.slot}\n\n{details}\n\n`leaselib status` lists all problems.")
    quiet_until[subject] = event.at + timedelta(hours=1)
