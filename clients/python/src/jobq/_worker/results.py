"""The worker's second connection, which sends outcomes and every other write for its jobs.

Operations wait in one queue. Each round takes all of them, and sends one statement per action. An
idle worker therefore writes immediately, and a busy one in large batches. If a statement fails
because of one job, the batch is bisected so that the other jobs are unaffected.
"""

from __future__ import annotations

import collections
import concurrent.futures
import logging
import math
import queue
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any

from .. import _text
from .._db.connection import Connection, Lost, Rows, Url
from .._producer.actions import Action
from .._producer.error_text import fit
from .._producer.outcome import Complete, Fail, Release
from .._producer.run import Run
from ..errors import ServerError, sqlstate
from .backoff import log_refused_delay
from .faults import Fault, fault_of
from .notes import Notes, in_small_batches, split_note, take_log
from .operations import DEADLINE, OUTCOMES, Operation, send_batch
from .postponed import FIRST_TRY, NO_WAIT, Postponed

log = logging.getLogger("jobq")

MAX_LAG = 1.0  # seconds: claims stop while an operation has been waiting longer than this
MAX_UNSENT = 10_000  # and above this many operations, including postponed ones
MAX_INTERRUPTIONS = 5  # per operation; outcomes are retried without limit
PROGRESS_WAIT = 100  # lock timeout in ms: the handler's transaction may be finishing the job
UNKNOWN_GAP = 0.001  # seconds between jobs without a handler, so that they don't swamp the worker

_ACTION_OF: dict[type, Action] = {Complete: Action.COMPLETE, Fail: Action.FAIL}
_STEPS = (Action.STEP, Action.CHECKPOINT)
# These actions can overtake the postponed operations of their lease.
_UNORDERED = (Action.PROGRESS, Action.COOL_DOWN, Action.RESULT_FITS, Action.QUERY)

_RELEASE_RUNNING = (
    "SELECT set_config('lock_timeout', $5, true), (SELECT count(*)"
    " FROM unnest($1::bigint[], $2::bigint[], $3::interval[]) x (job, token, delay),"
    " jobq.release_many(ARRAY[job], ARRAY[token], delay, $4))"
)


class Results(threading.Thread):
    def __init__(self, url: Url, worker: str | None = None) -> None:
        super().__init__(name="jobq results", daemon=True)
        self.connection = Connection(url, "results", worker)
        # Called once the jobs' outcomes, or their cool-downs, are recorded or given up.
        self.on_end: Callable[[Sequence[Run]], None] = lambda runs: None
        self.on_cool_down: Callable[[Sequence[Run]], None] = lambda runs: None
        self.lost = 0  # jobs whose lease ended before they did
        # The operations for the next round. None only wakes the thread.
        self._queue: queue.SimpleQueue[Operation | None] = queue.SimpleQueue()
        self._queued_at: float | None = None  # when the oldest of them was added
        self._round_queued_at: float | None = None  # the same for the round in progress
        self._postponed = Postponed()
        self._notes = Notes()
        self._closing = False
        self._hurry = threading.Event()
        self._unknown_due = 0.0  # when the last job without a handler comes back
        self._running: list[Run] = []  # jobs whose handlers have not stopped at the end

    def is_behind(self) -> bool:
        """Whether the worker must stop claiming. Unrecorded jobs would run again after a crash."""
        oldest = self._round_queued_at or self._queued_at
        if oldest is not None and time.monotonic() - oldest > MAX_LAG:
            return True
        return self._queue.qsize() + self._postponed.count > MAX_UNSENT

    def put(self, run: Run) -> None:
        """Queues the job's outcome."""
        outcome = run.outcome
        assert outcome is not None
        if type(outcome) is Release:
            self._release(run, outcome)
        else:
            self._add(Operation(_ACTION_OF[type(outcome)], run, outcome))

    def _release(self, run: Run, outcome: Release) -> None:
        if outcome.cool_down is not None:
            self._add(Operation(Action.COOL_DOWN, run, (*outcome.cool_down, outcome.delay)))
        if outcome.unknown:
            now = time.monotonic()
            due = self._unknown_due = max(self._unknown_due, now) + UNKNOWN_GAP
            self._add(Operation(Action.RELEASE_UNKNOWN, run, (f"{due - now:.3f} s",)))
        else:
            self._add(Operation(Action.RELEASE, run, (outcome.delay, outcome.reason)))

    def call(self, run: Run, action: Action, *values: Any) -> concurrent.futures.Future[Rows]:
        operation = Operation(action, run, values)
        reply = operation.reply = concurrent.futures.Future()
        # Otherwise cancelling the handler's task would also cancel the future.
        reply.set_running_or_notify_cancel()
        if action is Action.HAND_OVER and run.notes is None:
            # With nothing to send, the handler need not wait for other jobs' statements.
            run.handed_over = True
            reply.set_result([])
        else:
            self._add(operation)
        return reply

    def _add(self, operation: Operation) -> None:
        # This needs no lock: the time is set before the put, and `_take` clears it after its gets,
        # so an empty queue never keeps a stale time.
        if self._queued_at is None:
            self._queued_at = time.monotonic()
        self._queue.put(operation)

    def noted(self, run: Run) -> None:
        if run not in self._notes.runs:
            self._notes.runs.add(run)
            self._queue.put(None)

    def lose(self, run: Run) -> None:
        """Notes that another worker has the job, or can have it."""
        self.lost += 1
        run.log(
            logging.WARNING,
            "lost its lease, so its result is discarded. Did a handler hold the GIL, or was the"
            " database unreachable?",
        )

    def close(self, running: list[Run]) -> None:
        """Ends the thread when all is sent, and these jobs are released although they still run."""
        for run in running:
            run.gone = True
        self._running = running
        self._closing = True
        self._queue.put(None)

    def abandon(self) -> None:
        """Ends the thread even if the server does not answer."""
        self._hurry.set()

    # The thread

    def run(self) -> None:
        while not self._closing or not self._queue.empty():
            self._round()
        if self._running:
            self._send_all([note for run in self._running for note in take_log(run)], FIRST_TRY)
            self._release_running(self._running, "1s")
        while self._postponed.count and not self._hurry.is_set():
            self._round()
        self.connection.close()

    def _round(self) -> None:
        operations = self._take()
        for op in [op for op in operations if op.run.notes is not None]:
            operations += self._notes.take(op.run, with_progress=op.action not in _STEPS)
        if self._notes.runs:
            operations += self._notes.take_due(self._postponed.has)
        self._send_all(operations, FIRST_TRY)
        self._round_queued_at = None
        if self._postponed.count:
            self._postponed.resend(self._send_all)

    def _take(self) -> list[Operation]:
        """Empties the queue. Waits if there is nothing to do."""
        pause = min(self._notes.pause(), self._postponed.pause())
        try:
            taken = [self._queue.get(timeout=None if pause == math.inf else pause)]
        except queue.Empty:
            return []
        taken += [self._queue.get() for _ in range(self._queue.qsize())]
        self._round_queued_at, self._queued_at = self._queued_at or time.monotonic(), None
        return list(filter(None, taken))

    def _send_all(self, operations: list[Operation], wait: int) -> None:
        """`wait` is the lock timeout in milliseconds, or FIRST_TRY."""
        by_action = collections.defaultdict(list)
        for operation in operations:
            by_action[operation.action].append(operation)
        for action, batch in sorted(by_action.items()):
            if action is Action.HAND_OVER:
                for operation in batch:
                    self._hand_over(operation)
            elif action is Action.QUERY:
                for operation in batch:
                    self._send([operation], wait)
            elif action is Action.NOTE:
                for some in in_small_batches(batch):
                    self._send(some, wait)
            else:
                self._send(batch, wait)

    def _hand_over(self, operation: Operation) -> None:
        run = operation.run
        run.handed_over = True
        notes = self._postponed.take_notes(run) + take_log(run)
        assert operation.reply is not None
        operation.reply.set_result([note.values for note in notes])

    def _send(self, operations: list[Operation], wait: int) -> None:
        """Sends operations that have the same action, until each is finished or postponed."""
        if not (batch := self._sendable(operations)):
            return
        try:
            rows = self._query(batch, wait)
        except Exception as error:
            self._recover(batch, error, wait)
            return
        if batch[0].action not in OUTCOMES:
            self._reply(batch, rows)
        elif again := self._check_outcomes(batch, rows):
            self._send(again, wait)
            batch = list(set(batch).difference(again))
        self._finished(operations[0].action, batch)

    def _sendable(self, operations: list[Operation]) -> list[Operation]:
        """Returns the operations that can be sent now.

        The others must stay behind a postponed operation of their lease, so they are postponed too.
        """
        if not self._postponed.count or operations[0].action in _UNORDERED:
            return operations
        sendable: list[Operation] = []
        for operation in operations:
            if self._postponed.has(operation.run):
                self._postponed.add(operation)
            else:
                sendable.append(operation)
        return sendable

    def _query(self, batch: list[Operation], wait: int) -> Rows:
        """Runs the batch's statement, and retries it while the server is unavailable."""
        while True:
            lock_timeout = self._postponed.lock_timeout(wait)
            if batch[0].action is Action.PROGRESS:
                lock_timeout = min(lock_timeout, PROGRESS_WAIT)
            try:
                return self._execute(batch, lock_timeout)
            except (Lost, ServerError) as error:
                if fault_of(error) is not Fault.UNAVAILABLE:
                    raise
                if self._hurry.wait(self.connection.failed(error)):
                    raise

    def _execute(self, batch: list[Operation], lock_timeout: int) -> Rows:
        return send_batch(self.connection, batch, lock_timeout)

    def _reply(self, batch: list[Operation], rows: Rows) -> None:
        """Gives each waiting handler its rows."""
        own = {1: rows} if len(batch) == 1 else {int(row[0] or 0): [row] for row in rows}
        for position, operation in enumerate(batch, 1):
            if operation.reply is not None:
                operation.reply.set_result(own.get(position, []))

    def _check_outcomes(self, batch: list[Operation], rows: Rows) -> list[Operation]:
        """Logs unusual statuses, and returns the outcomes to send again.

        Those are the jobs whose results were too large, and the later jobs of their groups.
        """
        again = []
        for position, status, _ in rows:
            operation = batch[int(position or 0) - 1]
            run = operation.run
            if status == "result_too_large":
                self._drop_result(operation, "it is larger than the queue's max_payload_bytes")
                again.append(operation)
            elif status == "out_of_order" and again:
                again.append(operation)
            elif status == "lost" and run.reason == "timeout" and operation.action is Action.FAIL:
                pass  # the server has recorded the timeout itself
            elif status in ("lost", "out_of_order"):
                run.outcome_rejected = True
                self.lose(run)
            elif status == "dead":
                run.log(logging.ERROR, "failed permanently and is now dead")
            elif status == "blocked":
                run.log(
                    logging.ERROR,
                    "failed permanently and is now dead; group %s is blocked until you call"
                    " unblock_group()",
                    run.group_key,
                )
        return again

    def _recover(self, batch: list[Operation], error: Exception, wait: int) -> None:
        """Bisects a failed batch. The operation at fault is postponed, repaired or given up."""
        if self._hurry.is_set():
            for operation in batch:
                self._failed(operation, error)
            return
        self.connection.problem = None  # the server has responded
        fault = fault_of(error)
        if fault is Fault.LOCKED:
            self._postponed.locked_at = time.monotonic()
        if len(batch) > 1:
            for half in batch[: len(batch) // 2], batch[len(batch) // 2 :]:
                self._send(half, NO_WAIT if fault is Fault.LOCKED else wait)
        elif self._should_retry(batch[0], fault):
            self._postponed.add(batch[0])
        elif fault is Fault.REJECTED and (replacements := self._repair(batch[0], error)):
            for replacement in replacements:
                self._send([replacement], wait)
        else:
            self._failed(batch[0], error)

    def _should_retry(self, operation: Operation, fault: Fault) -> bool:
        if operation.action in OUTCOMES:
            return fault is not Fault.REJECTED
        if operation.action is Action.PROGRESS or operation.run.gone:
            return False
        if operation.action in (Action.SUSPEND, Action.AWAIT) and operation.run.outcome is not None:
            return False  # the handler was aborted, and its outcome is waiting behind this
        if fault is Fault.INTERRUPTED:
            operation.interruptions += 1
            return operation.interruptions < MAX_INTERRUPTIONS
        return fault is Fault.LOCKED

    def _repair(self, operation: Operation, error: Exception) -> list[Operation]:
        """Returns operations to send in place of a rejected one, or none.

        They lack the part that the server may have objected to.
        """
        action, run, state = operation.action, operation.run, sqlstate(error) or ""
        if action is Action.NOTE and state != "JQ001":
            return split_note(operation)
        if action is Action.COMPLETE and operation.values[0] is not None:
            self._drop_result(operation, str(error))
            return [operation]
        if action is Action.FAIL and state.startswith("22"):
            failure = Fail(*operation.values)
            if not failure.error.isascii():  # the database's encoding may lack a character
                text = failure.error.encode("ascii", "backslashreplace").decode()
                return [Operation(action, run, failure._replace(error=fit([text])))]
            if failure.retry_in is not None:
                log_refused_delay(run, error)
                return [Operation(action, run, failure._replace(retry_in=None))]
        if action is Action.RELEASE and state.startswith("22"):
            delay, reason = operation.values
            if reason is not None:
                return [Operation(action, run, (delay, None))]
            return [Operation(Action.FAIL, run, Fail(fit([str(error)])))]
        return []

    def _drop_result(self, operation: Operation, reason: str) -> None:
        operation.run.log(
            logging.ERROR, "completed, but its result could not be stored: %s", reason
        )
        operation.run.outcome_rejected = True
        operation.values = (None,)

    def _failed(self, operation: Operation, error: Exception) -> None:
        """The operation will never succeed."""
        action, run = operation.action, operation.run
        if operation.reply is not None:
            operation.reply.set_exception(error)
        elif action in OUTCOMES:
            run.outcome_rejected = True
            run.log(logging.ERROR, "finished, but its outcome was not recorded: %s", error)
        elif action is Action.COOL_DOWN:
            run.log(logging.ERROR, "could not start its cool-down: %s", error)
        elif sqlstate(error) == "JQ001" or run.gone or self._hurry.is_set():
            pass  # the heartbeat or the outcome reports this
        elif action is Action.PROGRESS:
            run.log(logging.INFO, "could not store its progress: %s", error)
        else:
            what = "some log lines" if operation.lines else "its cost"
            run.log(logging.ERROR, "could not store %s: %s", what, error)
        self._finished(action, [operation])

    def _finished(self, action: Action, batch: list[Operation]) -> None:
        if action in OUTCOMES:
            self.on_end([operation.run for operation in batch])
        elif action is Action.COOL_DOWN:
            self.on_cool_down([operation.run for operation in batch])

    def _release_running(self, runs: list[Run], lock_timeout: str) -> None:
        """Releases jobs whose handlers do not stop, so that the end of the worker is no crash.

        Each waits for the length of its lease, so that it does not start beside its old run. If
        the transaction of a handler has locked its lease, the others are released one by one.
        """
        jobs = _text.array(run.id for run in runs), _text.array(run.token for run in runs)
        delays = _text.array(f"{run.lease:.3f} s" for run in runs)
        reason = "the worker shut down while the handler was still running"
        try:
            self.connection.query(
                _RELEASE_RUNNING, *jobs, delays, reason, lock_timeout, timeout=DEADLINE
            )
        except (Lost, ServerError) as error:
            if isinstance(error, ServerError) and len(runs) > 1:
                for run in runs:
                    self._release_running([run], "1ms")
            else:
                log.error(
                    "could not release %d jobs, so they stay active until their leases expire: %s",
                    len(runs),
                    error,
                )
