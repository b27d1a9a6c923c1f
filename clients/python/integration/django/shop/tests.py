"""Basic tests, split into four classes so that each process gets one with --parallel 4."""

from django.db import connection, transaction
from django.test import TestCase, TransactionTestCase

from shop.models import place_order


def rows(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall()


def waiting_mails():
    return rows("SELECT payload #>> '{}' FROM jobq.jobs WHERE queue = 'mail' AND state = 'ready'")


class Enqueue(TestCase):
    def test_placing_an_order_enqueues_an_email(self):
        place_order("ada")
        self.assertEqual(waiting_mails(), [("ada",)])


class Rollback(TestCase):
    def test_a_rollback_removes_the_job(self):
        with transaction.atomic():
            place_order("bob")
            transaction.set_rollback(True)
        self.assertEqual(waiting_mails(), [])


class Work(TransactionTestCase):
    def test_a_worker_completes_the_job(self):
        place_order("cy")
        done = rows("SELECT jobq.complete(job_id, token) FROM jobq.dequeue('mail')")
        self.assertEqual(done, [(True,)])
        self.assertEqual(rows("SELECT * FROM jobq.verify()"), [])


class Later(TransactionTestCase):
    def test_delayed_job_runs_after_advancing_the_clock(self):
        rows("SELECT jobq.enqueue('mail', delay => '1 hour')")
        rows("SELECT jobq.test_clock('1 hour')")
        done = rows(
            "SELECT jobq.complete(job_id, token) FROM jobq.dequeue('mail', wait => '1 min')"
        )
        self.assertEqual(done, [(True,)])
        self.assertEqual(rows("SELECT * FROM jobq.verify()"), [])
