from uuid import uuid4

from django.db import models
from django.utils import timezone


class Reminder(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid4)
    owner = models.CharField(max_length=64, db_index=True, null=True)  # Old code sets none during a deploy.
    text = models.TextField()
    sent_on = models.DateField(null=True)


class Export(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid4)
    content = models.TextField()
    created_on = models.DateField(default=timezone.localdate)
