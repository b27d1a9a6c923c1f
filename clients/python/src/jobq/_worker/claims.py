"""The worker's first connection, which claims jobs, waits for new ones and renews leases.

It has its own thread and rarely waits for the disk, so leases are renewed on time even if a handler
blocks the event loop or the other connection commits slowly.

A claim blocks on the server until a job arrives, and it leaves out the queues that are full. If one
of those gets a free slot meanwhile, the worker's other connection interrupts the wait.

clients/claim-loop.md describes the design, which all three libraries share.
"""

import contextlib
import logging
import math
import random
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from .. import _text
from .._db import dequeue
from .._db.connection import Connection, ConnectionLost
from .._db.dequeue import CLAIM_WAIT, IDLE_WAIT, ClaimRow
from .._db.url import Url
from .._job.actions import Action
from .._job.outcomes import RELEASE_UNHANDLED, Release
from .._job.run import JobRun
from .._job.unreadable import may_be_unreadable, unreadable_reason
from .._log_buffer import buffered_log
from ..errors import ServerError, Stuck
from .failing_queues import pause_failing_queues
from .handler_registry import Definitions, HandlerRegistry
from .limits import WorkerLimits
from .lost_claims import UNDO_INTERVAL, LostClaims
from .report import WorkerReporter
from .results import MAX_UNHANDLED_NAMES, ResultWriter
from .slots import MAX_SLOT_WAIT, PREFETCH_WINDOW, QueueSlots, SlotManager
from .wait import Wait

MAX_PREFETCH_BYTES = 4_000_000  # per queue
MAX_CLAIM_JOBS = 1000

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
    connection: Connection, runs: Sequence[JobRun], now: float
) -> list[tuple[JobRun, str]]:
    """Renews leases in one call and updates their expiry times. Returns (run, status) pairs."""
    ids, tokens = (
        _text.array_literal(run.id for run in runs),
        _text.array_literal(run.token for run in runs),
    )
    rows = connection.query(_EXTEND_LEASES_SQL, ids, tokens)
    # Match by position rather than job ID, since we may still have an earlier run of the same job.
    statuses = list(zip(runs, (rows[0][0] or "").split(","), strict=True))
    for run, status in statuses:
        if status in ("ok", "drain"):
            run.lease_expires_at = now + run.lease_duration
    return statuses


def renewal_became_overdue(runs: Iterable[JobRun], since: float) -> bool:
    """Returns whether the first lease has become half over since this time.

    A statement that was sent after that moment is the heartbeat that we made way for, and may take
    its time.
    """
    halfway = [run.lease_expires_at - run.lease_duration / 2 for run in list(runs) if run.has_lease]
    return since < min(halfway, default=math.inf) <= time.monotonic()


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
        self.connection.is_needed = lambda sent_at: renewal_became_overdue(slots.claimed, sent_at)
        self.connection.is_closing = lambda: self._closing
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
        self._slots = slots
        self._results = results
        self._heartbeat_interval = options.heartbeat_interval
        self._poll = options.poll
        self._groups = options.groups
        self._limits = limits
        self._stop_worker = stop_worker  # takes an optional error for the worker to raise
        self.claiming = False  # a claim or idle wait is in flight
        self._wait: Wait | None = None  # set while the statement in flight may be waiting for a job
        self._full_queues: list[QueueSlots] = []  # as of the last _queues_with_capacity() call
        self._closing = False
        self._next_heartbeat_at = float("inf")
        self._next_start_check_at = float("inf")  # see SlotManager.release_unstarted()
        self._idle = False  # the last claim timed out, and no job has arrived since
        self._sample_started_at = time.monotonic()
        self._finished_at_sample_start: dict[QueueSlots, int] = {}
        # The estimated response size per job: a moving average that rises instantly and decays
        # slowly.
        self._mean_job_size = 100.0
        slots.interrupt_stale_wait = self.interrupt_stale_wait

    def interrupt_stale_wait(self) -> None:
        """Interrupts the current wait if it is no longer the right one. Safe in any thread."""
        wait = self._wait
        if wait is None or wait.interrupted:
            return
        if (
            self._slots.stopping
            or self._queues_changed()
            or any(q.has_capacity() for q in wait.full_queues)
        ):
            wait.interrupt()

    def close(self) -> None:
        self._closing = True
        self._slots.capacity_available.set()

    # Methods that run in the claims thread

    @buffered_log()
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
                if getattr(error, "sqlstate", "") != "57014":  # a statement_timeout can end a wait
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
            self.connection.query("SELECT")

    def _check_stuck(self, now: float) -> None:
        """Stops the worker if all of its slots are stuck, or a queue's are past their timeouts."""
        if now < self._next_stuck_check_at:
            return
        self._next_stuck_check_at = now + 0.5
        failed_at = max(self.connection.failed_at, self._results.connection.failed_at)
        if now - failed_at < self._stuck_after:
            self._slots.stuck_queues = {}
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

    @property
    def _next_timer_at(self) -> float:
        return min(self._next_heartbeat_at, self._next_start_check_at)

    def _run_once(self) -> None:
        now = time.monotonic()
        if not self._slots.claimed:
            self._next_heartbeat_at = self._next_start_check_at = float("inf")
        elif now >= self._next_heartbeat_at:
            self._heartbeat(now)
        if now >= self._next_start_check_at:
            self._next_start_check_at = self._slots.release_unstarted(now)
        if self.lost_claims.is_due(now):
            self._undo_lost_claims()
        self._slots.capacity_available.clear()
        if self._closing:  # clear() may have discarded the wakeup from close()
            return
        self._update_prefetch(now)
        if self._results.is_behind():
            time.sleep(0.01)
            return
        has_jobs = bool(self._slots.claimed)  # read first, as jobs are discounted before they leave
        while self._slots.released:
            self._limits.discount_job(self._slots.released.popleft())
        if not self._limits.can_claim(is_idle=not has_jobs):
            if not has_jobs and not self._slots.stopping:
                self._stop_worker(None)
            time.sleep(0.01)
            return
        queues = self._queues_with_capacity(now)
        if not queues:
            limit = MAX_SLOT_WAIT if any(q.waiting for q in self._queues.values()) else 1
            limit = limit if self.lost_claims.is_empty() else min(limit, UNDO_INTERVAL)
            self._slots.capacity_available.wait(max(0.0, min(self._next_timer_at - now, limit)))
            return
        self.claiming = True
        try:
            # Recheck after setting the flag, or a concurrent shutdown could miss this claim.
            if self._slots.stopping:
                return
            if self._limits.until_empty and not self._slots.claimed and self.lost_claims.is_empty():
                self._claim_or_exit(queues)
            elif (wait_timeout := self._wait_timeout(now)) == CLAIM_WAIT and self._idle:
                self._wait_for_job(queues, now)
            else:
                self._claim_from(queues, wait_timeout)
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
        queues, self._full_queues = [], []
        for q in self._queues.values():
            if not q.has_capacity():
                self._full_queues.append(q)
            elif q.retry_at <= now:
                queues.append(q)
        random.shuffle(queues)  # for fairness
        return queues

    def _wait_timeout(self, now: float) -> float:
        """Returns how long the next claim may wait for a job, in seconds."""
        # After an error, return at once, so that we notice a recovery right away.
        if self._poll or self.connection.last_error is not None:
            return 0
        wait = min(0.05 if self._limits.until_empty else CLAIM_WAIT, self._next_timer_at - now)
        if not self.lost_claims.is_empty():
            wait = min(wait, UNDO_INTERVAL)
        if self.connection.behind_pooler:  # it may have no server connection for the interrupt
            wait = min([wait, *(q.time_until_free_slot(now) for q in self._full_queues)])
        for q in self._queues.values():
            if q.waiting:
                wait = min(wait, MAX_SLOT_WAIT)
            if q.last_error and q.has_capacity():
                wait = min(wait, q.retry_at - now)
        return max(0, wait)

    @contextlib.contextmanager
    def _interruptibly(self, wait: Wait) -> Iterator[None]:
        """Lets `interrupt_stale_wait` end the statement that the block runs."""
        self._wait = wait
        try:
            self.interrupt_stale_wait()  # a slot may have freed up since we chose the queues
            yield
        finally:
            self._wait = None
            wait.finish()

    def _claim_or_exit(self, queues: list[QueueSlots]) -> None:
        """Claims jobs in `until_empty` mode, and stops the worker if all queues are empty.

        The worker must hold no jobs, because a running job could enqueue more.
        """
        if self._claim_from(queues, 0) or self._slots.claimed:
            return
        names = _text.array_literal(self._queues)
        if queue_errors := [q.last_error for q in self._queues.values() if q.last_error]:
            self._stop_worker(FatalClaimError(queue_errors[0]))
        elif self.connection.query(_HELD_BACK_SQL, names):
            time.sleep(0.1)
        elif len(queues) == len(self._queues) and not self._queues_changed():
            self._limits.mark_reached("all queues are empty")

    def _claim_from(self, queues: list[QueueSlots], wait_timeout: float) -> int:
        """Sends a claim and returns the number of jobs. If it fails, pauses the queues at fault."""
        try:
            count = self._send_claim(queues, wait_timeout)
        except ServerError as error:
            pause_failing_queues(queues, error, self._claim_during_search)
            return 0
        if self._poll and not count:
            delay = min(1, self._next_timer_at - time.monotonic())
            self._slots.capacity_available.wait(max(0.0, delay))
        return count

    def _claim_during_search(self, queues: Sequence[QueueSlots]) -> None:
        """Claims from some queues of a failed claim, and keeps the leases alive meanwhile."""
        if (now := time.monotonic()) >= self._next_heartbeat_at:
            try:
                self._heartbeat(now)
            except ServerError as error:  # don't blame the queues
                raise ConnectionLost(str(error)) from None
        available = [q for q in queues if q.has_capacity()]
        if available and not self._slots.stopping and self._jobs_left() > 0:
            self._send_claim(available, 0)

    def _jobs_left(self) -> int:
        return min(self._limits.max_jobs - self._limits.claimed_jobs, self._slots.capacity())

    def _send_claim(self, queues: list[QueueSlots], wait_timeout: float) -> int:
        for q in queues:
            q.claim_is_stale = bool(q.pending_cool_downs)
        capacities = [min(max(1, q.capacity()), MAX_CLAIM_JOBS) for q in queues]
        wait = Wait(self._results, self._full_queues)
        params: tuple[str | None, ...] = (
            _text.array_literal(q.name for q in queues),
            str(min(sum(capacities), MAX_CLAIM_JOBS, self._jobs_left())),
            self._worker_name,
            f"{wait_timeout:.3f} s",
            _text.array_literal(capacities),
            _text.array_literal(q.group_batch_size() for q in queues),
            self._groups,
            wait.id,
        )
        sql = dequeue.CLAIM_SQL
        if (limits := self._handlers.limits_for_claim()) is not None:
            sql, params = dequeue.CLAIM_WITH_LIMITS_SQL, (*params, limits)
        self._idle = False
        try:
            with self._interruptibly(wait) if wait_timeout else contextlib.nullcontext():
                [(response,)] = self.connection.query(sql, *params, wait=wait_timeout)
        except ConnectionLost:
            if self.connection.may_have_committed:
                self.lost_claims.add(wait.id)
            raise
        self.last_claim_at = time.monotonic()
        for q in queues:
            q.record_claim()
        if response is None:
            self._idle = wait_timeout == CLAIM_WAIT and not wait.interrupted
            return 0
        claimed, claimed_at = dequeue.parse_claim(response, self.connection.sent_at)
        runs = self._create_runs(claimed, claimed_at, may_be_unreadable(response))
        self._slots.add(runs)
        if len(runs) == 1:
            # Release the GIL so that the handler can start before we prepare the next claim.
            time.sleep(0.0002)
        self._limit_prefetch(queues, len(response) / len(runs))
        return len(runs)

    def _limit_prefetch(self, queues: list[QueueSlots], job_size: float) -> None:
        """Applies the prefetch limits at once, in case the latest jobs have lowered them."""
        self._mean_job_size = max(
            job_size, self._mean_job_size + (job_size - self._mean_job_size) / 8
        )
        for q in queues:
            limit = min(q.max_waiting(), int(MAX_PREFETCH_BYTES / self._mean_job_size))
            q.prefetch = min(q.prefetch, limit)

    def _wait_for_job(self, queues: list[QueueSlots], now: float) -> None:
        """Blocks in jobq._wait(), and claims as soon as a job becomes available."""
        wait = Wait(self._results, self._full_queues)
        retries = [q.retry_at for q in self._queues.values() if q.retry_at > now]
        seconds = min(now + IDLE_WAIT, self._next_timer_at, *retries) - now
        self._idle = False  # if the wait fails, let the next claim identify the failing queue
        try:
            with self._interruptibly(wait):
                found = dequeue.wait_for_job(
                    self.connection,
                    [q.name for q in queues],
                    seconds,
                    self._groups,
                    wait.id,
                    lambda: self._check_idle_wait(wait),
                )
        except ServerError:
            return
        self._idle = not (found or wait.interrupted)
        if found and not (wait.interrupted or self._results.is_behind()):
            now = time.monotonic()
            if queues := self._queues_with_capacity(now):
                self._claim_from(queues, self._wait_timeout(now))

    def _check_idle_wait(self, wait: Wait) -> bool:
        """Runs the checks that an idle wait would delay. Returns whether to abandon the wait."""
        self._check_stuck(time.monotonic())
        if self._slots.stopping or not self._limits.can_claim(is_idle=False):
            wait.interrupt()
        # With session liveness, closing the connection would release the running jobs' groups.
        return self._slots.stopping and wait.is_interrupt_overdue() and not self._slots.claimed

    # Processing claimed jobs

    def _create_runs(
        self, claimed: list[ClaimRow], claimed_at: float, check_forms: bool
    ) -> list[JobRun]:
        """Creates a JobRun for each claimed job, and returns the first run of each lease.

        The remaining jobs in a group lease are linked through `next_in_group`.
        """
        heads: list[JobRun] = []
        last_by_token: dict[str, JobRun] = {}  # the last job seen in each group lease
        shortest_lease = math.inf
        on_tx_state = self._slots.on_tx_state
        for (
            job_id, token, name, payload, attempt, max_attempts, lease, deadline,
            queue, group_key, headers, steps, priority, enqueued_at, attempts_used, flags,
            job_round, last_wait,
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
                attempts_used,
            )
            run.lease_duration = lease / 1000
            run.lease_expires_at = claimed_at + run.lease_duration
            if run.lease_duration < shortest_lease:
                shortest_lease = run.lease_duration
            run.flags, run.stuck_after = flags, self._stuck_after
            run.round, run.unreached_wait = job_round, last_wait
            run.writer, run.on_tx_state = self._results, on_tx_state
            run.worker_name = self._worker_name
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
                if (halfway := claimed_at + deadline / 2000) < self._next_start_check_at:
                    self._next_start_check_at = halfway
            if headers is not None or steps is not None:
                run.set_headers_and_steps(headers, steps)
            definition = self._handlers.for_job(run)
            if check_forms and (reason := unreadable_reason(run)) is not None:
                definition, run.report = None, Release(reason=reason, unhandled=True)
            elif definition is None:
                run.report = self._release_unhandled(run)
            else:
                run.definition, run.listed_tasks = definition, self._handlers.listed_tasks
                self._limits.count_job(run)
            if group_key is not None:
                run.group_key = group_key
                if previous := last_by_token.get(run.token):
                    previous.next_in_group = run
                    run.has_predecessor = True
                last_by_token[run.token] = run
            if not run.has_predecessor:
                heads.append(run)
            if definition is not None and definition.prefetches_job_info and not run.is_first:
                run.prefetched_lookup = run.look_up(Action.READ_CLAIMED_JOB)
            self._slots.claimed.add(run)
        if claimed:
            interval = min(self._heartbeat_interval, shortest_lease / 3)
            self._next_heartbeat_at = min(self._next_heartbeat_at, claimed_at + interval)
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
            if timed_out.deadline is None or timed_out.stage != "running":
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
                    run.report = Release("1 s", "a timed-out handler is still running")

    def _release_unhandled(self, run: JobRun) -> Release:
        """Returns the outcome for a job that has no handler, logging once per job name."""
        name = run.name or ""
        if name not in self.unhandled_names and len(self.unhandled_names) < MAX_UNHANDLED_NAMES:
            self.unhandled_names.add(name)
            run.log(
                logging.WARNING,
                'was released for other workers: no handler for jobs named "%s". %s',
                name,
                self._handlers.advice_for_unhandled(run),
            )
        return RELEASE_UNHANDLED

    # Renewing leases

    def _heartbeat(self, now: float) -> None:
        """Renews all leases in one call, and aborts jobs that are lost, cancelled or draining."""
        runs = [run for run in list(self._slots.claimed) if run.has_lease]
        if not runs:
            self._next_heartbeat_at = float("inf")
            return
        statuses = extend_leases(self.connection, runs, now)
        shortest_lease = min(run.lease_duration for run in runs)
        self._next_heartbeat_at = now + min(self._heartbeat_interval, shortest_lease / 3)
        for run, status in statuses:
            if status == "lost":
                self._on_lease_missing(run)
            elif status == "cancel":
                self._slots.abort(run, "cancelled")
            elif status == "drain" and not run.started_at:
                # Skip unstarted jobs, so that the group is released when its current job finishes.
                self._slots.abort(run, "stop")

    def _on_lease_missing(self, run: JobRun) -> None:
        """Aborts a job whose lease is gone, unless the job may have just given it up.

        A heartbeat can overtake the response to a suspension or a transactional handler's COMMIT,
        so that response has until the next heartbeat to arrive.
        """
        if (run.finishing_in_tx or run.may_suspend) and not run.missed_by_heartbeat:
            run.missed_by_heartbeat = True
        elif not run.is_over:
            self._slots.abort(run, "lost")
