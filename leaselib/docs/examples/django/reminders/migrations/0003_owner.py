from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = (("reminders", "0002_export"),)
    operations = (
        migrations.AddField(
            model_name="reminder",
            name="owner",
            field=models.CharField(db_index=True, max_length=64, null=True),
        ),
    )
