"""Creates the extension. Reversing this migration is a no-op, to avoid deleting all jobs."""

from typing import Any

from django.db import migrations, models

from jobq.django.apps import create_extension


def forwards(apps: Any, schema_editor: Any) -> None:
    create_extension(schema_editor.connection)


class Migration(migrations.Migration):
    initial = True
    operations = (
        migrations.RunPython(forwards, migrations.RunPython.noop),
        migrations.CreateModel(
            "Job",
            [("job_id", models.BigIntegerField(primary_key=True, serialize=False))],
            {"managed": False, "db_table": '"jobq"."jobs"', "default_permissions": ("view",)},
        ),
    )
