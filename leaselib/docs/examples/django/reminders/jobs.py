import logging

from leaselib.integrations.django import scheduler
from reminders.models import Reminder


@scheduler.every(minutes=1)
def delete_sent_reminders():
    Reminder.objects.filter(sent=True).delete()


@scheduler.handler("remind")
def remind(reminder_id):
    waiting = Reminder.objects.filter(id=reminder_id, sent=False)
    if reminder := waiting.first():  # The row may be gone, and a run starts again after a crash.
        logging.getLogger(__name__).info("Reminder: %r", reminder.text)
        waiting.update(sent=True)
