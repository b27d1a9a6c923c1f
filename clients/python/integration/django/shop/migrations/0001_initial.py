"""Creates a queue, and a schedule that keeps the scheduler busy."""

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = (("jobq", "0001_initial"),)
    operations = (
        migrations.RunSQL("SELECT jobq.create_queue('mail'), jobq.create_queue('ticks')"),
        migrations.RunSQL("SELECT jobq.schedule('tick', 'every 1 second', 'ticks')"),
        migrations.CreateModel(
            "Order",
            [("id", models.BigAutoField(primary_key=True)), ("address", models.TextField())],
        ),
    )
