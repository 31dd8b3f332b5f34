from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = (("schedules", "0001_initial"),)
    operations = (
        migrations.AlterField(
            model_name="schedule",
            name="cron",
            field=models.CharField(
                blank=True, help_text="Minute, hour, day, month and weekday, such as 30 9 * * mon-fri", max_length=200
            ),
        ),
        migrations.AddField(
            model_name="schedule",
            name="interval",
            field=models.CharField(
                blank=True, help_text="Instead of cron, such as 90 minutes or 2 weeks", max_length=50
            ),
        ),
        migrations.AddField(
            model_name="schedule",
            name="start",
            field=models.DateTimeField(
                blank=True, help_text="The interval's first run, in the site's time zone", null=True
            ),
        ),
    )
