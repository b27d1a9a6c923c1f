"""A failed task's locals are freed without the garbage collector."""

import gc
import io
import weakref

from django.core.management import call_command
from django.test import TransactionTestCase

from shop.tasks import task

ALIVE = weakref.WeakSet()


class Data:
    pass


@task
def fail():
    data = Data()
    ALIVE.add(data)
    try:
        raise KeyError("missing")
    except KeyError as error:
        raise ValueError("no") from error


@task
async def fail_async():
    fail.func()


@task(atomic=True)
def fail_atomic():
    fail.func()


class MemoryTest(TransactionTestCase):
    def test_failed_tasks_free_their_locals(self):
        gc.disable()
        self.addCleanup(gc.enable)
        results = [failing.enqueue() for failing in (fail, fail_async, fail_atomic)]
        call_command("jobq_worker", "--until-empty", "--queue=default=1", stdout=io.StringIO())
        for result in results:
            result.refresh()
            self.assertIs(result.errors[0].exception_class, ValueError)
        self.assertEqual(len(ALIVE), 0)
