"""Tests the task results passed to signal receivers, and the number of queries that they need."""

import dataclasses
from unittest import mock

import jobq
from django.core.management import call_command
from django.db import OperationalError, connection, transaction
from django.test import TransactionTestCase
from jobq._job.actions import Action
from jobq._worker import results

from shop.tasks import atomic_echo, charge, echo, misbehave, signals
from shop.test_guest import work


def stored(result):
    return result.task.get_result(result.id)


class Signals(TransactionTestCase):
    def connect(self, signal, function):
        def receiver(task_result, **details):
            function(task_result)

        signal.connect(receiver)
        self.addCleanup(signal.disconnect, receiver)

    def record(self, signal):
        """Returns a list that collects a (received result, stored result) pair for each signal."""
        pairs = []
        self.connect(signal, lambda result: pairs.append((result, stored(result))))
        return pairs

    def test_results_passed_to_receivers_match_the_database(self):
        started, finished = self.record(signals.task_started), self.record(signals.task_finished)
        echo.using(priority=3, queue_name="billing").enqueue({"bb": 1, "a": 2})
        charge.enqueue("ada", 1)
        failing = misbehave.enqueue("exit")
        work()
        jobq.retry(connection, int(failing.id))  # resets the attempt count but keeps the error
        work()
        self.assertEqual([result.attempts for result, _ in started], [1, 1, 1, 2])
        self.assertEqual(len(finished), 4)
        for result, expected in started + finished:
            for field in dataclasses.fields(result):
                value, stored_value = getattr(result, field.name), getattr(expected, field.name)
                if field.name in ("started_at", "last_attempted_at") and result.attempts == 1:
                    self.assertLessEqual(stored_value, value)  # may be the worker's own time
                elif field.name != "finished_at":
                    self.assertEqual(value, stored_value)
        for result, _ in finished:
            self.assertLess(result.last_attempted_at, result.finished_at)

    def test_a_rejected_completion_is_not_reported_as_a_success(self):
        finished, send_batch = self.record(signals.task_finished), results.send_batch

        def fail_first(db, batch, *timeouts):
            if batch[0].action is Action.COMPLETE:
                run = batch[0].run
                db.query("SELECT jobq.fail($1, $2)", str(run.id), run.token, timeout=60)
            return send_batch(db, batch, *timeouts)

        echo.enqueue(1)
        with mock.patch.object(results, "send_batch", fail_first):
            work()
        self.assertEqual([result.status for result, _ in finished], ["FAILED"])

    def test_task_finished_is_not_sent_until_the_completion_is_recorded(self):
        finished, send_batch = self.record(signals.task_finished), results.send_batch
        errors = [jobq.errors.ServerError("55P03", "lock timeout")]

        def locked_once(db, batch, *timeouts):
            if batch[0].action is Action.COMPLETE and errors:
                raise errors.pop()
            return send_batch(db, batch, *timeouts)

        echo.enqueue(1)
        with mock.patch.object(results, "send_batch", locked_once):
            work()
        self.assertEqual([expected.status for _, expected in finished], ["SUCCESSFUL"])

    def test_queries_are_batched_across_concurrent_tasks(self):
        count, sent = 20, []
        take, query = results.ResultWriter._take_pending, results.Connection.query

        def take_from_all_tasks(worker):
            """Simulates a slow server, which responds once every task is waiting for it."""
            taken = take(worker)
            while sum(op.reply is not None for op in taken) < count and not worker._closing:
                taken += take(worker)
            return taken

        def record(db, sql, *values, **options):
            sent.append(sql)
            return query(db, sql, *values, **options)

        tasks = [echo.enqueue("x" * 2000) for _ in range(count)]
        with (
            mock.patch.object(results.ResultWriter, "_take_pending", take_from_all_tasks),
            mock.patch.object(results.Connection, "query", record),
        ):
            work(f"--queue=default={count}")
        self.assertEqual({stored(task).status for task in tasks}, {"SUCCESSFUL"})
        for call, times in ("jobq.job(", 0), ("jobq._complete_many(", 1):
            self.assertEqual(sum(call in sql for sql in sent), times, call)

    def test_atomic_task_that_cannot_begin_is_released_and_finishes_once(self):
        started, finished = self.record(signals.task_started), self.record(signals.task_finished)
        enter, errors = transaction.Atomic.__enter__, [OperationalError("too many connections")]

        def fail_once(atomic):
            if errors:
                raise errors.pop()
            return enter(atomic)

        result = charge.enqueue("ada", 1)
        with mock.patch.object(transaction.Atomic, "__enter__", fail_once):
            call_command("jobq_worker", "--max-jobs=1", verbosity=0)  # the release delays the job
        self.assertEqual((errors, len(started), len(finished)), ([], 1, 1))
        self.assertEqual((stored(result).status, stored(result).attempts), ("SUCCESSFUL", 1))

    def test_atomic_task_checks_a_large_result_without_the_workers_connection(self):
        """Behind a full pooler, that connection would wait for the task's transaction."""
        result = atomic_echo.enqueue("x" * 2000)
        with mock.patch.object(results, "send_batch", wraps=results.send_batch) as send_batch:
            work()
        self.assertEqual(stored(result).return_value, "x" * 2000)
        actions = [call.args[1][0].action for call in send_batch.call_args_list]
        self.assertNotIn(Action.RESULT_FITS, actions)
