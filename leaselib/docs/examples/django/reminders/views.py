import base64
import os
from datetime import timedelta

from django import forms
from django.conf import settings
from django.core.cache import cache
from django.db import connection, transaction
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.utils import timezone
from django.utils.crypto import constant_time_compare
from django.views.decorators.csrf import csrf_exempt

from leaselib.integrations.django.dashboard import dashboard
from reminders.jobs import add_reminder
from reminders.models import Reminder

dashboard_pages = dashboard()


class ReminderForm(forms.Form):
    text = forms.CharField()
    seconds = forms.IntegerField(min_value=0, max_value=365 * 86400)


def count_reminders(_request: HttpRequest) -> HttpResponse:
    return JsonResponse({"waiting": cache.get_or_set("waiting", Reminder.objects.filter(sent_on=None).count, 10)})


@csrf_exempt
@transaction.atomic
def create_reminder(request: HttpRequest) -> HttpResponse:
    form = ReminderForm(request.POST)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    when = timezone.now() + timedelta(seconds=form.cleaned_data["seconds"])
    reminder_id = str(Reminder.objects.create(text=form.cleaned_data["text"]).id)
    if "DATABASE" in settings.LEASELIB:  # The row and its job commit together.
        add_reminder(reminder_id, when, connection=connection)
    else:
        transaction.on_commit(lambda: add_reminder(reminder_id, when))
    return JsonResponse({"job": f"remind:{reminder_id}"}, status=201)


def jobs_dashboard(request: HttpRequest) -> HttpResponse:
    """Ask for a password. To use the admin's login, route to `staff_member_required(dashboard())` instead."""
    password = os.environ.get("DASHBOARD_PASSWORD")
    expected = "Basic " + base64.b64encode(f"admin:{password}".encode()).decode()
    if settings.DEBUG or (password and constant_time_compare(request.headers.get("Authorization", ""), expected)):
        return dashboard_pages(request)
    return HttpResponse("Enter DASHBOARD_PASSWORD.", status=401, headers={"WWW-Authenticate": 'Basic realm="Jobs"'})
