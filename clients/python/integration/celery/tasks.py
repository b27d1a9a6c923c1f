"""The example app from doc/frameworks/celery.md, with extra tasks for the tests.

Tasks record their progress in the `marks` table.
"""

import asyncio
import os
import signal
import time

import jobq.celery
import psycopg
from celery import chord, signals
from celery.exceptions import Ignore, Reject
from celery.worker.request import Request
from kombu import Exchange, Queue
from kombu.common import Broadcast
from shop import app

# Use long leases so that they don't expire on a slow machine.
app.conf.broker_transport_options["queue_settings"]["lease"] = "1 hour"
app.conf.worker_prefetch_multiplier = 4  # Celery's default, since some tests need prefetched tasks
app.conf.result_chord_retry_interval = 0.1
app.conf.task_queues = [
    Queue("celery"),
    Queue("logs", Exchange("logs", "topic"), routing_key="error.#"),
    Broadcast("everybody"),
]
app.conf.worker_enable_remote_control = "NO_CONTROL" not in os.environ
app.conf.beat_schedule = {"tick": {"task": "tasks.mark", "schedule": 0.2, "args": ["tick"]}}


def sql(statement, *values):
    with psycopg.connect("dbname=shop user=shop", autocommit=True) as db:
        return db.execute(statement, values).fetchall()


@app.task
def mark(text):
    sql("INSERT INTO marks (mark) VALUES (%s) RETURNING id", text)


@app.task
def add(a, b):
    return a + b


@app.task(acks_late=False)
def early():
    pass


@app.task
def total(numbers):
    return sum(numbers)


@app.task(bind=True)
def hold(self, name):
    """Blocks until the test inserts "NAME go" into the marks table."""
    mark(f"{name} {'again' if self.request.delivery_info['redelivered'] else 'started'}")
    while True:
        try:
            if sql("SELECT FROM marks WHERE mark = %s", f"{name} go"):
                return
        except psycopg.OperationalError:  # the server is restarting
            pass
        time.sleep(0.05)


@app.task(bind=True)
def header(self, name):
    return repr(self.request.headers[name])


@app.task
def echo(*args, **kwargs):
    return ascii((args, kwargs))


@app.task
def hang():
    time.sleep(3600)


@app.task
def ignore():
    raise Ignore


@app.task(reject_on_worker_lost=False)
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


@app.task(reject_on_worker_lost=False, on_success=lambda *_: crash())
def crash_after_success():
    pass


@app.task(acks_on_failure_or_timeout=False, acks_on_failure=False)
def fail_unacknowledged():
    fail()


def write_report():
    raise OSError("disk full")


@app.task
def fail_with_cause(grouped):
    try:
        try:
            try:
                {}["cached report"]
            except KeyError:  # unrelated to the failure, so not its root cause
                write_report()
        except OSError:
            raise RuntimeError("no report")  # noqa: B904
    except RuntimeError as error:
        if grouped:
            raise ExceptionGroup("reports", [error]) from None
        raise


@app.task
def fail():
    raise KeyError("no luck")


@app.task(bind=True)
def unlucky(self, how):
    """Crashes or requeues on the first delivery. With how="always", it requeues every time."""
    if self.request.delivery_info["redelivered"] and how != "always":
        return "redelivered"
    if how == "killed":
        os.kill(os.getpid(), signal.SIGKILL)
    raise Reject(requeue=True)


@app.task(bind=True)
def continued(self, how):
    """Calls retry() or replace() in a transaction, which the resulting exception rolls back."""
    if self.request.retries == 2:
        return 3
    with psycopg.connect("dbname=shop") as db, jobq.celery.using(db):
        if how == "retry":
            raise self.retry(countdown=0.01)
        raise self.replace(chord([add.s(1, 2)], total.s()) if how == "chord" else add.s(1, 2))


@app.task(bind=True, autoretry_for=(ConnectionError,), retry_kwargs={"countdown": 0.01})
def flaky(self):
    if self.request.retries == 0:
        raise ConnectionError("the real cause")
    return self.request.retries


@app.task
def shut_down_cold():
    signal.raise_signal(signal.SIGQUIT)


@app.task(reject_on_worker_lost=False)
def abort():
    raise asyncio.CancelledError


def acknowledge_at_once(task, app, consumer):
    """A strategy that, like celery-batches, never sends its requests to the pool."""

    def handle(message, *_, **__):
        request = Request(message, app=app, task=task)
        signals.task_received.send(sender=consumer, request=request)
        message.ack()

    return handle


@app.task(Strategy="tasks:acknowledge_at_once")
def self_acknowledging():
    pass
