"""What an error from `enqueue` does to the caller's transaction."""

import dataclasses

import jobq
from django.db import DatabaseError, ProgrammingError, connection, transaction
from django.test import TransactionTestCase
from jobq.errors import sqlstate

from shop.models import Order
from shop.tasks import echo

LARGE = "x" * 300_000


@jobq.job(queue="default")
def plain_job(payload): ...


class Refusals(TransactionTestCase):
    def order_and_catch(self, enqueue):
        """Returns the error, the number of committed orders, and whether on_commit hooks ran."""
        hooks = []
        with transaction.atomic():
            Order.objects.create(address="ada")
            transaction.on_commit(lambda: hooks.append(True))
            with self.assertRaises(DatabaseError) as caught:
                enqueue()
        return caught.exception, Order.objects.all().delete()[0], bool(hooks)

    def test_the_transaction_survives_a_refused_payload_or_a_taken_key(self):
        keyed = dataclasses.replace(echo, unique_key=str, on_conflict="error")
        keyed.enqueue(1)
        for enqueue, error_class, code in (
            (lambda: echo.enqueue(LARGE), DatabaseError, "JQ004"),
            (lambda: plain_job.enqueue(connection, LARGE), DatabaseError, "JQ004"),
            (lambda: plain_job.enqueue_many(connection, [1, LARGE]), DatabaseError, "JQ004"),
            (lambda: plain_job.open_batch(connection, LARGE), DatabaseError, "JQ004"),
            (lambda: keyed.enqueue(1), ProgrammingError, "42710"),
        ):
            with self.assertRaises(error_class) as outside:
                enqueue()
            error, *committed = self.order_and_catch(enqueue)
            self.assertEqual(committed, [1, True])
            self.assertEqual((type(error), sqlstate(error)), (type(outside.exception), code))
            self.assertEqual(str(error), str(outside.exception))

    def test_another_database_error_marks_the_transaction_for_rollback(self):
        for enqueue in (
            lambda: dataclasses.replace(echo, expires_in="soon").enqueue(1),
            lambda: plain_job.enqueue(connection, 1, delay="soon"),
        ):
            self.assertEqual(self.order_and_catch(enqueue)[1:], (0, False))

    def test_an_error_that_never_reached_the_server_does_not(self):
        with transaction.atomic():
            self.assertRaises(ValueError, plain_job.enqueue, connection, "\0")
            self.assertFalse(transaction.get_rollback())
