from uuid import uuid4

from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    operations = (
        migrations.CreateModel(
            name="Reminder",
            fields=[
                ("id", models.UUIDField(default=uuid4, primary_key=True, serialize=False)),
                ("text", models.TextField()),
                ("sent_on", models.DateField(null=True)),
            ],
        ),
    )
