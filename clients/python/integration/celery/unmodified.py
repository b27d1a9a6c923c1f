"""An application that never imports jobq, and selects it through settings alone."""

import time

from celery import Celery

app = Celery(broker="jobq://shop@/shop")
app.conf.update(broker_transport="jobq.celery:Transport", task_acks_late=True)


@app.task(time_limit=0.1)
def hang():
    time.sleep(3600)


@app.task(time_limit=0.1, acks_on_failure_or_timeout=False, acks_on_timeout=False)
def hang_unacknowledged():
    time.sleep(3600)
