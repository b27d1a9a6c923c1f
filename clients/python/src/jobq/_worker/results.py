"""The worker's second connection, which sends outcomes and every other write for its jobs.

Operations wait in one queue. Each round takes all of them, and sends one statement for its log
lines, steps and completions, and one for each other action. An idle worker therefore writes
immediately, and a busy one in large batches. If a statement fails because of one job, it is split
by action and then bisected, so that the other jobs are unaffected.
"""

import collections
import concurrent.futures
import contextlib
import functools
import itertools
import logging
import math
import operator
import queue
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any

from .. import _text
from .._db.connection import Connection, ConnectionLost, Rows
from .._db.error_class import ErrorClass, classify_error
from .._db.url import Url
from .._job.actions import WAIT_ACTIONS, Action
from .._job.backoff import log_invalid_retry_delay
from .._job.error_text import join_truncated
from .._job.outcomes import Complete, Fail, Release
from .._job.run import JobRun
from .._log import log
from .._log_buffer import buffered_log
from ..errors import Discard, ServerError, sqlstate
from .job_result import DROPPED_WITHOUT_REASON, replace_rejected, replace_too_large
from .operations import MERGED_ACTIONS, OUTCOME_ACTIONS, Operation, is_compact, send_batch
from .postponed import AUTO_LOCK_TIMEOUT, MIN_LOCK_TIMEOUT, PostponedOperations
from .updates import UpdateScheduler, as_rows, batch_by_size, split_update, take_log, take_progress

MAX_LAG = 1.0  # stop claiming while an operation has been pending for this many seconds
MAX_UNSENT_OPERATIONS = 10_000  # stop claiming above this many pending and postponed operations
# Give up on an operation after this many transient errors. Job outcomes are retried without limit.
MAX_TRANSIENT_FAILURES = 5
PROGRESS_LOCK_TIMEOUT = 100  # milliseconds; the handler's transaction may hold the job's lock
UNHANDLED_SPACING = 0.001  # seconds between retries of unhandled jobs, to avoid a busy loop
MAX_UNHANDLED_NAMES = 100  # maximum number of distinct unhandled job names to log

_ACTION_BY_OUTCOME: dict[type, Action] = {Complete: Action.COMPLETE, Fail: Action.FAIL}
_STEP_ACTIONS = (Action.STEP, Action.START_STEP, Action.CHECKPOINT, Action.SPAWN)
# These actions don't have to wait behind their lease's postponed operations.
_UNORDERED_ACTIONS = (Action.PROGRESS, Action.COOL_DOWN, Action.RESULT_FITS, Action.QUERY)

_INTERRUPT_WAIT_SQL = "SELECT jobq._interrupt_wait($1)"
_RELEASE_RUNNING_SQL = (
    "SELECT set_config('lock_timeout', $5, true), (SELECT count(*)"
    " FROM unnest($1::bigint[], $2::bigint[], $3::interval[]) x (job, token, delay),"
    " jobq.release_many(ARRAY[job], ARRAY[token], delay, $4))"
)


class ResultWriter(threading.Thread):
    def __init__(self, url: Url, worker: str | None = None) -> None:
        super().__init__(name="jobq results", daemon=True)
        self.connection = Connection(url, "saving results", worker)
        self.connection.logs_warnings = True
        # Callbacks for when outcomes or cool-downs have been recorded, or have failed for good.
        self.on_recorded: Callable[[Sequence[JobRun]], None] = lambda runs: None
        self.on_cool_down: Callable[[Sequence[JobRun]], None] = lambda runs: None
        self.is_stopping: Callable[[], bool] = lambda: False
        self.lost_leases = 0  # number of leases lost before their jobs finished
        # Operations for the next round. A None entry just wakes up the thread.
        self._pending: queue.SimpleQueue[Operation | None] = queue.SimpleQueue()
        self._queued_at: float | None = None  # when the oldest pending operation was queued
        self._round_queued_at: float | None = None  # _queued_at for the round in progress
        self._postponed = PostponedOperations()
        self._updates = UpdateScheduler()
        # A handler's thread can end a hand-over while we are blocked in a statement. This lock
        # protects the next two fields, and must be held to take updates from a job's buffer.
        self._hand_over_lock = threading.Lock()
        self._hand_overs: dict[JobRun, Operation] = {}  # those that still need a response
        self._unconfirmed: dict[Operation, None] = {}  # updates taken but not yet stored, in order
        # Several Celery channels share one writer, so there can be more than one wait.
        self._waits_to_interrupt: set[str] = set()
        self._closing = False
        self._abandoned = threading.Event()
        self.connection.is_closing = self._is_abandoned
        # When the job that we most recently released for lack of a handler becomes due again.
        self._unhandled_retry_at = 0.0
        self._unreadable_names: set[str | None] = set()  # jobs that we have logged as unreadable
        self._still_running: list[JobRun] = []  # jobs whose handlers ignored the shutdown

    def _is_abandoned(self) -> bool:
        return self._abandoned.is_set()

    def is_behind(self) -> bool:
        """Whether writes have fallen so far behind that the worker must stop claiming jobs.

        This limits how many finished jobs would run again after a crash.
        """
        oldest = self._round_queued_at or self._queued_at
        if oldest is not None and time.monotonic() - oldest > MAX_LAG:
            return True
        return self._pending.qsize() + self._postponed.count > MAX_UNSENT_OPERATIONS

    def add_outcome(self, run: JobRun) -> None:
        """Queues the job's outcome."""
        outcome = run.report
        assert outcome is not None
        if type(outcome) is Release:
            self.release(run, outcome)
        else:
            self._add(Operation(_ACTION_BY_OUTCOME[type(outcome)], run, outcome))

    def fail(self, run: JobRun, outcome: Fail) -> None:
        """Queues the job's failure, regardless of `run.report`."""
        self._add(Operation(Action.FAIL, run, outcome))

    def release(self, run: JobRun, outcome: Release) -> None:
        """Queues the job's release, regardless of `run.report`."""
        if outcome.cool_down is not None:
            self._add(Operation(Action.COOL_DOWN, run, (*outcome.cool_down, outcome.delay)))
        if outcome.unhandled:
            now = time.monotonic()
            due = self._unhandled_retry_at = max(self._unhandled_retry_at, now) + UNHANDLED_SPACING
            self._add(
                Operation(Action.RELEASE_UNHANDLED, run, (f"{due - now:.3f} s", outcome.reason))
            )
            if outcome.reason is not None:
                self._log_unreadable(run, outcome.reason)
        else:
            values = outcome.delay, outcome.reason, outcome.pool_error is not None
            self._add(Operation(Action.RELEASE, run, values))

    def _log_unreadable(self, run: JobRun, reason: str) -> None:
        logged = self._unreadable_names
        if run.name not in logged and len(logged) < MAX_UNHANDLED_NAMES:
            logged.add(run.name)
            run.log(logging.WARNING, "was released for other workers: %s", reason)

    def call(self, run: JobRun, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        operation = Operation(action, run, values)
        reply = operation.reply = concurrent.futures.Future()
        # Mark the future as running, so that cancelling the handler's task doesn't cancel it too.
        reply.set_running_or_notify_cancel()
        if action is Action.END_HAND_OVER:
            self._end_hand_over(run, with_progress=values[0] is not None)
            reply.set_result([])
        elif action is not Action.HAND_OVER:
            self._add(operation)
        elif run.updates is None:
            # With nothing to send, the handler need not wait for other jobs' statements.
            run.locked_by_tx = True
            reply.set_result([])
        else:
            with self._hand_over_lock:
                self._hand_overs[run] = operation
            self._add(operation)
        return reply

    def _end_hand_over(self, run: JobRun, with_progress: bool) -> None:
        """Responds to the job's pending hand-over, if any, with the updates we have yet to store.

        We still send those that we had taken. That is harmless, because the server ignores log
        lines whose seq it has seen.
        """
        with self._hand_over_lock:
            if (operation := self._hand_overs.pop(run, None)) is None:
                return
            run.locked_by_tx = True
            updates = [
                update
                for update in self._unconfirmed
                if update.run is run and (with_progress or update.action is not Action.PROGRESS)
            ]
            for update in updates:
                del self._unconfirmed[update]
            updates += take_log(run) + (take_progress(run) if with_progress else [])
        assert operation.reply is not None
        operation.reply.set_result(as_rows(updates))

    def _add(self, operation: Operation) -> None:
        # No lock is needed. We set the time before put(), and _take_pending() clears it after
        # draining the queue, so an empty queue never has a stale time.
        if self._queued_at is None:
            self._queued_at = time.monotonic()
        self._pending.put(operation)

    def on_update_buffered(self, run: JobRun) -> None:
        if run not in self._updates.runs:
            self._updates.runs.add(run)
            self._pending.put(None)

    def interrupt_wait(self, wait_id: str) -> None:
        """Interrupts the claim connection's wait with this ID."""
        self._waits_to_interrupt.add(wait_id)
        self._pending.put(None)

    def withdraw_interrupt(self, wait_id: str) -> None:
        self._waits_to_interrupt.discard(wait_id)

    def on_lease_lost(self, run: JobRun) -> None:
        """Counts and logs a lost lease."""
        self.lost_leases += 1
        run.log(
            logging.WARNING,
            "lost its lease, so its result is discarded. Did a handler hold the GIL, or was the"
            " database unreachable?",
        )

    def close(self, running: list[JobRun]) -> None:
        """Asks the thread to send all pending operations, release the `running` jobs, and exit."""
        for run in running:
            run.end("released")
        self._still_running = running
        self._closing = True
        self._pending.put(None)

    def abandon(self) -> None:
        """Stops retrying, so that the thread can exit even if the server is unreachable."""
        self._abandoned.set()

    # Methods that run in the results thread

    @buffered_log()
    def run(self) -> None:
        self.send_until_closed()

    def send_until_closed(self) -> None:
        while not self._closing or not self._pending.empty():
            self._send_round()
        if self._still_running:
            with self._hand_over_lock:
                updates = [update for run in self._still_running for update in take_log(run)]
            self._send_all(updates, AUTO_LOCK_TIMEOUT)
            self._release_running(self._still_running, "1s")
        while self._postponed.count and not self._abandoned.is_set():
            self._send_round()
        self.connection.close()

    def _send_round(self) -> None:
        operations = self._take_pending()
        updates = []
        with self._hand_over_lock:
            for op in [op for op in operations if op.run.updates is not None]:
                updates += self._updates.take(op.run, with_progress=op.action not in _STEP_ACTIONS)
            if self._updates.runs:
                updates += self._updates.take_due(self._postponed.has)
            self._unconfirmed.update(dict.fromkeys(updates))
        operations += updates
        if self._waits_to_interrupt and not is_compact(operations):
            self._send_interrupt()
        self._send_all(operations, AUTO_LOCK_TIMEOUT)
        self._round_queued_at = None
        if self._waits_to_interrupt:
            self._pending.put(None)
        if self._postponed.count:
            self._postponed.retry(self._send_all)

    def _take_interrupt(self) -> str | None:
        try:
            return self._waits_to_interrupt.pop()
        except KeyError:
            return None

    def _send_interrupt(self) -> None:
        """Sends an interrupt request that can't go along with the round.

        If the server rejects it, the wait just runs until its timeout.
        """
        wait_id = self._take_interrupt()

        def send() -> Rows:
            if wait_id is None or self._closing:  # don't hold up the exit
                return []
            return self.connection.query(_INTERRUPT_WAIT_SQL, wait_id)

        with contextlib.suppress(ConnectionLost, ServerError):
            self._retry_while_unavailable(send)

    def _take_pending(self) -> list[Operation]:
        """Drains the queue, first blocking until an operation arrives or other work is due."""
        delay = min(self._updates.time_until_due(), self._postponed.time_until_due())
        try:
            taken = [self._pending.get(timeout=None if delay == math.inf else delay)]
        except queue.Empty:
            return []
        taken += [self._pending.get() for _ in range(self._pending.qsize())]
        self._round_queued_at, self._queued_at = self._queued_at or time.monotonic(), None
        return list(filter(None, taken))

    def _send_all(self, operations: list[Operation], lock_wait: int) -> None:
        """Sends operations grouped by action. `lock_wait` is in ms, or AUTO_LOCK_TIMEOUT."""
        by_action = collections.defaultdict(list)
        for operation in operations:
            by_action[operation.action].append(operation)
        merged = sorted(MERGED_ACTIONS.intersection(by_action))
        for action in sorted(by_action):
            if len(merged) > 1 and action is merged[0] and lock_wait == AUTO_LOCK_TIMEOUT:
                self._send_together([by_action[one] for one in merged])
            batch = by_action[action]
            if action is Action.HAND_OVER:
                for operation in batch:
                    self._hand_over(operation)
            elif action is Action.QUERY:
                for operation in batch:
                    self._send_batch([operation], lock_wait)
            elif action is Action.UPDATE:
                for part in batch_by_size(batch):
                    self._send_batch(part, lock_wait)
            else:
                self._send_batch(batch, lock_wait)

    def _send_together(self, batches: list[list[Operation]]) -> None:
        """Tries to send batches with MERGED_ACTIONS as one transaction.

        It leaves in each list only the operations that have yet to be sent or postponed.
        """
        if batches[0][0].action is Action.UPDATE and len(batch_by_size(batches[0])) > 1:
            return
        for batch in batches:
            batch[:] = self._filter_postponed(batch)
        if not (operations := [op for batch in batches for op in batch]):
            return
        try:
            rows = self._query_with_retry(operations, AUTO_LOCK_TIMEOUT)
        except Exception as error:
            if classify_error(error) is ErrorClass.LOCKED:
                self._postponed.last_lock_conflict_at = time.monotonic()
            return
        for batch in batches:
            batch.clear()
        self._handle_rows(operations, rows, AUTO_LOCK_TIMEOUT)

    def _hand_over(self, operation: Operation) -> None:
        run = operation.run
        with self._hand_over_lock:
            if self._hand_overs.get(run) is not operation:
                return  # the handler has stopped waiting
            del self._hand_overs[run]
            run.locked_by_tx = True
            updates = self._postponed.take_updates(run) + take_log(run)
        self._forget_updates(updates)
        assert operation.reply is not None
        operation.reply.set_result(as_rows(updates))

    def _forget_updates(self, updates: list[Operation]) -> None:
        with self._hand_over_lock:
            for update in updates:
                self._unconfirmed.pop(update, None)

    def _send_batch(self, operations: list[Operation], lock_wait: int) -> None:
        """Sends operations that have the same action, until each is finished or postponed."""
        if not operations or not (batch := self._filter_postponed(operations)):
            return
        try:
            rows = self._query_with_retry(batch, lock_wait)
        except Exception as error:
            self._recover_batch(batch, error, lock_wait)
            return
        self._handle_rows(batch, rows, lock_wait)

    def _handle_rows(self, batch: list[Operation], rows: Rows, lock_wait: int) -> None:
        """Handles the response to a batch, in which any outcomes come last."""
        if batch[0].action not in OUTCOME_ACTIONS:
            self._send_replies(batch, rows)
        if batch[-1].action in OUTCOME_ACTIONS and (to_resend := self._check_outcomes(batch, rows)):
            self._send_all(to_resend, lock_wait)
            resent = set(to_resend)
            batch = [op for op in batch if op not in resent]
        for action, finished in itertools.groupby(batch, operator.attrgetter("action")):
            self._finish_operation(action, list(finished))

    def _filter_postponed(self, operations: list[Operation]) -> list[Operation]:
        """Returns the operations that can be sent now.

        To preserve ordering, the rest are queued behind their lease's postponed operations.
        """
        if not self._postponed.count or operations[0].action in _UNORDERED_ACTIONS:
            return operations
        sendable: list[Operation] = []
        for operation in operations:
            if self._postponed.has(operation.run):
                self._postponed.add(operation)
            else:
                sendable.append(operation)
        return sendable

    def _query_with_retry(self, batch: list[Operation], lock_wait: int) -> Rows:
        """Runs the batch's statement, and retries it while the server is unavailable."""
        if batch[0].action is Action.FLUSH:
            return []

        def send() -> Rows:
            lock_timeout = self._postponed.lock_timeout(lock_wait)
            if batch[0].action is Action.PROGRESS:
                lock_timeout = min(lock_timeout, PROGRESS_LOCK_TIMEOUT)
            return self._execute(batch, lock_timeout)

        return self._retry_while_unavailable(send)

    def _retry_while_unavailable(self, send: Callable[[], Rows]) -> Rows:
        while True:
            try:
                return send()
            except (ConnectionLost, ServerError) as error:
                if classify_error(error) is not ErrorClass.UNAVAILABLE:
                    raise
                if self._abandoned.wait(self.connection.record_failure(error)):
                    raise

    def _execute(self, batch: list[Operation], lock_timeout: int) -> Rows:
        """Runs the batch's statement, which may wait `lock_timeout` milliseconds for a lock."""
        wait_id = self._take_interrupt() if is_compact(batch) else None
        try:
            return send_batch(self.connection, batch, lock_timeout, wait_id)
        except ConnectionLost, ServerError:
            if wait_id is not None:
                self._waits_to_interrupt.add(wait_id)  # the request may not have arrived
            raise

    def _send_replies(self, batch: list[Operation], rows: Rows) -> None:
        """Resolves each operation's future with its result rows."""
        rows_by_position = (
            {1: rows} if len(batch) == 1 else {int(row[0] or 0): [row] for row in rows}
        )
        for position, operation in enumerate(batch, 1):
            if operation.reply is not None:
                response = rows_by_position.get(position, [])
                # The handler may be slow to see this, and a heartbeat would find the lease gone.
                if operation.action in WAIT_ACTIONS and response[0][1] == "suspended":
                    operation.run.end("suspended")
                operation.reply.set_result(response)

    def _check_outcomes(self, batch: list[Operation], rows: Rows) -> list[Operation]:
        """Logs unexpected statuses, and returns the outcomes that must be resent.

        We resend a completion whose result was too large, along with the later jobs in its group.
        """
        to_resend = []
        for position, status, _ in rows:
            operation = batch[int(position or 0) - 1]
            run = operation.run
            if status == "result_too_large":
                self._drop_result(operation, replace_too_large)
                to_resend.append(operation)
            elif status == "out_of_order" and to_resend:
                to_resend.append(operation)
            elif status == "lost" and run.outcome == "timeout" and operation.action is Action.FAIL:
                pass  # the server has recorded the timeout itself
            elif operation.action is Action.RELEASE and (
                run.outcome == "lost" or run.released_early
            ):
                pass  # we released the job only in case we still had its lease
            elif status in ("lost", "out_of_order"):
                run.outcome_rejected = True
                self.on_lease_lost(run)
            elif status == "dead":
                run.log(logging.ERROR, "failed permanently and is now dead")
            elif status == "blocked":
                run.log(
                    logging.ERROR,
                    "failed permanently and is now dead; group %s is blocked until you call"
                    " jobq.unblock_group()",
                    run.group_key,
                )
        return to_resend

    def _recover_batch(self, batch: list[Operation], error: Exception, lock_wait: int) -> None:
        """Bisects a failed batch, and then postpones, repairs or drops the offending operation."""
        if self._abandoned.is_set():
            for operation in batch:
                self._handle_failure(operation, error)
            return
        self.connection.last_error = None  # the connection itself is healthy
        error_class = classify_error(error)
        if error_class is ErrorClass.LOCKED:
            self._postponed.last_lock_conflict_at = time.monotonic()
        if len(batch) > 1:
            for half in batch[: len(batch) // 2], batch[len(batch) // 2 :]:
                self._send_batch(
                    half, MIN_LOCK_TIMEOUT if error_class is ErrorClass.LOCKED else lock_wait
                )
        elif self._should_retry(batch[0], error_class):
            self._postponed.add(batch[0])
        elif error_class is ErrorClass.REJECTED and (replacements := self._repair(batch[0], error)):
            for replacement in replacements:
                self._send_batch([replacement], lock_wait)
            self._forget_updates(batch)
        else:
            self._handle_failure(batch[0], error)

    def _should_retry(self, operation: Operation, error_class: ErrorClass) -> bool:
        if operation.action in OUTCOME_ACTIONS:
            return error_class is not ErrorClass.REJECTED
        if operation.action is Action.PROGRESS or not operation.run.has_lease:
            return False
        if operation.action in WAIT_ACTIONS and operation.run.stage == "settled":
            return False  # the handler was aborted, so don't hold up its outcome
        if error_class is ErrorClass.TRANSIENT:
            operation.transient_failures += 1
            return operation.transient_failures < MAX_TRANSIENT_FAILURES
        return error_class is ErrorClass.LOCKED

    def _repair(self, operation: Operation, error: Exception) -> list[Operation]:
        """Returns replacements for a rejected operation, or an empty list if it can't be fixed.

        The replacements omit or isolate the value that probably caused the error.
        """
        action, run, state = operation.action, operation.run, sqlstate(error) or ""
        if action is Action.UPDATE and state != "JQ001":
            return split_update(operation)
        if action is Action.COMPLETE and operation.values[0] not in (None, DROPPED_WITHOUT_REASON):
            self._drop_result(operation, functools.partial(replace_rejected, error=error))
            return [operation]
        if action is Action.FAIL and state.startswith("22"):
            failure = Fail(*operation.values)
            if not failure.error.isascii():  # may not be representable in the database encoding
                text = failure.error.encode("ascii", "backslashreplace").decode()
                return [Operation(action, run, failure._replace(error=join_truncated([text])))]
            if failure.retry_in is not None:
                log_invalid_retry_delay(run, error)
                return [Operation(action, run, failure._replace(retry_in=None))]
        if action is Action.RELEASE and state.startswith("22"):
            delay, reason, no_transaction = operation.values
            if reason is not None:
                return [Operation(action, run, (delay, None, no_transaction))]
            return [Operation(Action.FAIL, run, Fail(join_truncated([str(error)])))]
        return []

    def _drop_result(
        self, operation: Operation, replace: Callable[[JobRun, str], str | None]
    ) -> None:
        """Changes a completion whose result the server has rejected, so that it can be resent."""
        operation.run.outcome_rejected = True
        try:
            operation.values = (replace(operation.run, operation.values[0]),)
        except Discard as error:
            failure = Fail(join_truncated([str(error)]), retry=False)
            operation.action, operation.values = Action.FAIL, failure

    def _handle_failure(self, operation: Operation, error: Exception) -> None:
        """Gives up on an operation, and passes the error to its caller or logs it."""
        action, run = operation.action, operation.run
        if operation.reply is not None:
            operation.reply.set_exception(error)
        elif action in OUTCOME_ACTIONS:
            run.outcome_rejected = True
            run.log(logging.ERROR, "finished, but its outcome was not recorded: %s", error)
        elif action is Action.COOL_DOWN:
            run.log(logging.ERROR, "could not start its cool-down: %s", error)
        elif sqlstate(error) == "JQ001" or not run.has_lease or self._abandoned.is_set():
            pass  # the problem is logged when we send the job's heartbeat or outcome
        elif action is Action.PROGRESS:
            run.log(logging.INFO, "could not store its progress: %s", error)
        else:
            description = "some log lines" if operation.lines else "its cost"
            run.log(logging.ERROR, "could not store %s: %s", description, error)
        self._finish_operation(action, [operation])

    def _finish_operation(self, action: Action, batch: list[Operation]) -> None:
        if action in OUTCOME_ACTIONS:
            self.on_recorded([operation.run for operation in batch])
        elif action is Action.COOL_DOWN:
            self.on_cool_down([operation.run for operation in batch])
        elif action in (Action.UPDATE, Action.PROGRESS):
            self._forget_updates(batch)

    def _release_running(self, runs: list[JobRun], lock_timeout: str) -> None:
        """Releases jobs that are still running at shutdown, so they don't count as crashed.

        Each job is delayed by its lease duration, to avoid overlapping with the old handler. If the
        batch fails, say because a handler's transaction holds a lock, we release the jobs one by
        one.
        """
        jobs = (
            _text.array_literal(run.id for run in runs),
            _text.array_literal(run.token for run in runs),
        )
        delays = _text.array_literal(f"{run.lease_duration:.3f} s" for run in runs)
        reason = "the worker shut down while the handler was still running"
        try:
            self.connection.query(_RELEASE_RUNNING_SQL, *jobs, delays, reason, lock_timeout)
        except (ConnectionLost, ServerError) as error:
            if isinstance(error, ServerError) and len(runs) > 1:
                for run in runs:
                    self._release_running([run], "1ms")
            else:
                log.error(
                    "could not release %d jobs, so they stay active until their leases expire: %s",
                    len(runs),
                    error,
                )
