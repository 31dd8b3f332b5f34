from uuid import uuid4

from django.db import models


class Reminder(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid4)
    text = models.TextField()
    sent_on = models.DateField(null=True)
