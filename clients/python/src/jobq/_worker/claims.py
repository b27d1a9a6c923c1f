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
from .._db.connection import Connection, Url
from .._db.dequeue import CLAIM_WAIT, IDLE_WAIT, PROBE_SQL, ClaimRow
from .._producer.handlers import Definitions, HandlerRegistry
from .._producer.outcome import RELEASE_UNHANDLED, Release
from .._producer.run import JobRun
from ..errors import ServerError, Stuck
from .claim_reader import AsyncClaimReader
from .limits import WorkerLimits
from .report import WorkerReporter
from .results import ResultWriter
from .slots import MAX_SLOT_WAIT, PREFETCH_WINDOW, QueueSlots, SlotManager, SpareTask

log = logging.getLogger("jobq")

MAX_CLAIM_QUEUES = 64  # dequeue_any takes no more queues than that
SMALL_CLAIM_JOBS = 50
MAX_PREFETCH_BYTES = 4_000_000  # per queue
MAX_CLAIM_JOBS = 1000
MAX_UNHANDLED_NAMES = 100  # names of jobs without a handler that are logged
QUEUE_RETRY_DELAY = 1.0  # seconds until a queue that the server has refused is tried again
FAST_CLAIM_TIME = 0.002  # seconds: a small claim that takes longer is probably waiting for a job

_EXTEND_LEASES_SQL = (
    "SELECT string_agg(status, ',') FROM jobq.extend_many($1::text::bigint[], $2::text::bigint[])"
)
# Ready jobs that a claim does not get yet because of a rate limit.
_HELD_BACK_SQL = "SELECT FROM jobq._held_back($1::text::text[])"


class FatalClaimError(Exception):
    """The database cannot be used by a worker, now or later."""


class ClaimOptions(NamedTuple):
    """The options of `Worker` that say how it claims jobs."""

    poll: bool
    groups: str | None
    session_liveness: bool
    heartbeat_interval: float


def extend_leases(
    connection: Connection, runs: Sequence[JobRun], now: float, timeout: float
) -> list[tuple[JobRun, str]]:
    """Extends the leases with one call, and notes their new ends. Returns the status of each."""
    ids, tokens = (
        _text.array_literal(run.id for run in runs),
        _text.array_literal(run.token for run in runs),
    )
    rows = connection.query(_EXTEND_LEASES_SQL, ids, tokens, timeout=timeout)
    # In the order of the call, because an earlier run of the same job can still be here.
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
        self.connection = Connection(url, "claims", worker)
        self.connection.session_liveness = options.session_liveness
        self.last_claim_at: float | None = None
        self.unhandled_names: set[str] = set()  # names of jobs for which this worker has no handler
        self.extension_verified = False  # the server has answered that it has jobq
        self._stuck_after = stuck_after
        self._next_stuck_check_at = 0.0  # when to look for handlers that are stuck
        self._worker_name = worker
        self._reporter = reporter
        self._queues: dict[str, QueueSlots] = {}  # the active queues when this turn began
        self._slots_by_queue: dict[str, int] = {}
        self._handlers = HandlerRegistry(definitions)
        self._all_async = all(definition.is_async for definition in definitions.values())
        self._slots = slots
        self._results = results
        self._heartbeat_interval = options.heartbeat_interval
        self._poll = options.poll
        self._groups = options.groups
        self._limits = limits
        self._stop_worker = (
            stop_worker  # stops the worker, which then raises the error if there is one
        )
        self.claiming = False  # a claim is under way, or a wait for jobs
        self.in_idle_wait = False  # it is a wait, which takes no jobs
        self._closing = False
        # A router refuses jobq.wait. And its claims are not cancelled, because the shard may just
        # have committed them.
        self._is_router = False
        self._next_heartbeat_at = float("inf")  # when the leases are to be extended
        self._earliest_expiry = float("inf")  # when the first of them ends
        self._idle = False  # a claim has waited in vain, and no job has come since
        self._sample_started_at = time.monotonic()
        self._finished_at_sample_start: dict[QueueSlots, int] = {}
        self._mean_job_size = 100.0  # of a job, on average; it rises at once, and falls slowly
        self._last_claim_was_large = False  # the last claim has brought many jobs
        self._last_claim_size = (
            0,
            0,
        )  # the size of the last answer, and the slots that its jobs need
        self._queue_offset = 0
        self._empty_windows = 0

    def interrupt(self) -> None:
        """Ends the wait for jobs, if there is one. That can take time, so it has a thread."""
        self._slots.capacity_available.set()
        if self.claiming and not self._is_router:
            threading.Thread(target=self.connection.cancel, daemon=True).start()

    def close(self) -> None:
        self._closing = True
        self._slots.capacity_available.set()

    # The thread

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
                if getattr(error, "sqlstate", "") != "57014":  # else only a wait was cancelled
                    self._back_off(self.connection.record_failure(error))
        self._reporter.send_stopped(self.connection)
        self.connection.close()

    def _check_extension(self) -> None:
        extension = dequeue.find_extension(self.connection)
        if extension is None:
            raise FatalClaimError(
                "the jobq extension is not installed in this database: run CREATE EXTENSION jobq,"
                " or check the database URL"
            )
        self._is_router = extension == "jobq_router"
        if self.connection.session_liveness and (self.connection.behind_pooler or self._is_router):
            proxy_kind = "pooler" if self.connection.behind_pooler else "router"
            raise FatalClaimError(
                f"session liveness does not work behind a {proxy_kind}, because the server cannot"
                " tell when the worker disconnects: connect directly, or turn off session_liveness"
            )

    def _queues_changed(self) -> bool:
        return self._queues is not self._slots.active_queues

    def _update_queues(self) -> None:
        """Picks up the effect of `Worker.set_queues`."""
        self._slots.prune_removed_queues()
        if self._queues_changed():
            self._queues = self._slots.active_queues
            self._slots_by_queue = {name: q.limit for name, q in self._queues.items()}
            self._finished_at_sample_start = {q: q.finished_count for q in self._queues.values()}
            self._idle = False
        if not self._queues and self.connection.last_error is not None:
            self.connection.query("SELECT", timeout=5)  # no claim would notice the recovery

    def _check_stuck(self, now: float) -> None:
        """Ends the worker if a queue has no slot left that works."""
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
        """Pauses after an error. The leases are extended first afterwards."""
        deadline = time.monotonic() + seconds
        while (now := time.monotonic()) < deadline and not self._closing:
            time.sleep(min(0.05, deadline - now))
        self._next_heartbeat_at = 0 if self._slots.claimed else self._next_heartbeat_at

    def _run_once(self) -> None:
        now = time.monotonic()
        if not self._slots.claimed:
            self._next_heartbeat_at = self._earliest_expiry = float("inf")
        elif now >= self._next_heartbeat_at:
            try:
                self._heartbeat(now)
            except ServerError as error:
                if not (self._is_router and error.transient):
                    raise
                # A router says so if one shard does not answer. The others still have jobs.
                log.warning("could not renew leases, retrying in 1 s: %s", error)
                now = time.monotonic()
                self._next_heartbeat_at = now + 1
        self._slots.capacity_available.clear()
        if self._closing:  # the line above may have discarded the wake-up from end()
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
            self._slots.capacity_available.wait(max(0.0, min(self._next_heartbeat_at - now, limit)))
            return
        self.claiming = True
        try:
            if self._slots.stopping:  # it did not see the claim that begins here
                return
            if self._limits.until_empty and not self._slots.claimed:
                self._claim_or_exit(queues, now)
            elif self._idle and not self._is_router and not self._has_errors(queues):
                self._wait_for_job(queues)
            else:
                self._claim(queues, self._wait_timeout(queues, now), now)
        finally:
            self.claiming = False

    # What to claim

    def _update_prefetch(self, now: float) -> None:
        """Lets as many jobs wait as the handlers end in a moment. For slow jobs that is none."""
        if now - self._sample_started_at < PREFETCH_WINDOW:
            return
        for slots in self._queues.values():
            limit = min(slots.max_prefetch, MAX_PREFETCH_BYTES / self._mean_job_size)
            finished = slots.finished_count - self._finished_at_sample_start.get(slots, 0)
            slots.prefetch = int(
                min(limit, finished * PREFETCH_WINDOW / (now - self._sample_started_at))
            )
            self._finished_at_sample_start[slots] = slots.finished_count
            if slots.waiting:
                self._slots.release_overdue(slots, now)
        self._sample_started_at = now

    def _queues_with_capacity(self, now: float) -> list[QueueSlots]:
        if self._slots.stopping or self._slots.capacity() < 1:
            return []
        return [q for q in self._queues.values() if q.has_capacity() and q.retry_at <= now]

    def _has_errors(self, queues: list[QueueSlots]) -> bool:
        """Then a claim does not wait, so that its answer soon shows whether the trouble is over."""
        return self.connection.last_error is not None or any(q.last_error for q in queues)

    def _next_window(self, queues: list[QueueSlots]) -> list[QueueSlots]:
        """At most 64 queues, in random order, so that each gets its share of the worker."""
        if len(queues) > MAX_CLAIM_QUEUES:
            self._queue_offset = (self._queue_offset + MAX_CLAIM_QUEUES) % len(queues)
            queues = (queues[self._queue_offset :] + queues[: self._queue_offset])[
                :MAX_CLAIM_QUEUES
            ]
        random.shuffle(queues)
        return queues

    def _wait_timeout(self, queues: list[QueueSlots], now: float) -> float:
        """How long a claim may wait for a job, in seconds."""
        if self._poll or self._has_errors(queues):
            return 0
        if len(queues) > MAX_CLAIM_QUEUES:  # the other queues are not seen meanwhile
            return 0.1 if self._empty_windows * MAX_CLAIM_QUEUES >= len(queues) else 0
        max_wait = 0.05 if self._limits.until_empty else CLAIM_WAIT
        wait_timeout = min(max_wait, self._next_heartbeat_at - now)
        for q in self._queues.values():
            if not q.has_capacity():  # it is not in this claim, but soon has a free slot
                wait_timeout = min(wait_timeout, max(0.01, q.mean_run_time / max(1, q.limit)))
            elif q.waiting:
                wait_timeout = min(wait_timeout, MAX_SLOT_WAIT)
        return max(0, wait_timeout)

    def _claim_or_exit(self, queues: list[QueueSlots], now: float) -> None:
        """No job of this worker can enqueue another one now, so empty queues are its end."""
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
        params = (
            _text.array_literal(q.name for q in window),
            str(min(sum(capacities), max_jobs)),
            self._worker_name,
            f"{wait_timeout:.3f} s",
            _text.array_literal(capacities),
            _text.array_literal(q.group_batch_size() for q in window),
            self._groups,
        )
        self._idle = False
        timeout = self._response_timeout(wait_timeout)
        try:
            self.connection.send(dequeue.CLAIM_SQL, *params, timeout=timeout)
            self._await_jobs()
        except ServerError as error:
            self._find_failing_queues(window, error, now)
            return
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
            q.prefetch = min(q.prefetch, int(MAX_PREFETCH_BYTES / self._mean_job_size))

    def _await_jobs(self) -> None:
        """Returns when the claim has been answered, and its jobs are with the slots."""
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
            # Only one thread can use the interpreter, and the handler goes before the next claim.
            time.sleep(0.0002)

    def _receive(self, spare: SpareTask | None = None) -> bool:
        """Starts the jobs if the whole answer has come. A `Lookout` calls it in the event loop."""
        rows = self.connection.receive()
        if rows is None:
            return False
        response = rows[0][0]
        runs = self._create_runs(*dequeue.parse_claim(response, self.connection.sent_at))
        self._last_claim_size = len(response or ""), len(runs)
        self._slots.add(runs, spare)
        return True

    def _wait_for_job(self, queues: list[QueueSlots]) -> None:
        """Waits as an idle worker, and claims the job at once if one comes."""
        seconds = QUEUE_RETRY_DELAY if len(queues) < len(self._queues) else IDLE_WAIT
        self._idle = False  # after an error, a claim comes first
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
        """Until the first lease ends, if that is soon: then a dead connection must be noticed."""
        return min(
            wait_timeout + 5, max(wait_timeout + 2, self._earliest_expiry - time.monotonic())
        )

    def _find_failing_queues(
        self, window: list[QueueSlots], error: ServerError, now: float
    ) -> None:
        """If a queue was dropped or a privilege revoked, the worker continues with the others.

        Raises the error if it is of another kind.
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

    # What was claimed

    def _create_runs(self, claimed: list[ClaimRow], claimed_at: float) -> list[JobRun]:
        """Makes the runs of a claim. Of a group lease it returns the first one, with the others."""
        heads: list[JobRun] = []
        last_by_token: dict[str, JobRun] = {}  # of each group lease
        shortest_lease = math.inf
        for (
            job_id, token, name, payload, attempt, max_attempts,
            lease, deadline, queue, group_key, headers, steps, priority, enqueued_at,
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
            run.writer = self._results
            run.queue_pattern = (
                queue
                if queue in self._slots.active_queues
                else self._slots.find_queue_pattern(queue)
            )
            if deadline is not None:
                run.deadline = claimed_at + deadline / 1000
                # The jobs of a lease share the deadline. Later, this one would lack too much time.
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
        """Releases the jobs that would start beside a handler that has timed out, and is not stuck.

        These are its retry and one job of its group. That stops an ordered group, but no other.
        """
        for timed_out in list(self._slots.claimed):
            if (
                timed_out.deadline is None
                or not timed_out.started_at
                or timed_out.outcome is not None
            ):
                continue
            margin = min(
                (timed_out.deadline - timed_out.started_at) / 10, 1
            )  # the server can notice it first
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
        """Returns the outcome of a job without a handler, and logs each name once."""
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

    # Leases

    def _heartbeat(self, now: float) -> None:
        """Extends all leases with one call, and tells jobs that are to stop."""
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
                self._slots.abort(run, "lost")
            elif status == "cancel":
                self._slots.abort(run, "cancelled")
            elif status == "drain" and not run.started_at:
                # The server takes the group back when the job that runs has ended.
                self._slots.abort(run, "stop")
