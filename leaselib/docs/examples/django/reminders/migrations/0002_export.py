import uuid

from django.db import migrations, models
from django.utils import timezone


class Migration(migrations.Migration):
    dependencies = (("reminders", "0001_initial"),)
    operations = (
        migrations.CreateModel(
            name="Export",
            fields=[
                ("id", models.UUIDField(default=uuid.uuid4, primary_key=True, serialize=False)),
                ("content", models.TextField()),
                ("created_on", models.DateField(default=timezone.localdate)),
            ],
        ),
    )
