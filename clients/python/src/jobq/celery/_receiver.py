"""A consuming channel's background thread, which claims jobs and renews their leases.

Leases need their own thread because a task can block Celery's main thread. The thread reconnects
automatically, so a server restart doesn't restart Celery's consumer, and running tasks keep their
leases.
"""

import collections
import contextlib
import logging
import random
import time
from collections.abc import Callable, Iterable, Sequence

from .. import _text
from .._db import dequeue
from .._db.connection import Connection, ConnectionLost, Rows
from .._db.dequeue import CLAIM_WAIT, ClaimRow
from .._job.outcomes import Outcome, Release
from .._job.run import JobRun
from .._worker.claims import MAX_CLAIM_JOBS, extend_leases, renewal_became_overdue
from .._worker.failing_queues import QueueStatus, pause_failing_queues
from .._worker.lost_claims import UNDO_INTERVAL, LostClaims, new_claim_id
from .._worker.operations import Operation, query_batch
from .._worker.results import ResultWriter
from .._worker.slots import MAX_SLOT_WAIT, PREFETCH_WINDOW
from .._worker.wait import Wait
from ..errors import ServerError
from . import _threads
from ._bindings import RENEW_INTERVAL
from ._report import get_shared_reporter
from ._requests import REVOKED, Delivery
from ._session import with_application_name

DEFAULT_CLAIM_SIZE = 100  # jobs per claim if the consumer has no prefetch count

_CANCEL_SQL = "SELECT count(jobq.cancel(id)) FROM unnest($1::bigint[]) id"


class AckWriter(ResultWriter):
    """The thread that sends job outcomes to the server for all of a transport's channels."""

    def __init__(self, url: str) -> None:
        super().__init__(with_application_name(url, "results"))
        self._disconnect_requested = False
        self.on_recorded = _untrack_deliveries
        self._hand_over_lock = _threads.RLock()  # type: ignore[assignment]
        self._pending = _threads.simple_queue()
        self._abandoned = _threads.Event()  # type: ignore[assignment]
        self.thread = _threads.start("jobq results", self.send_until_closed)

    def on_lease_lost(self, run: JobRun) -> None:
        """Reports a lost lease only if the job is a task.

        Replies routinely lose their leases, because their queue is dropped before they are acked.
        """
        if run.name is not None:
            super().on_lease_lost(run)

    def disconnect(self) -> None:
        """Asks the thread to close its connection. The next acknowledgement reconnects."""
        self._disconnect_requested = True
        self._pending.put(None)

    def _take_pending(self) -> list[Operation]:
        if self._disconnect_requested:
            self._disconnect_requested = False
            self.connection.close()
        return super()._take_pending()

    def _execute(self, batch: list[Operation], lock_timeout: int) -> Rows:
        """Sends a batch, first cancelling the jobs of any revoked tasks in it.

        If the role isn't allowed to cancel jobs, they are marked dead instead.
        """
        if revoked := [op.run.id for op in batch if op.run.report is REVOKED]:
            try:
                ids = _text.array_literal(revoked)
                query_batch(self.connection, _CANCEL_SQL, [ids], lock_timeout)
            except ServerError as error:
                if error.sqlstate != "42501":
                    raise
        return super()._execute(batch, lock_timeout)


def _untrack_deliveries(runs: Sequence[JobRun]) -> None:
    """Stops renewing the leases of jobs whose outcomes have been recorded."""
    for run in runs:
        assert isinstance(run, Delivery)
        run.claimed.discard(run)


class Receiver:
    """Claims and buffers jobs for one channel.

    `wake` is called when `take` may have a job to return. `renew` is called periodically with the
    receiver's connection, to keep temporary queues alive.
    """

    def __init__(
        self,
        url: str,
        worker: str,
        results: AckWriter,
        wake: Callable[[], None],
        renew: Callable[[Connection], None],
    ) -> None:
        self._connection = Connection(with_application_name(url, "claims"), "fetching jobs")
        self._connection.is_needed = lambda sent_at: renewal_became_overdue(self._claimed, sent_at)
        self._connection.is_closing = lambda: self._closing
        self._lost_claims = LostClaims(self._connection)
        self._worker = worker
        self._reporter = get_shared_reporter(url, worker)
        self._results = results
        self._wake = wake
        self._renew_bindings = renew
        self._queues: frozenset[str] = frozenset()
        self._statuses: dict[str, QueueStatus] = {}  # one for each of those queues
        self._prefetch_count = 0  # Celery's prefetch count, or 0 for unlimited
        self._extra_prefetch = 0  # additional jobs to buffer when tasks are fast
        # The consumed queues whose latest job would use an attempt in a crash.
        self._crash_uses_attempt: set[str] = set()
        # Must be reentrant, because Celery's signal handlers can cancel consumers at any point.
        self._lock = _threads.RLock()
        self._claimed: set[Delivery] = set()  # jobs whose outcomes are not yet recorded
        self._waiting: collections.deque[Delivery] = collections.deque()
        self._delivered: dict[str, Delivery] = {}  # unacknowledged jobs, by delivery tag
        self._settled: list[Delivery] = []  # outcomes not yet passed to the AckWriter
        self._wakeup = _threads.Event()
        self._wait: Wait | None = None  # the claim or wait in flight
        self._idle = False  # the last claim timed out, and no job has arrived since
        self._closing = False
        self._delivered_in_sample = 0  # deliveries since _sample_started_at
        self._sample_started_at = self._last_delivery_at = time.monotonic()
        self._next_heartbeat_at = float("inf")
        self._next_renewal_at = 0.0
        self._thread = _threads.start("jobq claims", self._run)

    # Methods called by the consumer

    def consume(self, queues: Iterable[str], limit: int) -> None:
        """Sets the queues and the prefetch count."""
        with self._lock:
            previous, self._queues, self._prefetch_count = self._queues, frozenset(queues), limit
            self._statuses = {
                name: self._statuses.get(name) or QueueStatus(name) for name in self._queues
            }
            self._crash_uses_attempt &= self._queues
            self._release(
                [delivery for delivery in self._waiting if delivery.queue not in self._queues]
            )
            if previous != self._queues and self._wait is not None:
                self._wait.interrupt()
        self._wakeup.set()
        self._wake()

    def take(self) -> tuple[str, Delivery] | None:
        """Returns the next (tag, job), or None if the buffer is empty or the consumer is full."""
        with self._lock:
            while self._waiting and self._free_slots() > 0:
                delivery = self._waiting.popleft()
                self._last_delivery_at = time.monotonic()
                self._delivered_in_sample += 1
                self._wake_if_needed()
                if delivered := self._deliver(delivery):
                    return delivered
        return None

    def get(self, session: Connection, queue: str) -> tuple[str, Delivery] | None:
        """Returns a buffered job from the queue, or else claims one on the caller's connection."""
        with self._lock:
            for delivery in [delivery for delivery in self._waiting if delivery.queue == queue]:
                self._waiting.remove(delivery)
                self._wake_if_needed()
                if delivered := self._deliver(delivery):
                    return delivered
        try:
            claimed, claimed_at = self._claim(session, [queue], 1, 0, new_claim_id())
        except BaseException:
            self._wake_thread()  # it may have to undo the claim
            raise
        if not claimed:
            return None
        with self._lock:
            delivered = self._deliver(*self._create_deliveries(claimed, claimed_at))
        self._wake_thread()  # or it might not renew the new lease in time
        return delivered

    def settle(self, tag: str, outcome: Callable[[Delivery], Outcome]) -> None:
        """Records a delivered job's outcome. This is a no-op if it has already been settled."""
        with self._lock:
            delivery = self._delivered.pop(tag, None)
            if delivery is not None:
                self._finish(delivery, outcome(delivery))
                delivery.detach_request()
                self._wake_if_needed()
        if self._waiting:
            self._wake()

    def settle_all(self, outcome: Callable[[Delivery], Outcome]) -> None:
        for tag in list(self._delivered):
            self.settle(tag, outcome)

    def close(self, seconds: float) -> None:
        """Requeues all unsettled jobs, after waiting up to `seconds` for a claim in flight."""
        self._closing = True
        self.consume((), 0)
        self._thread.join(seconds)
        self.settle_all(Delivery.abandon_outcome)
        self._send_settled()

    def _wake_thread(self) -> None:
        """Wakes the receiver thread, even from an idle wait."""
        with self._lock:
            if self._idle and self._wait is not None:
                self._wait.interrupt()
        self._wakeup.set()

    def _deliver(self, delivery: Delivery) -> tuple[str, Delivery] | None:
        """Marks a job as delivered and returns (tag, job), or returns None if its lease expired."""
        if delivery.is_over:
            self._claimed.discard(delivery)
        elif delivery.has_expired():
            self._finish(delivery, Release())
        else:
            tag = f"{delivery.id}.{delivery.token}"
            self._delivered[tag] = delivery
            return tag, delivery
        return None

    def _free_slots(self) -> int:
        return (
            self._prefetch_count - len(self._delivered)
            if self._prefetch_count
            else DEFAULT_CLAIM_SIZE
        )

    def _claim_size(self) -> int:
        """Returns how many jobs to claim.

        We claim nothing until the buffer is half empty, so that claims are batched.
        """
        if not self._queues or len(self._waiting) * 2 > self._extra_prefetch:
            return 0
        return min(self._free_slots() + self._extra_prefetch - len(self._waiting), MAX_CLAIM_JOBS)

    def _wake_if_needed(self) -> None:
        if not self._wakeup.is_set() and self._claim_size() > 0:
            self._wakeup.set()

    def _finish(self, delivery: Delivery, outcome: Outcome) -> None:
        """Sets a job's outcome and queues it for sending.

        While extra jobs are buffered, the receiver thread wakes frequently, so we let it send
        outcomes in batches. If the job belongs to a group, its outcome is sent immediately.
        """
        delivery.report = outcome
        self._settled.append(delivery)
        if not self._waiting or not self._extra_prefetch or delivery.group_key is not None:
            self._send_settled()

    def _send_settled(self) -> None:
        with self._lock:
            settled, self._settled = self._settled, []
            for delivery in settled:
                self._results.add_outcome(delivery)

    def _release(self, waiting: list[Delivery]) -> None:
        for delivery in waiting:
            self._waiting.remove(delivery)
            delivery.report = Release()
        self._settled += waiting
        self._send_settled()

    # Methods that run in the receiver thread

    def _run(self) -> None:
        while not self._closing:
            try:
                self._run_once()
            except Exception as error:
                self._idle = False
                self._next_heartbeat_at = 0  # the failed statement may have been a heartbeat
                if getattr(error, "sqlstate", "") != "57014":  # a statement_timeout can end a wait
                    time.sleep(self._connection.record_failure(error))
        with contextlib.suppress(ConnectionLost, ServerError):  # give up after one failure
            self._lost_claims.undo()
            while not self._lost_claims.is_empty():
                time.sleep(UNDO_INTERVAL)
                self._lost_claims.undo()
        self._reporter.remove(self._connection)
        self._connection.close()

    def _run_once(self) -> None:
        self._wakeup.clear()
        self._send_settled()
        now = time.monotonic()
        if now >= self._next_heartbeat_at:
            self._heartbeat(now)
        if self._lost_claims.is_due(now):
            self._lost_claims.undo()
        self._reporter.update(self._connection, self._queues)
        if now >= self._next_renewal_at:
            # Schedule a retry first, so that a failing renewal can't starve claims.
            self._next_renewal_at = now + RENEW_INTERVAL / 4
            self._renew_bindings(self._connection)
            self._next_renewal_at = now + RENEW_INTERVAL
        self._claim_or_wait(now)

    def _claim_or_wait(self, now: float) -> None:
        with self._lock:
            self._update_prefetch(now)
            queues = [queue for queue in self._statuses.values() if queue.retry_at <= now]
            claim_size = self._claim_size() if queues else 0
            surplus = self._waiting and (
                self._extra_prefetch or len(self._waiting) > self._free_slots()
            )
            delay = PREFETCH_WINDOW if surplus else CLAIM_WAIT
            if not self._lost_claims.is_empty():
                delay = min(delay, UNDO_INTERVAL)
            if self._results.is_behind() or self._lost_claims.is_full():
                claim_size, delay = 0, PREFETCH_WINDOW
            delay = max(0, min(delay, self._next_heartbeat_at - now))
            wait = self._wait = Wait(self._results) if claim_size > 0 else None
        if wait is None:
            if not self._wakeup.wait(delay):
                self._disconnect_if_unused()
            return
        if self._idle and delay == CLAIM_WAIT and len(queues) == len(self._statuses):
            self._wait_for_job([queue.name for queue in queues], wait, now)
            return
        random.shuffle(queues)
        try:
            self._claim_from(queues, claim_size, delay, wait)
        except ServerError as error:
            pause_failing_queues(queues, error, self._claim_during_search)

    def _claim_during_search(self, queues: Sequence[QueueStatus]) -> None:
        if (now := time.monotonic()) >= self._next_heartbeat_at:
            try:
                self._heartbeat(now)
            except ServerError as error:  # don't blame the queues
                raise ConnectionLost(str(error)) from None
        with self._lock:
            claim_size = self._claim_size()
        if claim_size > 0:
            self._claim_from(queues, claim_size, 0, Wait(self._results))

    def _claim_from(
        self, queues: Sequence[QueueStatus], max_jobs: int, delay: float, wait: Wait
    ) -> None:
        """Claims jobs for the buffer, waiting up to `delay` seconds for the first one."""
        names = [queue.name for queue in queues]
        try:
            claimed, claimed_at = self._claim(self._connection, names, max_jobs, delay, wait.id)
        finally:
            self._end_wait(wait)
        for queue in queues:
            queue.record_claim()
        with self._lock:
            self._idle = not claimed and delay == CLAIM_WAIT and not wait.interrupted
            jobs = self._create_deliveries(claimed, claimed_at)
            self._waiting += jobs
            self._release([delivery for delivery in jobs if delivery.queue not in self._queues])
        if jobs:
            self._wake()

    def _wait_for_job(self, queues: list[str], wait: Wait, now: float) -> None:
        """Blocks in jobq._wait(), and claims as soon as a job becomes available."""
        try:
            found = dequeue.wait_for_job(
                self._connection,
                queues,
                min(self._next_renewal_at, self._next_heartbeat_at) - now,
                None,
                wait.id,
                lambda: self._closing and wait.is_interrupt_overdue(),
            )
        except ServerError:
            found = True  # let a claim identify the failing queue
        finally:
            self._end_wait(wait)
        self._idle = not (found or wait.interrupted)
        if found:
            self._claim_or_wait(time.monotonic())

    def _end_wait(self, wait: Wait) -> None:
        with self._lock:
            self._wait = None
        wait.finish()

    def _disconnect_if_unused(self) -> None:
        """Closes idle connections, since kombu may pool a channel long after its last consumer."""
        if self._connection.connected and not self._queues and not self._claimed:
            self._connection.close()
            self._results.disconnect()

    def _update_prefetch(self, now: float) -> None:
        """Sets the extra prefetch to the number of messages delivered per PREFETCH_WINDOW.

        This drops to zero when tasks are slow, or if killing the worker would make the buffered
        jobs use an attempt.
        """
        if now - self._sample_started_at < PREFETCH_WINDOW:
            return
        rate = self._delivered_in_sample / (now - self._sample_started_at)
        self._delivered_in_sample, self._sample_started_at = 0, now
        waiting_since = self._waiting[0].waiting_since if self._waiting else self._last_delivery_at
        if now - waiting_since > MAX_SLOT_WAIT:
            self._extra_prefetch = 0
            self._release(list(self._waiting)[max(0, self._free_slots()) :])
        elif rate and not self._crash_uses_attempt:
            self._extra_prefetch = int(rate * PREFETCH_WINDOW)

    def _claim(
        self, connection: Connection, queues: list[str], max_jobs: int, wait: float, claim_id: str
    ) -> tuple[list[ClaimRow], float]:
        params = (
            _text.array_literal(queues),
            str(max_jobs),
            self._worker,
            f"{wait:.3f} s",
            None,
            None,
            None,
            claim_id,
        )
        try:
            rows = connection.query(dequeue.CLAIM_SQL, *params, wait=wait)
        except BaseException:  # includes a Celery time limit that interrupts get()
            if connection.may_have_committed:
                self._lost_claims.add(claim_id)
            raise
        return dequeue.parse_claim(rows[0][0], connection.sent_at)

    def _create_deliveries(self, claimed: list[ClaimRow], claimed_at: float) -> list[Delivery]:
        """Creates a Delivery for each claimed job, and starts renewing its lease."""
        jobs, now = [], time.monotonic()
        for row in claimed:
            (
                job_id,
                token,
                name,
                payload,
                attempt,
                max_attempts,
                lease,
                _,
                queue,
                group_key,
                *rest,
                flags,
                _,
                _,
            ) = row
            delivery = Delivery(int(job_id), token, name, queue, payload, attempt, max_attempts)
            delivery.group_key, delivery.lease_duration, delivery.claimed = (
                group_key,
                lease / 1000,
                self._claimed,
            )
            delivery.set_headers_and_steps(*rest[:2])
            delivery.waiting_since = now
            if not flags & dequeue.CRASH_USES_ATTEMPT:
                self._crash_uses_attempt.discard(queue)
            elif queue in self._queues:
                self._crash_uses_attempt.add(queue)
                self._extra_prefetch = 0
            delivery.lease_expires_at = claimed_at + delivery.lease_duration
            self._next_heartbeat_at = min(
                self._next_heartbeat_at, claimed_at + min(10, delivery.lease_duration / 3)
            )
            self._claimed.add(delivery)
            jobs.append(delivery)
        return jobs

    def _heartbeat(self, now: float) -> None:
        with self._lock:
            jobs = [delivery for delivery in list(self._claimed) if not delivery.is_over]
            intervals = [min(10, delivery.lease_duration / 3) for delivery in jobs]
            self._next_heartbeat_at = now + min(intervals, default=float("inf"))
        for delivery, status in extend_leases(self._connection, jobs, now) if jobs else ():
            assert isinstance(delivery, Delivery)
            if status == "lost":
                delivery.end("lost")
                if delivery.stage != "settled":
                    delivery.log(logging.WARNING, "lost its lease, so it may run twice")
            elif status == "cancel" and delivery.abort_reason is None:
                delivery.abort("cancelled")
                delivery.revoke()
