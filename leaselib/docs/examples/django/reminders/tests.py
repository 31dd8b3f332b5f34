from django.test import TransactionTestCase
from django.utils import timezone

from leaselib.integrations.django import scheduler
from leaselib.testing import Simulation
from reminders.models import Reminder


class JobTests(TransactionTestCase):
    def test_reminder_is_sent_when_due(self):
        with Simulation(scheduler, at=timezone.now()) as simulation:
            scheduler.pause("delete_sent_reminders")
            self.client.post("/reminders", {"text": "Tea", "seconds": 180})
            simulation.advance(minutes=2)
            assert not Reminder.objects.get().sent
            simulation.advance(minutes=2)
            assert Reminder.objects.get().sent

    def test_only_sent_reminders_are_deleted(self):
        Reminder.objects.bulk_create([Reminder(text="Tea", sent=True), Reminder(text="Lunch")])
        with Simulation(scheduler) as simulation:
            simulation.advance(minutes=2)
        assert Reminder.objects.get().text == "Lunch"
