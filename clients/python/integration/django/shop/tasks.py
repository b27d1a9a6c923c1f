"""The test project's tasks. The first two are the examples from doc/frameworks/django.md."""

import asyncio
import contextvars
import functools
import os
import pathlib
import signal
import threading

import jobq
from asgiref.local import Local
from django.db import connection
from django.tasks import signals, task
from django.utils import timezone, translation

from shop.models import Order


@task
def confirm(address):
    return f"confirmed to {address}"


@task(queue_name="billing", max_attempts=5, atomic=True, group_key=lambda address, euro: address)
def charge(address, euro):
    Order.objects.create(address=address)
    if euro < 0:
        raise ValueError("no refunds")


@task
def echo(value):
    return value


@task(takes_context=True, max_attempts=2)
async def second_try(context):
    if context.attempt == 1:
        raise OSError("not\0yet " + "x" * 20_000)
    return await Order.objects.acount()


def ordinary_decorator(function):
    return functools.wraps(function)(lambda *args: function(*args))


@task(atomic=True)
@ordinary_decorator
async def decorated(address):
    return (await Order.objects.acreate(address=address)).address


@task(atomic=True)
def atomic_echo(value):
    return value


@task(unique_key=lambda kind: kind, on_conflict="keep")
def misbehave(kind):
    if kind == "sql":
        connection.cursor().execute("SELECT 1 / 0")
    if kind == "snooze":
        return jobq.Snooze("1 hour")
    if kind == "exit":
        raise SystemExit(1)
    return "x" * 300_000 if kind == "large" else object()


PLACES = (threading.local(), Local(), Local(thread_critical=True), connection)
TENANT = contextvars.ContextVar("tenant", default=None)


@task
def enter_tenant(name):
    """Stores the tenant name everywhere that applications commonly keep per-request state."""
    for place in PLACES:
        place.tenant = name
    TENANT.set(name)
    translation.activate("de")
    timezone.activate("Asia/Tokyo")


@task
def find_tenant():
    names = {TENANT.get(), *(getattr(place, "tenant", None) for place in PLACES)}
    return [
        sorted(names - {None}),
        translation.get_language(),
        str(timezone.get_current_timezone()),
    ]


@task
def query(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchone()


@task
async def query_in_loop(sql):
    return query.func(sql)


@task
def takes_sigterm():
    return signal.getsignal(signal.SIGTERM) != signal.SIG_DFL


@task
async def wait_for_file(path):
    while not pathlib.Path(path).exists():
        await asyncio.sleep(0.02)


@task
def hang():
    os.write(1, b"hanging\n")
    threading.Event().wait()


@task(atomic=True)
def atomic_hang():
    hang.func()


@task
def note_finish(path):
    """A no-op task. When it finishes, the `write_status` receiver writes its status to `path`."""


def write_status(task_result, **details):
    if task_result.task.func is note_finish.func:
        task_result.refresh()
        pathlib.Path(task_result.args[0]).write_text(task_result.status)


signals.task_finished.connect(write_status)


@task
async def query_in_executor(sql):
    return await asyncio.to_thread(query.call, sql)


@task(takes_context=True)
def until_stopped(context, path):
    context.progress({"done": 1})
    context.log("started")
    while context.reason is None:
        threading.Event().wait(0.01)
    pathlib.Path(path).write_text(context.reason)
    context.check()


@task(takes_context=True)
async def until_stopped_async(context, path):
    until_stopped.func(context, path)


@task(max_attempts=3, backoff=lambda attempt, error: error.args[0] or jobq.Discard())
def fail(delay):
    raise OSError(delay)


@task(queue_name="billing", priority=7, expires_in="1 hour", group_key=lambda days=30: days)
def empty_trash(days=30):
    return days
