"""A sales report, and a stand-in for the slow service that has its figures."""

import time
import uuid

from django.db import models


class Report(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4)
    created_at = models.DateTimeField(auto_now_add=True)
    part_ids = models.JSONField(default=list)  # the result IDs of the tasks for its regions
    total = models.IntegerField(null=True)


def fetch_sales(region: str, month: int) -> int:
    time.sleep(len(region) / 10)
    return 100 * month * len(region)
