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
from .._db.dequeue import CLAIM_WAIT, IDLE_WAIT, PROBE, Claimed
from .._producer.handlers import Definitions, Handlers
from .._producer.outcome import WITHOUT_HANDLER, Release
from .._producer.run import Run
from ..errors import ServerError, Stuck
from .limits import Limits
from .lookout import Lookout
from .report import Report
from .results import Results
from .slots import MAX_WAIT, PREFETCH_TIME, Queue, Slots, Spare

log = logging.getLogger("jobq")

WINDOW = 64  # dequeue_any takes no more queues than that
FEW_JOBS = 50
MAX_PREFETCH_BYTES = 4_000_000  # per queue
MAX_JOBS = 1000
MAX_UNKNOWN = 100  # names of jobs without a handler that are logged
RETRY_QUEUE = 1.0  # seconds until a queue that the server has refused is tried again
AT_ONCE = 0.002  # seconds: a small claim that takes longer is probably waiting for a job

_EXTEND = (
    "SELECT string_agg(status, ',') FROM jobq.extend_many($1::text::bigint[], $2::text::bigint[])"
)
# Ready jobs that a claim does not get yet because of a rate limit.
_HELD_BACK = "SELECT FROM jobq._held_back($1::text::text[])"


class Unusable(Exception):
    """The database cannot be used by a worker, now or later."""


class ClaimOptions(NamedTuple):
    """The options of `Worker` that say how it claims jobs."""

    poll: bool
    groups: str | None
    session_liveness: bool
    heartbeat_interval: float


def extend_leases(
    connection: Connection, runs: Sequence[Run], now: float, timeout: float
) -> list[tuple[Run, str]]:
    """Extends the leases with one call, and notes their new ends. Returns the status of each."""
    ids, tokens = _text.array(run.id for run in runs), _text.array(run.token for run in runs)
    rows = connection.query(_EXTEND, ids, tokens, timeout=timeout)
    # In the order of the call, because an earlier run of the same job can still be here.
    statuses = list(zip(runs, (rows[0][0] or "").split(","), strict=True))
    for run, status in statuses:
        if status in ("ok", "drain"):
            run.lease_end = now + run.lease
    return statuses


class Claims(threading.Thread):
    def __init__(
        self,
        url: Url,
        worker: str,
        report: Report,
        definitions: Definitions,
        slots: Slots,
        results: Results,
        options: ClaimOptions,
        stuck_after: float,
        limits: Limits,
        finish: Callable[[Exception | None], None],
    ) -> None:
        super().__init__(name="jobq claims", daemon=True)
        self.connection = Connection(url, "claims", worker)
        self.connection.session_liveness = options.session_liveness
        self.last_claim: float | None = None
        self.unknown: set[str] = set()  # names of jobs for which this worker has no handler
        self.checked = False  # the server has answered that it has jobq
        self._stuck_after = stuck_after
        self._next_watch = 0.0  # when to look for handlers that are stuck
        self._worker = worker
        self._report = report
        self._queues: dict[str, Queue] = {}  # the active queues when this turn began
        self._slots_by_queue: dict[str, int] = {}
        self._handlers = Handlers(definitions)
        self._all_async = all(definition.is_async for definition in definitions.values())
        self._slots = slots
        self._results = results
        self._heartbeat_interval = options.heartbeat_interval
        self._poll = options.poll
        self._groups = options.groups
        self._limits = limits
        self._finish = finish  # stops the worker, which then raises the error if there is one
        self.claiming = False  # a claim is under way, or a wait for jobs
        self.waits_long = False  # it is a wait, which takes no jobs
        self._ending = False
        # A router refuses jobq.wait. And its claims are not cancelled, because the shard may just
        # have committed them.
        self._at_router = False
        self._next_heartbeat = float("inf")  # when the leases are to be extended
        self._first_end = float("inf")  # when the first of them ends
        self._idle = False  # a claim has waited in vain, and no job has come since
        self._measured = time.monotonic()
        self._ended: dict[Queue, int] = {}
        self._bytes = 100.0  # of a job, on average; it rises at once, and falls slowly
        self._many = False  # the last claim has brought many jobs
        self._answer = 0, 0  # the size of the last answer, and the slots that its jobs need
        self._window = 0
        self._empty_windows = 0

    def interrupt(self) -> None:
        """Ends the wait for jobs, if there is one. That can take time, so it has a thread."""
        self._slots.wants_jobs.set()
        if self.claiming and not self._at_router:
            threading.Thread(target=self.connection.cancel, daemon=True).start()

    def end(self) -> None:
        self._ending = True
        self._slots.wants_jobs.set()

    # The thread

    def run(self) -> None:
        while not self._ending:
            try:
                if not self.checked:
                    self._check_extension()
                    self.checked = True
                self._watch(time.monotonic())
                self._update_queues()
                self._report.send_if_due(self.connection, self._slots_by_queue)
                self._turn()
            except Unusable as error:
                self.connection.close()
                self._finish(error)
                return
            except Exception as error:
                if getattr(error, "sqlstate", "") != "57014":  # else only a wait was cancelled
                    self._rest(self.connection.failed(error))
        self._report.send_last(self.connection)
        self.connection.close()

    def _check_extension(self) -> None:
        extension = dequeue.extension(self.connection)
        if extension is None:
            raise Unusable(
                "the jobq extension is not installed in this database: run CREATE EXTENSION jobq,"
                " or check the database URL"
            )
        self._at_router = extension == "jobq_router"
        if self.connection.session_liveness and (self.connection.pooled or self._at_router):
            between = "pooler" if self.connection.pooled else "router"
            raise Unusable(
                f"session liveness does not work behind a {between}, because the server cannot"
                " tell when the worker disconnects: connect directly, or turn off session_liveness"
            )

    def _queues_changed(self) -> bool:
        return self._queues is not self._slots.active

    def _update_queues(self) -> None:
        """Picks up the effect of `Worker.set_queues`."""
        self._slots.forget_removed_queues()
        if self._queues_changed():
            self._queues = self._slots.active
            self._slots_by_queue = {name: q.limit for name, q in self._queues.items()}
            self._ended = {q: q.ended for q in self._queues.values()}
            self._idle = False
        if not self._queues and self.connection.problem is not None:
            self.connection.query("SELECT", timeout=5)  # no claim would notice the recovery

    def _watch(self, now: float) -> None:
        """Ends the worker if a queue has no slot left that works."""
        if now < self._next_watch:
            return
        self._next_watch = now + 0.5
        failed_at = max(self.connection.failed_at, self._results.connection.failed_at)
        if now - failed_at < self._stuck_after:
            return  # during an outage, handlers may just be waiting for the database
        queue = self._slots.find_stuck(now, self._stuck_after)
        if queue is not None and not self._slots.stopping:
            self._finish(
                Stuck(
                    f'all slots for queue "{queue.name}" are stuck in handlers that did not'
                    " stop when aborted: restart the process"
                )
            )

    def _rest(self, seconds: float) -> None:
        """Pauses after an error. The leases are extended first afterwards."""
        end = time.monotonic() + seconds
        while (now := time.monotonic()) < end and not self._ending:
            time.sleep(min(0.05, end - now))
        self._next_heartbeat = 0 if self._slots.claimed else self._next_heartbeat

    def _turn(self) -> None:
        now = time.monotonic()
        if not self._slots.claimed:
            self._next_heartbeat = self._first_end = float("inf")
        elif now >= self._next_heartbeat:
            try:
                self._extend(now)
            except ServerError as error:
                if not (self._at_router and error.transient):
                    raise
                # A router says so if one shard does not answer. The others still have jobs.
                log.warning("could not renew leases, retrying in 1 s: %s", error)
                now = time.monotonic()
                self._next_heartbeat = now + 1
        self._slots.wants_jobs.clear()
        if self._ending:  # the line above may have discarded the wake-up from end()
            return
        self._measure(now)
        if self._results.is_behind():
            time.sleep(0.01)
            return
        if not self._limits.allow_claim():
            if not self._slots.claimed and not self._slots.stopping:
                self._finish(None)
            time.sleep(0.01)
            return
        queues = self._queues_with_capacity(now)
        if not queues:
            limit = MAX_WAIT if any(q.waiting for q in self._queues.values()) else 1
            self._slots.wants_jobs.wait(max(0.0, min(self._next_heartbeat - now, limit)))
            return
        self.claiming = True
        try:
            if self._slots.stopping:  # it did not see the claim that begins here
                return
            if self._limits.until_empty and not self._slots.claimed:
                self._claim_or_end(queues, now)
            elif self._idle and not self._at_router and not self._in_trouble(queues):
                self._wait_long(queues)
            else:
                self._claim(queues, self._wait_timeout(queues, now), now)
        finally:
            self.claiming = False

    # What to claim

    def _measure(self, now: float) -> None:
        """Lets as many jobs wait as the handlers end in a moment. For slow jobs that is none."""
        if now - self._measured < PREFETCH_TIME:
            return
        for slots in self._queues.values():
            limit = min(slots.max_prefetch, MAX_PREFETCH_BYTES / self._bytes)
            ended = slots.ended - self._ended.get(slots, 0)
            slots.prefetch = int(min(limit, ended * PREFETCH_TIME / (now - self._measured)))
            self._ended[slots] = slots.ended
            if slots.waiting:
                self._slots.release_overdue(slots, now)
        self._measured = now

    def _queues_with_capacity(self, now: float) -> list[Queue]:
        if self._slots.stopping or self._slots.room() < 1:
            return []
        return [q for q in self._queues.values() if q.has_capacity() and q.retry_at <= now]

    def _in_trouble(self, queues: list[Queue]) -> bool:
        """Then a claim does not wait, so that its answer soon shows whether the trouble is over."""
        return self.connection.problem is not None or any(q.problem for q in queues)

    def _next_window(self, queues: list[Queue]) -> list[Queue]:
        """At most 64 queues, in random order, so that each gets its share of the worker."""
        if len(queues) > WINDOW:
            self._window = (self._window + WINDOW) % len(queues)
            queues = (queues[self._window :] + queues[: self._window])[:WINDOW]
        random.shuffle(queues)
        return queues

    def _wait_timeout(self, queues: list[Queue], now: float) -> float:
        """How long a claim may wait for a job, in seconds."""
        if self._poll or self._in_trouble(queues):
            return 0
        if len(queues) > WINDOW:  # the other queues are not seen meanwhile
            return 0.1 if self._empty_windows * WINDOW >= len(queues) else 0
        longest = 0.05 if self._limits.until_empty else CLAIM_WAIT
        wait_timeout = min(longest, self._next_heartbeat - now)
        for q in self._queues.values():
            if not q.has_capacity():  # it is not in this claim, but soon has a free slot
                wait_timeout = min(wait_timeout, max(0.01, q.run_time / max(1, q.limit)))
            elif q.waiting:
                wait_timeout = min(wait_timeout, MAX_WAIT)
        return max(0, wait_timeout)

    def _claim_or_end(self, queues: list[Queue], now: float) -> None:
        """No job of this worker can enqueue another one now, so empty queues are its end."""
        for first in range(0, len(queues), WINDOW):
            self._answer = 0, 0
            self._claim(queues[first : first + WINDOW], 0, now)
            if self._answer[1]:
                return
        names = _text.array(self._queues)
        if refused := [q.problem for q in self._queues.values() if q.problem]:
            self._finish(Unusable(refused[0]))
        elif self.connection.query(_HELD_BACK, names, timeout=5):
            time.sleep(0.1)
        elif len(queues) == len(self._queues) and not self._queues_changed():
            self._limits.reach("all queues are empty")

    def _claim(self, queues: list[Queue], wait_timeout: float, now: float) -> None:
        window = self._next_window(queues)
        for q in window:
            q.stale = bool(q.cooling)
        capacities = [min(max(1, q.capacity()), MAX_JOBS) for q in window]
        most = min(MAX_JOBS, self._limits.max_jobs - self._limits.taken, self._slots.room())
        call = (
            _text.array(q.name for q in window),
            str(min(sum(capacities), most)),
            self._worker,
            f"{wait_timeout:.3f} s",
            _text.array(capacities),
            _text.array(q.group_batch() for q in window),
            self._groups,
        )
        self._idle = False
        timeout = self._time_for_answer(wait_timeout)
        try:
            self.connection.send(dequeue.CLAIM, *call, timeout=timeout)
            self._await_jobs()
        except ServerError as error:
            self._find_refused(window, error, now)
            return
        size, count = self._answer
        self.last_claim = now = time.monotonic()
        for q in window:
            q.problem = None
        if not count:
            self._empty_windows += 1
            self._idle = wait_timeout == CLAIM_WAIT and not self._slots.claimed
            if self._poll:
                self._slots.wants_jobs.wait(max(0.0, min(1, self._next_heartbeat - now)))
            return
        self._empty_windows = 0
        self._bytes = max(size / count, self._bytes + (size / count - self._bytes) / 8)
        for q in window:
            q.prefetch = min(q.prefetch, int(MAX_PREFETCH_BYTES / self._bytes))

    def _await_jobs(self) -> None:
        """Returns when the claim has been answered, and its jobs are with the slots."""
        idle = self._all_async and not self._many and not self.connection.readable(AT_ONCE)
        if idle and Lookout(self._slots, self.connection, self._receive).wait():
            return
        while not self._receive():
            self.connection.wait()
        if self._answer[1] == 1:
            # Only one thread can use the interpreter, and the handler goes before the next claim.
            time.sleep(0.0002)

    def _receive(self, spare: Spare | None = None) -> bool:
        """Starts the jobs if the whole answer has come. A `Lookout` calls it in the event loop."""
        rows = self.connection.receive()
        if rows is None:
            return False
        answer = rows[0][0]
        runs = self._runs(*dequeue.read(answer, self.connection.sent))
        self._answer = len(answer or ""), len(runs)
        self._slots.add(runs, spare)
        return True

    def _wait_long(self, queues: list[Queue]) -> None:
        """Waits as an idle worker, and claims the job at once if one comes."""
        seconds = RETRY_QUEUE if len(queues) < len(self._queues) else IDLE_WAIT
        self._idle = False  # after an error, a claim comes first
        names = [q.name for q in queues]
        self.waits_long = True
        try:
            self._idle = not dequeue.wait(
                self.connection, names, seconds, self._groups, self._queues_changed
            )
        except ServerError as error:
            self._find_refused(queues, error, time.monotonic())
            return
        finally:
            self.waits_long = False
        if not (self._idle or self._slots.stopping or self._queues_changed()):
            now = time.monotonic()
            self._claim(queues, self._wait_timeout(queues, now), now)

    def _time_for_answer(self, wait_timeout: float) -> float:
        """Until the first lease ends, if that is soon: then a dead connection must be noticed."""
        return min(wait_timeout + 5, max(wait_timeout + 2, self._first_end - time.monotonic()))

    def _find_refused(self, window: list[Queue], error: ServerError, now: float) -> None:
        """If a queue was dropped or a privilege revoked, the worker continues with the others.

        Raises the error if it is of another kind.
        """
        if not error.sqlstate.startswith("42"):
            raise error
        for q in window:
            if len(window) > 1:
                try:
                    self.connection.query(PROBE, _text.array([q.name]), timeout=5)
                    continue
                except ServerError as own:
                    error = own
            problem = f'cannot claim jobs from queue "{q.name}": {error}'
            if problem != q.problem:
                log.error("%s", problem, extra={"queue": q.name})
            q.problem, q.retry_at = problem, now + RETRY_QUEUE

    # What was claimed

    def _runs(self, claimed: list[Claimed], taken: float) -> list[Run]:
        """Makes the runs of a claim. Of a group lease it returns the first one, with the others."""
        heads: list[Run] = []
        last: dict[str, Run] = {}  # of each group lease
        shortest = math.inf
        for (
            job_id, token, name, payload, attempt, max_attempts,
            lease, deadline, queue, group_key, headers, steps, priority, enqueued_at,
        ) in claimed:  # fmt: skip
            run = Run(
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
            run.lease = lease / 1000
            run.lease_end = taken + run.lease
            if run.lease < shortest:
                shortest = run.lease
            run.server = self._results
            run.worker_queue = queue if queue in self._slots.active else self._slots.matching(queue)
            if deadline is not None:
                run.deadline = taken + deadline / 1000
                # The jobs of a lease share the deadline. Later, this one would lack too much time.
                run.follow_by = taken + min(deadline / 1000 / 10, 1.0)
            if headers is not None or steps is not None:
                run.add(headers, steps)
            definition = self._handlers.of(run)
            if definition is None:
                run.outcome = self._release_unknown(run)
            else:
                run.definition = definition
                self._limits.taken += 1
            if group_key is not None:
                run.group_key = group_key
                if before := last.get(run.token):
                    before.successor = run
                    run.follows = True
                last[run.token] = run
            if not run.follows:
                heads.append(run)
            if definition is not None and definition.reads_ahead:
                run.read_ahead = run.read()
            self._slots.claimed.add(run)
        self._many = len(claimed) > FEW_JOBS
        if claimed:
            interval = min(self._heartbeat_interval, shortest / 3)
            self._next_heartbeat = min(self._next_heartbeat, taken + interval)
            self._first_end = min(self._first_end, taken + shortest)
        if later := [run for run in heads if run.attempt > 1 or run.group_key is not None]:
            self._hold_back(later, time.monotonic())
        return heads

    def _hold_back(self, runs: list[Run], now: float) -> None:
        """Releases the jobs that would start beside a handler that has timed out, and is not stuck.

        These are its retry and one job of its group. That stops an ordered group, but no other.
        """
        for old in list(self._slots.claimed):
            if old.deadline is None or not old.started or old.outcome is not None:
                continue
            early = min((old.deadline - old.started) / 10, 1)  # the server can notice it first
            if not -early <= now - old.deadline < self._stuck_after:
                continue
            for run in runs:
                if old.group_key and (run.queue, run.group_key) == (old.queue, old.group_key):
                    old.holds_back = old.holds_back or run.id
                if run.id in (old.id, old.holds_back):
                    run.outcome = Release("1 s", "a timed-out handler is still running")

    def _release_unknown(self, run: Run) -> Release:
        """Returns the outcome of a job without a handler, and logs each name once."""
        name = run.name or ""
        if name not in self.unknown and len(self.unknown) < MAX_UNKNOWN:
            self.unknown.add(name)
            reason = f'no handler for jobs named "{name}"'
            run.log(
                logging.WARNING,
                "was released for other workers: %s. Check the job name, or add its module to the"
                " worker's jobs",
                reason,
            )
        return WITHOUT_HANDLER

    # Leases

    def _extend(self, now: float) -> None:
        """Extends all leases with one call, and tells jobs that are to stop."""
        runs = [run for run in list(self._slots.claimed) if not run.gone]
        if not runs:
            self._next_heartbeat = self._first_end = float("inf")
            return
        statuses = extend_leases(self.connection, runs, now, self._time_for_answer(0))
        shortest = min(run.lease for run in runs)
        self._next_heartbeat = now + min(self._heartbeat_interval, shortest / 3)
        self._first_end = now + shortest
        for run, status in statuses:
            if status == "lost":
                self._slots.abort(run, "lost")
            elif status == "cancel":
                self._slots.abort(run, "cancelled")
            elif status == "drain" and not run.started:
                # The server takes the group back when the job that runs has ended.
                self._slots.abort(run, "stop")
