"""The model that gives jobs their place and their permission in the admin site."""

from typing import Any

from django.db import models


class _EmptyManager(models.Manager):
    """A query would read all jobs, and dumpdata would write rows that loaddata cannot load."""

    def get_queryset(self) -> Any:
        return super().get_queryset().none()


class Job(models.Model):
    job_id = models.BigIntegerField(primary_key=True)

    objects = _EmptyManager()

    class Meta:
        managed = False
        db_table = '"jobq"."jobs"'
        default_permissions = ("view",)
