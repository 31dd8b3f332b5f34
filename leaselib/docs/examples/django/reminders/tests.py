from datetime import date, datetime, timedelta
from unittest.mock import patch

from django.contrib.auth.models import User
from django.core import mail
from django.db import OperationalError
from django.test import TestCase, TransactionTestCase
from django.utils import timezone

from leaselib.integrations.django import scheduler
from leaselib.testing import Simulation
from reminders.models import Export, Reminder


class JobTests(TransactionTestCase):
    def test_reminder_is_sent_when_due(self) -> None:
        with Simulation(scheduler, "remind") as simulation:
            self.client.post("/reminders", {"text": "Tea", "seconds": 180})
            simulation.advance(minutes=2)
            assert not Reminder.objects.get().sent_on
            simulation.advance(minutes=2)
            assert Reminder.objects.get().sent_on

    def test_database_error_is_retried_without_an_alert(self) -> None:
        with Simulation(scheduler, "remind", raise_errors=False) as simulation:
            self.client.post("/reminders", {"text": "Tea", "seconds": 60})
            with patch("django.db.models.QuerySet.first", side_effect=OperationalError):
                simulation.advance(seconds=100)
            simulation.advance(minutes=2)
        assert [sent.subject for sent in mail.outbox] == ["Reminder"]
        assert Reminder.objects.get().sent_on

    def test_database_error_after_the_mail_does_not_repeat_it(self) -> None:
        with Simulation(scheduler, "remind") as simulation:
            self.client.post("/reminders", {"text": "Tea", "seconds": 0})
            with patch("django.db.models.QuerySet.update", side_effect=[OperationalError, 1]) as update:
                simulation.advance(minutes=5)
        assert (len(mail.outbox), update.call_count) == (1, 2)

    def test_only_old_reminders_are_deleted(self) -> None:
        Reminder.objects.create(text="Tea", sent_on=timezone.localdate() - timedelta(days=31))
        Reminder.objects.create(text="Lunch")
        with Simulation(scheduler) as simulation:
            simulation.advance(minutes=6)
        assert Reminder.objects.get().text == "Lunch"

    def test_report_is_sent_after_downtime(self) -> None:
        Reminder.objects.create(text="Tea", sent_on=date(2026, 3, 1))
        midnight = datetime(2026, 3, 2, tzinfo=timezone.get_default_timezone())
        with Simulation(scheduler, "nightly-report", at=midnight) as simulation:
            simulation.kill()
            simulation.advance(hours=9)
            simulation.start()
            simulation.advance(minutes=1)
        assert [(sent.subject, sent.body) for sent in mail.outbox] == [("Report for 2026-03-01", "Reminders sent: 1")]


class ExportTests(TestCase):
    def test_page_waits_and_then_offers_the_file(self) -> None:
        with Simulation(scheduler, "export_reminders") as simulation:
            for text in ("Tea", "=tea()", "Lunch"):
                self.client.post("/reminders", {"text": text, "seconds": 3600})
            page = self.client.post("/exports", {"search": "tea"}).url
            self.assertContains(self.client.get(page), "<progress")
            assert self.client.get(f"{page}/reminders.csv").status_code == 404
            simulation.advance(seconds=5)
            self.assertContains(self.client.get(page), "Reminders exported: 2")
            content = self.client.get(f"{page}/reminders.csv").getvalue().decode("utf-8-sig")
        assert sorted(content.splitlines()) == ["'=tea(),", "Tea,", "text,sent_on"]

    def test_customer_sees_nothing_of_another(self) -> None:
        with Simulation(scheduler, "export_reminders", eager=True):
            self.client.force_login(User.objects.create_user("ann"))
            self.client.post("/reminders", {"text": "Tea", "seconds": 3600})
            page = self.client.post("/exports").url
            self.assertContains(self.client.get(page), "Reminders exported: 1")
            self.client.force_login(User.objects.create_user("bob"))
            assert [self.client.get(path).status_code for path in (page, f"{page}/reminders.csv")] == [404, 404]
            self.assertContains(self.client.post("/exports", follow=True), "Reminders exported: 0")

    def test_failure_is_shown(self) -> None:
        with Simulation(scheduler, "export_reminders", raise_errors=False) as simulation:
            page = self.client.post("/exports").url
            with patch.object(Export.objects, "create", side_effect=OperationalError):
                simulation.advance(seconds=5)
            self.assertContains(self.client.get(page), "The export failed")

    def test_only_old_exports_are_deleted(self) -> None:
        Export.objects.create(content="old", created_on=timezone.localdate() - timedelta(days=8))
        Export.objects.create(content="new", created_on=timezone.localdate() - timedelta(days=6))
        with Simulation(scheduler, "delete_old_exports") as simulation:
            simulation.advance(hours=2)
        assert Export.objects.get().content == "new"
