"""The worker's first connection, which claims jobs, waits for new ones and renews leases.

It has its own thread and rarely waits for the disk, so leases are renewed on time even if a handler
blocks the event loop or the other connection commits slowly.
"""

from __future__ import annotations

import logging
import math
import random
import threading
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from .. import _text
from .._db import dequeue
from .._db.connection import Connection, ConnectionLost, Url
from .._db.dequeue import CLAIM_WAIT, IDLE_WAIT, PROBE_SQL, ClaimRow
from .._job.outcomes import RELEASE_UNHANDLED, Release
from .._job.run import JobRun
from ..errors import ServerError, Stuck
from .claim_reader import AsyncClaimReader
from .handler_registry import Definitions, HandlerRegistry
from .limits import WorkerLimits
from .lost_claims import UNDO_INTERVAL, LostClaims, new_claim_id
from .report import WorkerReporter
from .results import ResultWriter
from .slots import MAX_SLOT_WAIT, PREFETCH_WINDOW, QueueSlots, SlotManager, SpareTask

log = logging.getLogger("jobq")

MAX_CLAIM_QUEUES = 64  # the limit imposed by jobq.dequeue_any()
SMALL_CLAIM_JOBS = 50
MAX_PREFETCH_BYTES = 4_000_000  # per queue
MAX_CLAIM_JOBS = 1000
MAX_UNHANDLED_NAMES = 100  # maximum number of distinct unhandled job names to log
QUEUE_RETRY_DELAY = 1.0  # seconds before retrying a queue whose claim was rejected
# If a small claim takes longer than this many seconds, the server is probably waiting for a job.
FAST_CLAIM_TIME = 0.002

_EXTEND_LEASES_SQL = (
    "SELECT string_agg(status, ',') FROM jobq.extend_many($1::text::bigint[], $2::text::bigint[])"
)
# Checks for ready jobs that are being held back by a rate limit.
_HELD_BACK_SQL = "SELECT FROM jobq._held_back($1::text::text[])"


class FatalClaimError(Exception):
    """An unrecoverable error that stops the worker."""


class ClaimOptions(NamedTuple):
    """The `Worker` options that control claiming."""

    poll: bool
    groups: str | None
    session_liveness: bool
    heartbeat_interval: float


def extend_leases(
    connection: Connection, runs: Sequence[JobRun], now: float, timeout: float
) -> list[tuple[JobRun, str]]:
    """Renews leases in one call and updates their expiry times. Returns (run, status) pairs."""
    ids, tokens = (
        _text.array_literal(run.id for run in runs),
        _text.array_literal(run.token for run in runs),
    )
    rows = connection.query(_EXTEND_LEASES_SQL, ids, tokens, timeout=timeout)
    # Match by position rather than job ID, since we may still have an earlier run of the same job.
    statuses = list(zip(runs, (rows[0][0] or "").split(","), strict=True))
    for run, status in statuses:
        if status in ("ok", "drain"):
            run.lease_expires_at = now + run.lease_duration
    return statuses


class Claimer(threading.Thread):
    def __init__(
        self,
        url: Url,
        worker: str,
        reporter: WorkerReporter,
        definitions: Definitions,
        slots: SlotManager,
        results: ResultWriter,
        options: ClaimOptions,
        stuck_after: float,
        limits: WorkerLimits,
        stop_worker: Callable[[Exception | None], None],
    ) -> None:
        super().__init__(name="jobq claims", daemon=True)
        self.connection = Connection(url, "fetching jobs", worker)
        self.connection.session_liveness = options.session_liveness
        self.lost_claims = LostClaims(self.connection)
        self.last_claim_at: float | None = None
        self.unhandled_names: set[str] = set()  # job names that we have no handler for
        self.extension_verified = False
        self._stuck_after = stuck_after
        self._next_stuck_check_at = 0.0
        self._worker_name = worker
        self._reporter = reporter
        self._queues: dict[str, QueueSlots] = {}  # snapshot of the active queues
        self._slots_by_queue: dict[str, int] = {}
        self._handlers = HandlerRegistry(definitions)
        self._all_async = all(definition.is_async for definition in definitions.values())
        self._slots = slots
        self._results = results
        self._heartbeat_interval = options.heartbeat_interval
        self._poll = options.poll
        self._groups = options.groups
        self._limits = limits
        self._stop_worker = stop_worker  # takes an optional error for the worker to raise
        self.claiming = False  # a claim or idle wait is in flight
        self.in_idle_wait = False  # the call in flight is an idle wait, so it claims no jobs
        self._closing = False
        self._next_heartbeat_at = float("inf")
        self._earliest_expiry = float("inf")  # when the first lease expires
        self._idle = False  # the last claim timed out, and no job has arrived since
        self._sample_started_at = time.monotonic()
        self._finished_at_sample_start: dict[QueueSlots, int] = {}
        # The estimated response size per job: a moving average that rises instantly and decays
        # slowly.
        self._mean_job_size = 100.0
        self._last_claim_was_large = False  # the last claim returned over SMALL_CLAIM_JOBS jobs
        # The last claim's response length, and the number of slots that its jobs need.
        self._last_claim_size = (0, 0)
        self._queue_offset = 0
        self._empty_windows = 0

    def interrupt(self) -> None:
        """Interrupts any wait for jobs. The cancel request can block, so it runs in a thread."""
        self._slots.capacity_available.set()
        if self.claiming:
            threading.Thread(target=self.connection.cancel, daemon=True).start()

    def close(self) -> None:
        self._closing = True
        self._slots.capacity_available.set()

    # Methods that run in the claims thread

    def run(self) -> None:
        while not self._closing:
            try:
                if not self.extension_verified:
                    self._check_extension()
                    self.extension_verified = True
                self._check_stuck(time.monotonic())
                self._update_queues()
                self._reporter.send_if_due(self.connection, self._slots_by_queue)
                self._run_once()
            except FatalClaimError as error:
                self.connection.close()
                self._stop_worker(error)
                return
            except Exception as error:
                if getattr(error, "sqlstate", "") != "57014":  # ignore cancelled waits
                    self._back_off(self.connection.record_failure(error))
        self._reporter.send_stopped(self.connection)
        self.connection.close()

    def _check_extension(self) -> None:
        if not dequeue.has_extension(self.connection):
            raise FatalClaimError(
                "the jobq extension is not installed in this database: run CREATE EXTENSION jobq,"
                " or check the database URL"
            )
        if self.connection.session_liveness and self.connection.behind_pooler:
            raise FatalClaimError(
                "session liveness does not work behind a pooler, because the server cannot tell"
                " when the worker disconnects: connect directly, or turn off session_liveness"
            )

    def _queues_changed(self) -> bool:
        return self._queues is not self._slots.active_queues

    def _update_queues(self) -> None:
        """Applies changes made by `Worker.set_queues`."""
        self._slots.prune_removed_queues()
        if self._queues_changed():
            self._queues = self._slots.active_queues
            self._slots_by_queue = {name: q.limit for name, q in self._queues.items()}
            self._finished_at_sample_start = {q: q.finished_count for q in self._queues.values()}
            self._idle = False
        if not self._queues and self.connection.last_error and self.lost_claims.is_empty():
            # With no queues, we make no claims, so ping the server to detect that it has recovered.
            self.connection.query("SELECT", timeout=5)

    def _check_stuck(self, now: float) -> None:
        """Stops the worker if stuck handlers occupy all of a queue's slots."""
        if now < self._next_stuck_check_at:
            return
        self._next_stuck_check_at = now + 0.5
        failed_at = max(self.connection.failed_at, self._results.connection.failed_at)
        if now - failed_at < self._stuck_after:
            return  # during an outage, handlers may just be waiting for the database
        queue = self._slots.find_stuck(now, self._stuck_after)
        if queue is not None and not self._slots.stopping:
            self._stop_worker(
                Stuck(
                    f'all slots for queue "{queue.name}" are stuck in handlers that did not'
                    " stop when aborted: restart the process"
                )
            )

    def _back_off(self, seconds: float) -> None:
        """Sleeps after an error, and schedules an immediate heartbeat if we hold any leases."""
        deadline = time.monotonic() + seconds
        while (now := time.monotonic()) < deadline and not self._closing:
            time.sleep(min(0.05, deadline - now))
        self._next_heartbeat_at = 0 if self._slots.claimed else self._next_heartbeat_at

    def _run_once(self) -> None:
        now = time.monotonic()
        if not self._slots.claimed:
            self._next_heartbeat_at = self._earliest_expiry = float("inf")
        elif now >= self._next_heartbeat_at:
            self._heartbeat(now)
        if self.lost_claims.is_due(now):
            self._undo_lost_claims()
        self._slots.capacity_available.clear()
        if self._closing:  # clear() may have discarded the wakeup from close()
            return
        self._update_prefetch(now)
        if self._results.is_behind():
            time.sleep(0.01)
            return
        if not self._limits.can_claim():
            if not self._slots.claimed and not self._slots.stopping:
                self._stop_worker(None)
            time.sleep(0.01)
            return
        queues = self._queues_with_capacity(now)
        if not queues:
            limit = MAX_SLOT_WAIT if any(q.waiting for q in self._queues.values()) else 1
            limit = limit if self.lost_claims.is_empty() else min(limit, UNDO_INTERVAL)
            self._slots.capacity_available.wait(max(0.0, min(self._next_heartbeat_at - now, limit)))
            return
        self.claiming = True
        try:
            # Recheck after setting the flag, or a concurrent shutdown could miss this claim.
            if self._slots.stopping:
                return
            if self._limits.until_empty and not self._slots.claimed and self.lost_claims.is_empty():
                self._claim_or_exit(queues, now)
            elif self._idle and not self._has_errors(queues):
                self._wait_for_job(queues)
            else:
                self._claim(queues, self._wait_timeout(queues, now), now)
        finally:
            self.claiming = False

    def _undo_lost_claims(self) -> None:
        try:
            self.lost_claims.undo()
        except ConnectionLost:
            # The claims probably got no jobs, so they are not worth delaying a shutdown.
            if self._slots.stopping and not self._slots.claimed:
                self.lost_claims.clear()
            raise

    # Claiming jobs

    def _update_prefetch(self, now: float) -> None:
        """Sets each queue's prefetch target to the number of jobs it finishes per PREFETCH_WINDOW.

        This rounds down to zero for slow jobs.
        """
        if now - self._sample_started_at < PREFETCH_WINDOW:
            return
        for slots in self._queues.values():
            limit = min(slots.max_waiting(), MAX_PREFETCH_BYTES / self._mean_job_size)
            finished = slots.finished_count - self._finished_at_sample_start.get(slots, 0)
            slots.prefetch = int(
                min(limit, finished * PREFETCH_WINDOW / (now - self._sample_started_at))
            )
            self._finished_at_sample_start[slots] = slots.finished_count
            if slots.waiting:
                self._slots.release_overdue(slots, now)
        self._sample_started_at = now

    def _queues_with_capacity(self, now: float) -> list[QueueSlots]:
        if self._slots.stopping or self._slots.capacity() < 1 or self.lost_claims.is_full():
            return []
        return [q for q in self._queues.values() if q.has_capacity() and q.retry_at <= now]

    def _has_errors(self, queues: list[QueueSlots]) -> bool:
        """Whether the connection or any of these queues has an unresolved error.

        While that is the case, claims don't wait for jobs, so that we notice a recovery sooner.
        """
        return self.connection.last_error is not None or any(q.last_error for q in queues)

    def _next_window(self, queues: list[QueueSlots]) -> list[QueueSlots]:
        """Picks up to MAX_CLAIM_QUEUES queues round-robin, and shuffles them for fairness."""
        if len(queues) > MAX_CLAIM_QUEUES:
            self._queue_offset = (self._queue_offset + MAX_CLAIM_QUEUES) % len(queues)
            queues = (queues[self._queue_offset :] + queues[: self._queue_offset])[
                :MAX_CLAIM_QUEUES
            ]
        random.shuffle(queues)
        return queues

    def _wait_timeout(self, queues: list[QueueSlots], now: float) -> float:
        """Returns how long the next claim may wait for a job, in seconds."""
        if self._poll or self._has_errors(queues):
            return 0
        if len(queues) > MAX_CLAIM_QUEUES:  # a long wait would starve the queues outside this claim
            return 0.1 if self._empty_windows * MAX_CLAIM_QUEUES >= len(queues) else 0
        max_wait = 0.05 if self._limits.until_empty else CLAIM_WAIT
        if not self.lost_claims.is_empty():
            max_wait = min(max_wait, UNDO_INTERVAL)
        wait_timeout = min(max_wait, self._next_heartbeat_at - now)
        for q in self._queues.values():
            # A full queue is left out of the claim, so stop waiting when we expect one of its slots
            # to free up.
            if not q.has_capacity():
                wait_timeout = min(wait_timeout, max(0.01, q.mean_run_time / max(1, q.limit)))
            if q.waiting:
                wait_timeout = min(wait_timeout, MAX_SLOT_WAIT)
        return max(0, wait_timeout)

    def _claim_or_exit(self, queues: list[QueueSlots], now: float) -> None:
        """Claims jobs in `until_empty` mode, and stops the worker if all queues are empty.

        The worker must hold no jobs, because a running job could enqueue more.
        """
        for first in range(0, len(queues), MAX_CLAIM_QUEUES):
            self._last_claim_size = 0, 0
            self._claim(queues[first : first + MAX_CLAIM_QUEUES], 0, now)
            if self._last_claim_size[1]:
                return
        names = _text.array_literal(self._queues)
        if queue_errors := [q.last_error for q in self._queues.values() if q.last_error]:
            self._stop_worker(FatalClaimError(queue_errors[0]))
        elif self.connection.query(_HELD_BACK_SQL, names, timeout=5):
            time.sleep(0.1)
        elif len(queues) == len(self._queues) and not self._queues_changed():
            self._limits.mark_reached("all queues are empty")

    def _claim(self, queues: list[QueueSlots], wait_timeout: float, now: float) -> None:
        window = self._next_window(queues)
        for q in window:
            q.claim_is_stale = bool(q.pending_cool_downs)
        capacities = [min(max(1, q.capacity()), MAX_CLAIM_JOBS) for q in window]
        max_jobs = min(
            MAX_CLAIM_JOBS,
            self._limits.max_jobs - self._limits.claimed_jobs,
            self._slots.capacity(),
        )
        claim_id = new_claim_id()
        params = (
            _text.array_literal(q.name for q in window),
            str(min(sum(capacities), max_jobs)),
            self._worker_name,
            f"{wait_timeout:.3f} s",
            _text.array_literal(capacities),
            _text.array_literal(q.group_batch_size() for q in window),
            self._groups,
            claim_id,
        )
        self._idle = False
        timeout = self._response_timeout(wait_timeout)
        try:
            self.connection.send(dequeue.CLAIM_SQL, *params, timeout=timeout)
            self._await_jobs()
        except ServerError as error:
            self._find_failing_queues(window, error, now)
            return
        except ConnectionLost:
            if self.connection.may_have_committed:
                self.lost_claims.add(claim_id)
            raise
        size, count = self._last_claim_size
        self.last_claim_at = now = time.monotonic()
        for q in window:
            q.last_error = None
        if not count:
            self._empty_windows += 1
            self._idle = wait_timeout == CLAIM_WAIT and not self._slots.claimed
            if self._poll:
                self._slots.capacity_available.wait(max(0.0, min(1, self._next_heartbeat_at - now)))
            return
        self._empty_windows = 0
        self._mean_job_size = max(
            size / count, self._mean_job_size + (size / count - self._mean_job_size) / 8
        )
        for q in window:
            limit = min(q.max_waiting(), int(MAX_PREFETCH_BYTES / self._mean_job_size))
            q.prefetch = min(q.prefetch, limit)

    def _await_jobs(self) -> None:
        """Waits for the claim's response, and dispatches its jobs to the slots."""
        idle = (
            self._all_async
            and not self._last_claim_was_large
            and not self.connection.readable(FAST_CLAIM_TIME)
        )
        if idle and AsyncClaimReader(self._slots, self.connection, self._receive).wait():
            return
        while not self._receive():
            self.connection.wait()
        if self._last_claim_size[1] == 1:
            # Release the GIL so that the handler can start before we prepare the next claim.
            time.sleep(0.0002)

    def _receive(self, spare: SpareTask | None = None) -> bool:
        """Dispatches the claimed jobs, or returns False if the response is still incomplete.

        `AsyncClaimReader` also calls this from the event loop.
        """
        rows = self.connection.receive()
        if rows is None:
            return False
        response = rows[0][0]
        runs = self._create_runs(*dequeue.parse_claim(response, self.connection.sent_at))
        self._last_claim_size = len(response or ""), len(runs)
        self._slots.add(runs, spare)
        return True

    def _wait_for_job(self, queues: list[QueueSlots]) -> None:
        """Blocks while the worker is idle, and claims as soon as a job becomes available."""
        seconds = QUEUE_RETRY_DELAY if len(queues) < len(self._queues) else IDLE_WAIT
        self._idle = False  # if the wait fails, try a claim next
        names = [q.name for q in queues]
        self.in_idle_wait = True
        try:
            self._idle = not dequeue.wait_for_job(
                self.connection, names, seconds, self._groups, self._queues_changed
            )
        except ServerError as error:
            self._find_failing_queues(queues, error, time.monotonic())
            return
        finally:
            self.in_idle_wait = False
        if not (self._idle or self._slots.stopping or self._queues_changed()):
            now = time.monotonic()
            self._claim(queues, self._wait_timeout(queues, now), now)

    def _response_timeout(self, wait_timeout: float) -> float:
        """Returns the network timeout, shortened when a lease is about to expire.

        We must detect a dead connection early enough to reconnect and renew the lease.
        """
        return min(
            wait_timeout + 5, max(wait_timeout + 2, self._earliest_expiry - time.monotonic())
        )

    def _find_failing_queues(
        self, window: list[QueueSlots], error: ServerError, now: float
    ) -> None:
        """Finds the queues that made a claim fail, and skips them for QUEUE_RETRY_DELAY.

        This keeps the other queues running after a queue is dropped or a privilege is revoked.
        Other kinds of errors are re-raised.
        """
        if not error.sqlstate.startswith("42"):
            raise error
        for q in window:
            if len(window) > 1:
                try:
                    self.connection.query(PROBE_SQL, _text.array_literal([q.name]), timeout=5)
                    continue
                except ServerError as queue_error:
                    error = queue_error
            problem = f'cannot claim jobs from queue "{q.name}": {error}'
            if problem != q.last_error:
                log.error("%s", problem, extra={"queue": q.name})
            q.last_error, q.retry_at = problem, now + QUEUE_RETRY_DELAY

    # Processing claimed jobs

    def _create_runs(self, claimed: list[ClaimRow], claimed_at: float) -> list[JobRun]:
        """Creates a JobRun for each claimed job, and returns the first run of each lease.

        The remaining jobs in a group lease are linked through `next_in_group`.
        """
        heads: list[JobRun] = []
        last_by_token: dict[str, JobRun] = {}  # the last job seen in each group lease
        shortest_lease = math.inf
        on_tx_state = self._slots.on_tx_state
        for (
            job_id, token, name, payload, attempt, max_attempts, lease, deadline,
            queue, group_key, headers, steps, priority, enqueued_at, crash_uses_attempt,
        ) in claimed:  # fmt: skip
            run = JobRun(
                int(job_id),
                token,
                name,
                queue,
                payload,
                attempt,
                max_attempts,
                priority,
                enqueued_at,
            )
            run.lease_duration = lease / 1000
            run.lease_expires_at = claimed_at + run.lease_duration
            if run.lease_duration < shortest_lease:
                shortest_lease = run.lease_duration
            run.crash_uses_attempt = crash_uses_attempt == 1
            run.writer, run.on_tx_state = self._results, on_tx_state
            run.queue_pattern = (
                queue
                if queue in self._slots.active_queues
                else self._slots.find_queue_pattern(queue)
            )
            if deadline is not None:
                run.timeout_ms = deadline
                run.deadline = claimed_at + deadline / 1000
                # Jobs in a group lease share one deadline, so a job that starts late would lose too
                # much of its time limit.
                run.group_start_deadline = claimed_at + min(deadline / 1000 / 10, 1.0)
            if headers is not None or steps is not None:
                run.set_headers_and_steps(headers, steps)
            definition = self._handlers.for_job(run)
            if definition is None:
                run.outcome = self._release_unhandled(run)
            else:
                run.definition = definition
                self._limits.claimed_jobs += 1
            if group_key is not None:
                run.group_key = group_key
                if previous := last_by_token.get(run.token):
                    previous.next_in_group = run
                    run.has_predecessor = True
                last_by_token[run.token] = run
            if not run.has_predecessor:
                heads.append(run)
            if definition is not None and definition.prefetches_job_info:
                run.prefetched_lookup = run.look_up()
            self._slots.claimed.add(run)
        self._last_claim_was_large = len(claimed) > SMALL_CLAIM_JOBS
        if claimed:
            interval = min(self._heartbeat_interval, shortest_lease / 3)
            self._next_heartbeat_at = min(self._next_heartbeat_at, claimed_at + interval)
            self._earliest_expiry = min(self._earliest_expiry, claimed_at + shortest_lease)
        if candidates := [run for run in heads if run.attempt > 1 or run.group_key is not None]:
            self._defer_behind_timed_out(candidates, time.monotonic())
        return heads

    def _defer_behind_timed_out(self, runs: list[JobRun], now: float) -> None:
        """Releases newly claimed jobs that must not run alongside a timed-out handler.

        A handler can keep running after its timeout. Until it counts as stuck, we release that
        job's retry and one other job from its group. That is enough to hold up a FIFO group, while
        a parallel group keeps running.
        """
        for timed_out in list(self._slots.claimed):
            if (
                timed_out.deadline is None
                or not timed_out.started_at
                or timed_out.outcome is not None
            ):
                continue
            # The server may detect the timeout slightly before we do.
            margin = min((timed_out.deadline - timed_out.started_at) / 10, 1)
            if not -margin <= now - timed_out.deadline < self._stuck_after:
                continue
            for run in runs:
                if timed_out.group_key and (run.queue, run.group_key) == (
                    timed_out.queue,
                    timed_out.group_key,
                ):
                    timed_out.blocked_job_id = timed_out.blocked_job_id or run.id
                if run.id in (timed_out.id, timed_out.blocked_job_id):
                    run.outcome = Release("1 s", "a timed-out handler is still running")

    def _release_unhandled(self, run: JobRun) -> Release:
        """Returns the outcome for a job that has no handler, logging once per job name."""
        name = run.name or ""
        if name not in self.unhandled_names and len(self.unhandled_names) < MAX_UNHANDLED_NAMES:
            self.unhandled_names.add(name)
            reason = f'no handler for jobs named "{name}"'
            run.log(
                logging.WARNING,
                "was released for other workers: %s. Check the job name, or add its module to the"
                " worker's jobs",
                reason,
            )
        return RELEASE_UNHANDLED

    # Renewing leases

    def _heartbeat(self, now: float) -> None:
        """Renews all leases in one call, and aborts jobs that are lost, cancelled or draining."""
        runs = [run for run in list(self._slots.claimed) if not run.lease_gone]
        if not runs:
            self._next_heartbeat_at = self._earliest_expiry = float("inf")
            return
        statuses = extend_leases(self.connection, runs, now, self._response_timeout(0))
        shortest_lease = min(run.lease_duration for run in runs)
        self._next_heartbeat_at = now + min(self._heartbeat_interval, shortest_lease / 3)
        self._earliest_expiry = now + shortest_lease
        for run, status in statuses:
            if status == "lost":
                self._on_lease_missing(run)
            elif status == "cancel":
                self._slots.abort(run, "cancelled")
            elif status == "drain" and not run.started_at:
                # Skip unstarted jobs, so that the group is released when its current job finishes.
                self._slots.abort(run, "stop")

    def _on_lease_missing(self, run: JobRun) -> None:
        """Aborts a job whose lease is gone, unless its own transaction may have just finished it.

        A heartbeat can overtake the response to a transactional handler's COMMIT, so that response
        has until the next heartbeat to arrive.
        """
        if run.finishing_in_tx and not run.missed_by_heartbeat:
            run.missed_by_heartbeat = True
        elif not run.lease_gone:
            self._slots.abort(run, "lost")
