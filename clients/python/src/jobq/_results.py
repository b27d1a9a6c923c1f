"""Connection B: tells the server how jobs have ended.

One call is under way at a time, and what ends meanwhile goes with the next. So without load a
result is sent at once, and under load the batches grow by themselves.
"""

from __future__ import annotations

import concurrent.futures
import logging
import queue
import threading
import time
from collections.abc import Callable, Sequence
from typing import Literal

from . import _text
from ._connection import Connection, Lost
from ._job import Job, Rows
from ._outcome import Complete, Fail, Release
from .errors import ServerError

log = logging.getLogger("jobq")

_STATUSES = "SELECT string_agg(status, ',') FROM jobq."  # in the order of the call
_ARRAYS = "$1::text::bigint[], $2::text::bigint[]"
_COMPLETE = f"{_STATUSES}complete_many({_ARRAYS}, $3::text::jsonb)"
_FAIL = (
    f"{_STATUSES}fail_many({_ARRAYS}, errors => $3::text::text[],"
    " retry_ins => $4::text::interval[], retries => $5::text::boolean[])"
)
_RELEASE = f"{_STATUSES}release_many({_ARRAYS}, $3::text::interval, $4)"
# A transaction of the handler may have locked the lease. Then progress is not worth waiting for.
_PROGRESS = (
    "SELECT set_config('lock_timeout', '100ms', true),"
    " jobq.progress($1::text::bigint, $2::text::bigint, $3::text::jsonb)::text"
)


class Call:
    """A statement of a handler that waits for the answer, such as a step."""

    def __init__(self, sql: str, values: tuple[str | None, ...]) -> None:
        self.sql = sql
        self.values = values
        self.answer: concurrent.futures.Future[Rows] = concurrent.futures.Future()
        # Otherwise a task that is cancelled would cancel the future, which then refuses the answer.
        self.answer.set_running_or_notify_cancel()


Message = Job | Call | Literal["progress", "end"]


class Results(threading.Thread):
    def __init__(self, url: str) -> None:
        super().__init__(name="jobq results", daemon=True)
        self.connection = Connection(url, "results")
        self.on_end: Callable[[Sequence[Job]], None] = lambda jobs: None
        self.lost = 0  # jobs whose lease ended before they did
        self._inbox: queue.SimpleQueue[Message] = queue.SimpleQueue()
        self._progress: dict[Job, float] = {}  # when the next value may be sent
        self._hurry = threading.Event()

    def put(self, job: Job) -> None:
        self._inbox.put(job)

    def call(self, sql: str, *values: str | None) -> concurrent.futures.Future[Rows]:
        call = Call(sql, values)
        self._inbox.put(call)
        return call.answer

    def report(self, job: Job) -> None:
        """Notes that a job has new progress."""
        if job not in self._progress:
            self._progress[job] = 0
            self._inbox.put("progress")

    def lose(self, job: Job) -> None:
        """Notes that another worker has the job, or can have it."""
        self.lost += 1
        log.warning("%r has lost its lease, so its end counts for nothing", job)

    def unsent(self) -> int:
        return self._inbox.qsize()

    def close(self) -> None:
        """Ends the thread when all is sent."""
        self._inbox.put("end")

    def abandon(self) -> None:
        """Ends the thread even if the server does not answer."""
        self._hurry.set()

    # The thread

    def run(self) -> None:
        closing = False
        while not closing:
            batch = self._take()
            closing = "end" in batch
            jobs = [job for job in batch if isinstance(job, Job)]
            try:
                self._tell(jobs)
            except Exception:
                log.exception("the end of %d jobs was not sent; their leases will tell", len(jobs))
            self.on_end(jobs)
            for call in batch:
                if isinstance(call, Call):
                    self._answer(call)
            if self._progress:
                self._send_progress()
        self.connection.close()

    def _take(self) -> list[Message]:
        """What has come since the last call; waits if there is nothing."""
        try:
            first = self._inbox.get(timeout=0.25 if self._progress else None)
        except queue.Empty:
            return []
        return [first, *(self._inbox.get() for _ in range(min(self._inbox.qsize(), 10_000)))]

    def _tell(self, jobs: list[Job]) -> None:
        # A failure ends the lease of a group, so what has completed before goes first.
        completed = [job for job in jobs if type(job.outcome) is Complete]
        failed = [job for job in jobs if type(job.outcome) is Fail]
        released: dict[Release, list[Job]] = {}
        for job in jobs:
            if type(job.outcome) is Release:
                released.setdefault(job.outcome, []).append(job)
        for job in completed:
            if job.latest_progress is not None:
                self._store_progress(job)
        if completed:
            self._deliver(completed, self._complete)
        if failed:
            self._deliver(failed, self._fail)
        for some in released.values():
            self._deliver(some, self._release)

    def _deliver(self, jobs: list[Job], send: Callable[[list[Job]], Rows]) -> None:
        """Sends a batch. If the server refuses it for its data, halves it to find the culprit."""
        try:
            statuses = (self._insist(lambda: send(jobs))[0][0] or "").split(",")
        except ServerError as error:
            if self._hurry.is_set():
                return
            if len(jobs) > 1:
                self._deliver(jobs[: len(jobs) // 2], send)
                self._deliver(jobs[len(jobs) // 2 :], send)
            else:
                self._refused(jobs[0], str(error))
            return
        except Lost:  # given up at the end of the worker; the lease will tell
            return
        if statuses.count("ok") == len(jobs):
            return
        again = []  # without results that are too large; later jobs of their group come with them
        leases = set()
        for job, status in zip(jobs, statuses, strict=True):
            if status == "result_too_large":
                self._drop_result(job, "it is larger than the queue's max_payload_bytes")
                again.append(job)
                leases.add(job.token)
            elif status == "out_of_order" and job.token in leases:
                again.append(job)
            elif status in ("lost", "out_of_order"):
                self.lose(job)
            elif status == "dead":
                log.error("%r has become a dead letter", job)
            elif status == "blocked":
                log.error("%r has become a dead letter, and group %s waits", job, job.group_key)
        if again:
            self._deliver(again, send)

    def _refused(self, job: Job, why: str) -> None:
        if type(job.outcome) is Complete and job.outcome.result is not None:
            self._drop_result(job, why)
            self._deliver([job], self._complete)
        elif type(job.outcome) is Fail and job.outcome.retry_in is None:
            log.error("the server refused the end of %r: %s", job, why)
        else:  # a delay that PostgreSQL cannot read
            job.outcome = Fail(why)
            self._deliver([job], self._fail)

    def _drop_result(self, job: Job, why: str) -> None:
        log.error("%r has completed, but its result cannot be stored: %s", job, why)
        job.outcome = Complete(None)

    def _insist(self, call: Callable[[], Rows]) -> Rows:
        return self.connection.insist(call, lambda seconds: not self._hurry.wait(seconds))

    def _query(self, sql: str, jobs: list[Job], *values: str | None) -> Rows:
        ids = "{" + ",".join([str(job.id) for job in jobs]) + "}"
        tokens = "{" + ",".join([job.token for job in jobs]) + "}"
        return self.connection.query(sql, ids, tokens, *values, timeout=30)

    def _complete(self, jobs: list[Job]) -> Rows:
        results = [job.outcome.result for job in jobs]  # type: ignore[union-attr]
        text = None
        if any(results):
            text = "[" + ",".join([result or "null" for result in results]) + "]"
        return self._query(_COMPLETE, jobs, text)

    def _fail(self, jobs: list[Job]) -> Rows:
        outcomes = [job.outcome for job in jobs if type(job.outcome) is Fail]
        return self._query(
            _FAIL,
            jobs,
            _text.array(outcome.error for outcome in outcomes),
            _text.array(outcome.retry_in for outcome in outcomes),
            _text.array(outcome.retry for outcome in outcomes),
        )

    def _release(self, jobs: list[Job]) -> Rows:
        outcome = jobs[0].outcome
        assert type(outcome) is Release
        return self._query(_RELEASE, jobs, outcome.delay, outcome.reason)

    def _answer(self, call: Call) -> None:
        try:
            rows = self._insist(lambda: self.connection.query(call.sql, *call.values, timeout=30))
        except Exception as error:
            call.answer.set_exception(error)
        else:
            call.answer.set_result(rows)

    def _send_progress(self) -> None:
        now = time.monotonic()
        for job, due in list(self._progress.items()):
            value = job.latest_progress
            if job.outcome is not None or job.gone or (value is None and due <= now):
                del self._progress[job]
            elif due <= now:
                self._progress[job] = now + 1
                self._store_progress(job)

    def _store_progress(self, job: Job) -> None:
        value, job.latest_progress = job.latest_progress, None
        try:
            self.connection.query(_PROGRESS, str(job.id), job.token, value, timeout=30)
        except (Lost, ServerError) as error:
            log.info("the progress of %r was not stored: %s", job, error)
