"""A task's limits apply to its jobs from SQL, even if nothing has imported the task yet."""

import dataclasses
import sys

from django.tasks.exceptions import InvalidTask
from django.test import TestCase, TransactionTestCase
from jobq.django._task import task_limits
from jobq.django.testing import run_tasks

from shop.models import Order
from shop.tasks import echo
from shop.test_tasks import run_command
from shop.tests import rows


def enqueue(name, label):
    rows(
        f"""SELECT jobq.enqueue('default', '{{"args": ["{label}"], "kwargs": {{}}}}',
        name => 'shop.late.{name}', group_key => 'fifo')"""
    )


def alter_queue(max_attempts, on_dead, backoff, backoff_base):
    rows(
        f"SELECT jobq.alter_queue('default', max_attempts => {max_attempts},"
        f" on_dead => '{on_dead}', backoff => '{backoff}', backoff_base => '{backoff_base}')"
    )


class Limits:
    def setUp(self):
        sys.modules.pop("shop.late", None)
        for name in [name for name in task_limits if name.startswith("shop.late.")]:
            del task_limits[name]
        columns = "max_attempts, on_dead, backoff, backoff_base::text"
        (original,) = rows(f"SELECT {columns} FROM jobq.queues WHERE queue = 'default'")
        self.addCleanup(alter_queue, *original)
        alter_queue(2, "skip", "fixed", "0")

    def test_limits_apply_and_the_group_keeps_its_order(self):
        enqueue("once", "a")
        enqueue("thrice", "b")
        enqueue("alias", "c")
        self.work(runs=5)
        self.assertEqual("".join(order.address for order in Order.objects.order_by("id")), "abbbc")
        self.assertEqual(
            rows("SELECT state, attempt FROM jobq.jobs WHERE group_key = 'fifo' ORDER BY job_id"),
            [("dead", 1), ("dead", 3), ("dead", 1)],
        )


class Inline(Limits, TestCase):
    def work(self, runs):
        run_tasks()

    def test_a_limit_of_the_wrong_type_is_refused(self):
        for limit in {"timeout": 30}, {"max_attempts": "many"}:
            self.assertRaises(InvalidTask, dataclasses.replace, echo, **limit)


class Threads(Limits, TransactionTestCase):
    options = ()

    def work(self, runs):
        run_command(f"--max-jobs={runs}", *self.options)

    def test_a_new_worker_continues_past_the_queues_limit(self):
        enqueue("thrice", "a")
        self.work(runs=2)
        self.work(runs=1)
        self.assertEqual(Order.objects.count(), 3)


class Processes(Threads):
    options = ("--processes=1",)
