"""A placeholder model that gives jobs an entry and a view permission in the admin site."""

from typing import Any

from django.db import models


class _EmptyManager(models.Manager):
    """Returns no rows, to avoid scanning all jobs or dumping rows that loaddata can't restore."""

    def get_queryset(self) -> Any:
        return super().get_queryset().none()


class Job(models.Model):
    job_id = models.BigIntegerField(primary_key=True)

    objects = _EmptyManager()

    class Meta:
        managed = False
        db_table = '"jobq"."jobs"'
        default_permissions = ("view",)
