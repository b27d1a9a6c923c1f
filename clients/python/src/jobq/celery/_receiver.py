"""The thread of a channel that consumes: it claims jobs, and extends their leases.

Celery can block its main thread for as long as a task runs, so the leases need a thread. Like the
library's own worker, it connects again by itself. So a restart of the server does not restart
Celery's consumer, and the tasks that run keep their leases.
"""

from __future__ import annotations

import collections
import functools
import logging
import random
import threading
import time
from collections.abc import Callable, Iterable, Sequence

from .. import _text
from .._db import dequeue
from .._db.connection import Connection, Rows
from .._db.dequeue import CLAIM_WAIT, Claimed
from .._producer.outcome import Outcome, Release
from .._producer.run import Run
from .._worker.claims import MAX_JOBS, WINDOW, extend_leases
from .._worker.operations import Operation, query_batch
from .._worker.results import Results
from .._worker.slots import MAX_WAIT, PREFETCH_TIME
from ..errors import ServerError
from . import _threads
from ._bindings import RENEW_AFTER
from ._report import shared_report
from ._requests import REVOKED, Delivery
from ._session import named

NO_LIMIT = 100  # jobs that are claimed at a time for a consumer without a prefetch count

_CANCEL = "SELECT count(jobq.cancel(id)) FROM unnest($1::bigint[]) id"


class Acknowledgements(Results):
    """The thread that tells the server how the jobs of all channels have ended."""

    def __init__(self, url: str) -> None:
        super().__init__(named(url, "results"))
        self._disconnect = False
        self.on_end = _forget
        self._queue = _threads.simple_queue()
        self._hurry = _threads.Event()  # type: ignore[assignment]
        self.thread = _threads.start("jobq results", self.run)

    def lose(self, run: Run) -> None:
        """Only a task is worth a warning. The queue of a reply is often dropped before its end."""
        if run.name is not None:
            super().lose(run)

    def disconnect(self) -> None:
        """Asks the thread to close its connection. The next acknowledgement reconnects."""
        self._disconnect = True
        self._queue.put(None)

    def _take(self) -> list[Operation]:
        if self._disconnect:
            self._disconnect = False
            self.connection.close()
        return super()._take()

    def _execute(self, batch: list[Operation], lock_timeout: int) -> Rows:
        """Cancels the jobs of revoked tasks first. Without that privilege, they end up dead."""
        if revoked := [op.run.id for op in batch if op.run.outcome is REVOKED]:
            try:
                query_batch(self.connection, _CANCEL, [_text.array(revoked)], lock_timeout)
            except ServerError as error:
                if error.sqlstate != "42501":
                    raise
        return super()._execute(batch, lock_timeout)


def _forget(runs: Sequence[Run]) -> None:
    """The server knows how these jobs have ended, so their leases need no more extension."""
    for run in runs:
        assert isinstance(run, Delivery)
        run.claimed.discard(run)


class Receiver:
    """`wake` says that `take` has a job. `renew` is called now and then, with a connection."""

    def __init__(
        self,
        url: str,
        worker: str,
        results: Acknowledgements,
        wake: Callable[[], None],
        renew: Callable[[Connection], None],
    ) -> None:
        self._connection = Connection(named(url, "claims"), "claims")
        self._worker = worker
        self._report = shared_report(url, worker)
        self._results = results
        self._wake = wake
        self._renew = renew
        self._queues: frozenset[str] = frozenset()
        self._limit = 0  # Celery's prefetch count; 0: none
        self._extra = 0  # further jobs that may wait here, because tasks end quickly
        # A signal handler of Celery cancels consumers, whatever the main thread is doing.
        self._lock = _threads.RLock()
        self._claimed: set[Delivery] = set()  # until the server knows their end
        self._waiting: collections.deque[Delivery] = collections.deque()
        self._delivered: dict[str, Delivery] = {}  # by delivery tag, until they are settled
        self._settled: list[Delivery] = []  # not yet passed to the thread of the results
        self._wants_turn = _threads.Event()
        self._call: object | None = None  # stands for the claim or the wait that is under way
        self._idle = False  # a claim has waited in vain, and no job has come since
        self._ending = False
        self._taken = 0  # since the last measurement
        self._measured = self._last_take = time.monotonic()
        self._next_heartbeat = float("inf")
        self._next_renewal = 0.0
        self._window = 0
        self._cancels: list[threading.Thread] = []
        self._thread = _threads.start("jobq claims", self._run)

    # For the consumer

    def consume(self, queues: Iterable[str], limit: int) -> None:
        """Sets the queues and the prefetch count."""
        with self._lock:
            before, self._queues, self._limit = self._queues, frozenset(queues), limit
            self._release([one for one in self._waiting if one.queue not in self._queues])
        if before != self._queues:
            self._interrupt()
        self._wants_turn.set()
        self._wake()

    def take(self) -> tuple[str, Delivery] | None:
        """The next job with its delivery tag, if the prefetch count allows another one."""
        with self._lock:
            while self._waiting and self._free() > 0:
                one = self._waiting.popleft()
                self._last_take = time.monotonic()
                self._taken += 1
                self._ask_for_turn()
                if delivered := self._deliver(one):
                    return delivered
        return None

    def get(self, session: Connection, queue: str) -> tuple[str, Delivery] | None:
        """Takes a job that waits here, or else claims one on the connection of the caller."""
        with self._lock:
            for one in [one for one in self._waiting if one.queue == queue]:
                self._waiting.remove(one)
                self._ask_for_turn()
                if delivered := self._deliver(one):
                    return delivered
        claimed, taken = self._claim(session, [queue], 1, 0)
        if not claimed:
            return None
        with self._lock:
            delivered = self._deliver(*self._hold(claimed, taken))
        if self._idle:  # its wait could outlast the lease
            self._interrupt()
        self._wants_turn.set()
        return delivered

    def settle(self, tag: str, outcome: Callable[[Delivery], Outcome]) -> None:
        """Ends a job that was delivered. Does nothing if it has ended already."""
        with self._lock:
            one = self._delivered.pop(tag, None)
            if one is not None:
                self._end(one, outcome(one))
                one.forget_request()
                self._ask_for_turn()
        if self._waiting:
            self._wake()

    def settle_all(self, outcome: Callable[[Delivery], Outcome]) -> None:
        for tag in list(self._delivered):
            self.settle(tag, outcome)

    def close(self, seconds: float) -> None:
        """Gives all jobs back. Waits up to `seconds` for a claim that is under way."""
        self._ending = True
        self.consume((), 0)
        self._thread.join(seconds)
        self.settle_all(Delivery.abandoned)
        self._send_settled()
        if _threads.are_green():
            for thread in self._cancels:
                thread.join(seconds)

    def _interrupt(self) -> None:
        """Ends the claim or the wait that is under way, if any. Call it without the lock."""

        def cancel() -> None:
            while self._call is call:  # the server ignores a request that comes too early
                self._connection.cancel()
                time.sleep(0.05)

        if (call := self._call) is not None:
            self._cancels = [thread for thread in self._cancels if thread.is_alive()]
            self._cancels.append(_threads.start("jobq cancel", cancel))

    def _deliver(self, one: Delivery) -> tuple[str, Delivery] | None:
        """Returns the job with its delivery tag, or None if another worker may have it by now."""
        if one.gone:
            self._claimed.discard(one)
        elif one.has_expired():
            self._end(one, Release())
        else:
            tag = f"{one.id}.{one.token}"
            self._delivered[tag] = one
            return tag, one
        return None

    def _free(self) -> int:
        return self._limit - len(self._delivered) if self._limit else NO_LIMIT

    def _wanted(self) -> int:
        """How many jobs to claim. None until half of the extra ones are taken, to claim many."""
        if not self._queues or len(self._waiting) * 2 > self._extra:
            return 0
        return min(self._free() + self._extra - len(self._waiting), MAX_JOBS)

    def _ask_for_turn(self) -> None:
        if not self._wants_turn.is_set() and self._wanted() > 0:
            self._wants_turn.set()

    def _end(self, one: Delivery, outcome: Outcome) -> None:
        """While jobs wait here, the thread has a turn in a moment, and sends many ends at once."""
        one.outcome = outcome
        self._settled.append(one)
        if not self._waiting or not self._extra or one.group_key is not None:
            self._send_settled()

    def _send_settled(self) -> None:
        with self._lock:
            settled, self._settled = self._settled, []
            for one in settled:
                self._results.put(one)

    def _release(self, waiting: list[Delivery]) -> None:
        for one in waiting:
            self._waiting.remove(one)
            one.outcome = Release()
        self._settled += waiting
        self._send_settled()

    # The thread

    def _run(self) -> None:
        while not self._ending:
            try:
                self._turn()
            except Exception as error:
                self._idle = False
                if getattr(error, "sqlstate", "") != "57014":  # else only a wait was cancelled
                    self._next_heartbeat = 0
                    time.sleep(self._connection.failed(error))
        self._report.remove(self._connection)
        self._connection.close()

    def _turn(self) -> None:
        self._wants_turn.clear()
        self._send_settled()
        now = time.monotonic()
        if now >= self._next_heartbeat:
            self._extend(now)
        self._report.update(self._connection, self._queues)
        if now >= self._next_renewal:
            self._next_renewal = now + RENEW_AFTER / 4  # if it fails, claims still get their turn
            self._renew(self._connection)
            self._next_renewal = now + RENEW_AFTER
        with self._lock:
            self._measure(now)
            wanted, queues = self._wanted(), sorted(self._queues)
            surplus = self._waiting and (self._extra or len(self._waiting) > self._free())
            pause = PREFETCH_TIME if surplus else CLAIM_WAIT
            if self._results.is_behind():
                wanted, pause = 0, PREFETCH_TIME
            self._idle &= not self._claimed
            self._call = object() if wanted > 0 else None
        pause = max(0, min(pause, self._next_heartbeat - now))
        if wanted <= 0:
            if not self._wants_turn.wait(pause):
                self._disconnect_if_unused()
            return
        if len(queues) > WINDOW:  # the other queues are not seen meanwhile
            self._window = (self._window + WINDOW) % len(queues)
            queues, pause = (queues * 2)[self._window :][:WINDOW], min(pause, 0.05)
        random.shuffle(queues)
        try:
            idle = self._idle and pause == CLAIM_WAIT and not self._at_router
            if idle and not dequeue.wait(self._connection, queues, self._next_renewal - now):
                return
            claimed, taken = self._claim(self._connection, queues, wanted, pause)
        finally:
            self._call = None
        with self._lock:
            self._idle = not claimed and pause == CLAIM_WAIT
            jobs = self._hold(claimed, taken)
            self._waiting += jobs
            self._release([one for one in jobs if one.queue not in self._queues])
        if jobs:
            self._wake()

    def _disconnect_if_unused(self) -> None:
        """A channel can stay in kombu's pool long after its last consumer was cancelled."""
        if self._connection.connected and not self._queues and not self._claimed:
            self._connection.close()
            self._results.disconnect()

    @functools.cached_property
    def _at_router(self) -> bool:
        return dequeue.extension(self._connection) == "jobq_router"

    def _measure(self, now: float) -> None:
        """Lets as many further jobs wait as are taken in a moment. For slow tasks that is none."""
        if now - self._measured < PREFETCH_TIME:
            return
        rate = self._taken / (now - self._measured)
        self._taken, self._measured = 0, now
        if now - self._last_take > MAX_WAIT:
            self._extra = 0
            self._release(list(self._waiting)[max(0, self._free()) :])
        elif rate:
            self._extra = int(rate * PREFETCH_TIME)

    def _claim(
        self, connection: Connection, queues: list[str], most: int, wait: float
    ) -> tuple[list[Claimed], float]:
        call = (_text.array(queues), str(most), self._worker, f"{wait:.3f} s", None, None, None)
        rows = connection.query(dequeue.CLAIM, *call, timeout=wait + 5)
        return dequeue.read(rows[0][0], connection.sent)

    def _hold(self, claimed: list[Claimed], taken: float) -> list[Delivery]:
        """Makes the records of claimed jobs, whose leases are extended from now on."""
        jobs = []
        for row in claimed:
            job_id, token, name, payload, attempt, most, lease, _, queue, group_key, *more = row
            one = Delivery(int(job_id), token, name, queue, payload, attempt, most)
            one.group_key, one.lease, one.claimed = group_key, lease / 1000, self._claimed
            one.add(*more[:2])
            one.lease_end = taken + one.lease
            self._next_heartbeat = min(self._next_heartbeat, taken + min(10, one.lease / 3))
            self._claimed.add(one)
            jobs.append(one)
        return jobs

    def _extend(self, now: float) -> None:
        with self._lock:
            jobs = [one for one in list(self._claimed) if not one.gone]
            pauses = [min(10, one.lease / 3) for one in jobs]
            self._next_heartbeat = now + min(pauses, default=float("inf"))
        for one, status in extend_leases(self._connection, jobs, now, 5) if jobs else ():
            assert isinstance(one, Delivery)
            if status == "lost":
                one.gone = True
                if one.outcome is None:
                    one.log(logging.WARNING, "lost its lease, so it may run twice")
            elif status == "cancel" and one.reason is None:
                one.reason = "cancelled"
                one.revoke()
