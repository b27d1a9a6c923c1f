"""The task that django_shop.py enqueues."""

import os
import sys

import jobq
from django.tasks import task


@task(queue_name="django", max_attempts=2)
def ship(order):
    if os.environ["WAREHOUSE"] == "closed":
        if order == "retrying":
            raise jobq.RetryIn("1 day")
        if order == "failed":
            raise RuntimeError("the warehouse is closed")
    sys.stdout.write(f"effect: {order} ship\n")
    return f"{order} ship"
