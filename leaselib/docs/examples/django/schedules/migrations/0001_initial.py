import django.utils.timezone
from django.db import migrations, models

import schedules.models


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="Schedule",
            fields=[
                ("id", models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID")),
                ("name", models.CharField(max_length=100, unique=True)),
                ("handler", models.CharField(choices=schedules.models.handler_choices, max_length=100)),
                (
                    "cron",
                    models.CharField(
                        help_text="Minute, hour, day, month and weekday, such as 30 9 * * mon-fri", max_length=200
                    ),
                ),
                (
                    "time_zone",
                    models.CharField(
                        default=django.utils.timezone.get_default_timezone_name,
                        help_text="Such as Europe/Paris",
                        max_length=100,
                    ),
                ),
                (
                    "arguments",
                    models.JSONField(blank=True, default=dict, help_text='Such as {"subject": "Hello"}', null=True),
                ),
                ("enabled", models.BooleanField(default=True)),
            ],
        ),
    )
