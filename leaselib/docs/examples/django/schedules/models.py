from collections.abc import Callable
from functools import partial
from inspect import Signature, signature
from typing import Any

from django.conf import settings
from django.core.exceptions import ValidationError
from django.db import connection, models, transaction
from django.db.models.signals import post_delete, post_save
from django.dispatch import receiver
from django.utils.timezone import get_default_timezone_name

from leaselib import ConfigurationError, Cron, MemoryStore
from leaselib.integrations.django import scheduler
from schedules.jobs import HANDLERS


def handler_choices() -> list[tuple[str, str]]:
    return [(name, name) for name in HANDLERS]


class Schedule(models.Model):
    name = models.CharField(max_length=100, unique=True)
    handler = models.CharField(max_length=100, choices=handler_choices)
    cron = models.CharField(max_length=200, help_text="Minute, hour, day, month and weekday, such as 30 9 * * mon-fri")
    time_zone = models.CharField(max_length=100, default=get_default_timezone_name, help_text="Such as Europe/Paris")
    arguments = models.JSONField(default=dict, blank=True, null=True, help_text='Such as {"subject": "Hello"}')
    enabled = models.BooleanField(default=True)

    def __str__(self) -> str:
        return self.name

    @transaction.atomic  # Django's own transaction would end before post_save.
    def save(self, **options: Any) -> None:
        super().save(**options)

    @property
    def job_name(self) -> str:
        return f"schedule:{self.pk}"

    def clean(self) -> None:
        """Try the job in a temporary store, so that a mistake becomes a form error."""
        if not self.cron or self.handler not in HANDLERS:
            return  # The field reports this itself.
        parameters = [each for each in signature(HANDLERS[self.handler]).parameters.values() if each.name != "ctx"]
        try:
            MemoryStore().put_job("trial", self.handler, Cron(self.cron, self.time_zone), kwargs=self.arguments)
            Signature(parameters).bind(**(self.arguments or {}))
        except ConfigurationError as error:
            raise ValidationError(str(error)) from error
        except TypeError as error:
            raise ValidationError(f"The arguments do not fit {self.handler}{Signature(parameters)}: {error}") from error


@receiver(post_save, sender=Schedule)
def put_job(instance: Schedule, **_: object) -> None:
    row = Schedule.objects.get(pk=instance.pk)  # With update_fields, the instance can differ from the row.
    cron = Cron(row.cron, row.time_zone)
    write(partial(scheduler.put_job, row.job_name, row.handler, cron, kwargs=row.arguments, paused=not row.enabled))


@receiver(post_delete, sender=Schedule)  # A bulk deletion sends this signal, but does not call Model.delete().
def delete_job(instance: Schedule, **_: object) -> None:
    write(partial(scheduler.delete_job, instance.job_name))


def write(change: Callable[..., object]) -> None:
    if "DATABASE" in settings.LEASELIB:  # The row and its job commit together.
        change(connection=connection)
    else:
        transaction.on_commit(change)
