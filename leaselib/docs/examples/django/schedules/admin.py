from django.contrib import admin, messages
from django.contrib.admin.views.main import ChangeList
from django.forms import ModelForm
from django.http import HttpRequest

from leaselib import Cron, StoreError, overview
from leaselib.integrations.django import scheduler
from leaselib.schedules import explain_schedule
from schedules.models import Schedule


@admin.register(Schedule)
class ScheduleAdmin(admin.ModelAdmin):
    list_display = ("name", "handler", "cron", "interval", "time_zone", "enabled", "next_run", "last_outcome")

    def save_model(self, request: HttpRequest, obj: Schedule, form: ModelForm, change: bool) -> None:
        super().save_model(request, obj, form, change)
        messages.info(request, f"{obj.cron or obj.interval} means: {explain_schedule(obj.to_schedule())}.")

    def get_changelist_instance(self, request: HttpRequest) -> ChangeList:
        """Read the jobs of the whole page at once."""
        page = super().get_changelist_instance(request)
        try:
            jobs = {job.name: job for job in overview(scheduler.store, [row.job_name for row in page.result_list])}
        except StoreError as error:
            messages.error(request, f"The jobs could not be read: {error}")
            jobs = {}
        for row in page.result_list:
            row.job = jobs.get(row.job_name)
        return page

    def next_run(self, row: Schedule) -> str | None:
        if row.job is None or row.job.next is None:
            return None
        zone = Cron("@daily", row.time_zone).tz  # Unlike ZoneInfo, this takes every name that the form accepts.
        return f"{row.job.next.astimezone(zone):%Y-%m-%d %H:%M %Z}"

    def last_outcome(self, row: Schedule) -> str | None:
        if row.job is None or row.job.last is None:
            return None
        return f"{row.job.last.status}: {row.job.last_error}" if row.job.last_error else row.job.last.status
