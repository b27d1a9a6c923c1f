"""The worker's second connection, which reports job outcomes.

Only one call is in flight at a time, and outcomes that arrive meanwhile join the next call. An idle
worker therefore reports immediately, and a busy one reports in bulk.
"""

from __future__ import annotations

import concurrent.futures
import json
import logging
import queue
import threading
import time
from collections.abc import Callable, Sequence
from typing import Literal

from .. import _text
from .._db.connection import Connection, Lost, Rows, Url
from .._producer.error_text import fit
from .._producer.outcome import COOL_DOWN, Complete, Fail, Release
from .._producer.run import Run
from ..errors import ServerError
from .backoff import log_refused_delay
from .notes import Note, Notes, take_all
from .postponed import FIRST_TRY, LOCKED, NO_WAIT, Postponed, lease_of, limited

log = logging.getLogger("jobq")

# A statement that ends jobs returns null if all are "ok". Otherwise it returns, as JSON, the
# position from 1 and the status of each other one.
_COMPLETE = "SELECT jobq._complete_many($1, $2, $3, $4)"
_NOT_OK = (
    "SELECT json_agg(json_build_array(n, status))"
    " FROM jobq.{} WITH ORDINALITY r (job_id, status, n) WHERE status <> 'ok'"
)
_FAIL = _NOT_OK.format("fail_many($1, $2, errors => $3, retry_ins => $4, retries => $5)")
_RELEASE = _NOT_OK.format("release_many($1, $2, $3, $4, false)")
_RELEASE_UNKNOWN = _NOT_OK.format("release_many($1, $2, $3, no_handler => true)")
UNKNOWN_GAP = 0.001  # seconds between the returns of such jobs, or they would keep the worker busy
# A transaction of the handler may have ended the job. Then progress is not worth waiting for.
_PROGRESS = (
    "SELECT set_config('lock_timeout', '100ms', true),"
    " jobq.progress($1::text::bigint, $2::text::bigint, $3::text::jsonb)::text"
)
_RELEASE_RUNNING = (
    "SELECT set_config('lock_timeout', $5, true), (SELECT count(*)"
    " FROM unnest($1::bigint[], $2::bigint[], $3::interval[]) x (job, token, delay),"
    " jobq.release_many(ARRAY[job], ARRAY[token], delay, $4))"
)


class Call:
    """A statement of a handler that waits for the answer, such as a step."""

    def __init__(self, sql: str, values: tuple[str | None, ...]) -> None:
        self.sql = sql
        self.values = values
        self.notes_of: Run | None = None  # the answer is what this run could not send
        self.after: Run | None = None  # the results of this run's lease go first
        self.answer: concurrent.futures.Future[Rows] = concurrent.futures.Future()
        # Otherwise a task that is cancelled would cancel the future, which then refuses the answer.
        self.answer.set_running_or_notify_cancel()


Message = Run | Note | Call | Literal["news", "end"]


class Results(threading.Thread):
    def __init__(self, url: Url) -> None:
        super().__init__(name="jobq results", daemon=True)
        self.connection = Connection(url, "results")
        self.on_end: Callable[[Sequence[Run]], None] = lambda runs: None
        self.on_cool_down: Callable[[Sequence[Run]], None] = lambda runs: None
        self.lost = 0  # jobs whose lease ended before they did
        self._inbox: queue.SimpleQueue[Message] = queue.SimpleQueue()
        self.put: Callable[[Run], None] = self._inbox.put  # takes a job that has its outcome
        self._progress: dict[Run, float] = {}  # when the next value may be sent
        self._postponed: Postponed[Run | Note | Call] = Postponed()
        self._notes = Notes(self._ask, lambda note: self._postponed.add(lease_of(note.run), note))
        self._kept: set[Run] = set()  # the runs that the current round has postponed
        self._hurry = threading.Event()
        self._unknown_due = 0.0  # when the last job without a handler comes back
        self._running: list[Run] = []  # jobs whose handlers have not stopped at the end

    def call(self, sql: str, *values: str | None) -> concurrent.futures.Future[Rows]:
        call = Call(sql, values)
        self._inbox.put(call)
        return call.answer

    def report(self, run: Run) -> None:
        """Notes that a job has new progress."""
        if run not in self._progress:
            self._progress[run] = 0
            self._inbox.put("news")

    def note(self, run: Run) -> None:
        if run not in self._notes.runs:
            self._notes.runs.add(run)
            self._inbox.put("news")

    def flush(self, run: Run) -> concurrent.futures.Future[Rows]:
        call = Call("SELECT 1", ())  # all notes go before a call
        call.after = run
        self._inbox.put(call)
        return call.answer

    def hand_over(self, run: Run) -> concurrent.futures.Future[Rows]:
        call = Call("", ())
        call.notes_of = run
        self._inbox.put(call)
        return call.answer

    def lose(self, run: Run) -> None:
        """Notes that another worker has the job, or can have it."""
        self.lost += 1
        run.log(logging.WARNING, "has lost its lease, so its end does not count")

    def unsent(self) -> int:
        return self._inbox.qsize() + self._postponed.count

    def close(self, running: list[Run]) -> None:
        """Ends the thread when all is sent, and these jobs are released although they still run."""
        for run in running:
            run.gone = True
        self._running = running
        self._inbox.put("end")

    def abandon(self) -> None:
        """Ends the thread even if the server does not answer."""
        self._hurry.set()

    # The thread

    def run(self) -> None:
        closing = False
        while not closing or (self._postponed.count and not self._hurry.is_set()):
            ends = self._send(self._take(), FIRST_TRY)
            if self._postponed.count:
                self._postponed.resend(self._send)
            if self._progress:
                self._send_progress()
            if ends and self._running:
                self._release_running(self._running, "1s")
            closing |= ends
        self.connection.close()

    def _send(self, messages: Sequence[Message], wait: int) -> bool:
        """One round, with a lock timeout or FIRST_TRY. Returns whether "end" has come."""
        runs = [run for run in messages if isinstance(run, Run)]
        others = messages if len(runs) < len(messages) else []  # most rounds have only runs
        try:
            if self._notes.runs:
                self._send_notes(runs, others, wait)
            self._tell(runs, wait)
        except Exception:
            log.exception("the end of %d jobs was not sent; their leases will tell", len(runs))
        self.on_end([run for run in runs if run not in self._kept] if self._kept else runs)
        self._kept.clear()
        for call in others:
            if isinstance(call, Call):
                self._answer(call, wait)
        return "end" in others

    def _take(self) -> list[Message]:
        """What has come since the last call; waits if there is nothing."""
        pause = self._notes.pause() if self._notes.runs else 0.25 if self._progress else None
        if self._postponed.count:
            pause = min(self._postponed.pause(), 1 if pause is None else pause)
        try:
            first = self._inbox.get(timeout=pause)
        except queue.Empty:
            return []
        return [first] + [self._inbox.get() for _ in range(min(self._inbox.qsize(), 10_000))]

    def _send_notes(self, ended: list[Run], messages: Sequence[Message], wait: int) -> None:
        """A result ends the lease, and so can a call. The notes need it, so they go first."""
        self._notes.resend([note.run for note in messages if isinstance(note, Note)], wait)
        if "end" in messages or any(isinstance(message, Call) for message in messages):
            self._notes.send(self._notes.runs.copy())
        else:
            self._notes.send(self._notes.runs.intersection(ended))
            self._notes.send_if_due()

    def _tell(self, runs: list[Run], wait: int) -> None:
        # A failure ends the lease of a group, so what has completed before goes first.
        completed = [run for run in runs if type(run.outcome) is Complete]
        for run in completed:
            if run.latest_progress is not None:
                self._store_progress(run)
        if completed:
            self._deliver(completed, self._complete, wait)
        if len(completed) == len(runs):
            return
        if failed := [run for run in runs if type(run.outcome) is Fail]:
            self._deliver(failed, self._fail, wait)
        released: dict[Release, list[Run]] = {}
        for run in runs:
            if type(run.outcome) is Release:
                released.setdefault(run.outcome, []).append(run)
        for outcome, some in released.items():
            if outcome.cool_down is not None:  # first, or other workers would get the released jobs
                self._cool_down(some, outcome, wait)
        for some in released.values():
            if some[0] not in self._kept:
                self._deliver(some, self._release, wait)

    def _cool_down(self, runs: list[Run], outcome: Release, wait: int) -> None:
        assert outcome.cool_down is not None
        try:
            self._ask(COOL_DOWN, (*outcome.cool_down, outcome.delay), wait)
        except (Lost, ServerError) as error:
            if isinstance(error, ServerError) and error.sqlstate == LOCKED:
                for run in runs:
                    self._postpone(run)
                return
            runs[0].log(logging.ERROR, "could not begin its cool-down: %s", error)
        finally:
            self.on_cool_down(runs)
        for run in runs:
            run.outcome = outcome._replace(cool_down=None)  # the release may be postponed

    def _postpone(self, run: Run) -> None:
        self._postponed.add(lease_of(run), run)
        self._kept.add(run)

    def _without_postponed(self, runs: list[Run]) -> list[Run]:
        """Postpones the runs that come after postponed ones of their lease. Returns the others."""
        for run in runs:
            if self._postponed.has(lease_of(run)):
                self._postpone(run)
        return [run for run in runs if run not in self._kept]

    def _deliver(self, runs: list[Run], send: Callable[[list[Run], int], Rows], wait: int) -> None:
        """Sends results. If the server refuses them, halves them to find the culprit."""
        if self._postponed.count and not (runs := self._without_postponed(runs)):
            return
        try:
            not_ok = self._insist(lambda: send(runs, self._postponed.lock_timeout(wait)))[0][0]
        except ServerError as error:
            if self._hurry.is_set():
                return
            locked = error.sqlstate == LOCKED
            if len(runs) > 1:
                for some in runs[: len(runs) // 2], runs[len(runs) // 2 :]:
                    self._deliver(some, send, NO_WAIT if locked else wait)
            elif locked:
                self._postpone(runs[0])
            else:
                self._refused(runs[0], error, wait)
            return
        except Lost:  # given up at the end of the worker; the lease will tell
            return
        if not_ok is None:
            return
        again = []  # without results that are too large; later jobs of their group come with them
        leases = set()
        for position, status in json.loads(not_ok):
            run = runs[position - 1]
            if status == "result_too_large":
                self._drop_result(run, "it is larger than the queue's max_payload_bytes")
                again.append(run)
                leases.add(run.token)
            elif status == "out_of_order" and run.token in leases:
                again.append(run)
            elif status == "lost" and run.reason == "timeout" and type(run.outcome) is Fail:
                pass  # the server has recorded the timeout itself
            elif status in ("lost", "out_of_order"):
                self.lose(run)
            elif status == "dead":
                run.log(logging.ERROR, "has become a dead letter")
            elif status == "blocked":
                run.log(
                    logging.ERROR, "has become a dead letter, and group %s waits", run.group_key
                )
        if again:
            self._deliver(again, send, wait)

    def _refused(self, run: Run, error: ServerError, wait: int) -> None:
        """Sends the outcome again without what the server may have objected to."""
        outcome = run.outcome
        bad_data = error.sqlstate.startswith("22")
        if type(outcome) is Complete and outcome.result is not None:
            self._drop_result(run, str(error))
        elif bad_data and type(outcome) is Fail and not outcome.error.isascii():
            # The encoding of the database may lack a character.
            text = outcome.error.encode("ascii", "backslashreplace").decode()
            run.outcome = outcome._replace(error=fit([text]))
        elif bad_data and type(outcome) is Fail and outcome.retry_in is not None:
            log_refused_delay(run, error)
            run.outcome = outcome._replace(retry_in=None)
        elif bad_data and type(outcome) is Release and outcome.reason is not None:
            run.outcome = outcome._replace(reason=None)
        elif bad_data and type(outcome) is Release:
            run.outcome = Fail(fit([str(error)]))
        else:
            run.log(logging.ERROR, "has ended, but the server refuses to store that: %s", error)
            return
        self._tell([run], wait)

    def _drop_result(self, run: Run, why: str) -> None:
        run.log(logging.ERROR, "is completed without its result: %s", why)
        run.outcome = Complete(None)

    def _insist(self, call: Callable[[], Rows]) -> Rows:
        """Repeats the call if the server is away, but not if a job is locked."""

        def once() -> Rows:
            try:
                return call()
            except ServerError as error:
                if error.sqlstate == LOCKED:
                    error.transient = False
                    self._postponed.locked_at = time.monotonic()
                raise

        return self.connection.insist(once, lambda seconds: not self._hurry.wait(seconds))

    def _ask(self, sql: str, values: Sequence[str | None], wait: int) -> Rows:
        sql = limited(sql, self._postponed.lock_timeout(wait))
        return self._insist(lambda: self.connection.query(sql, *values, timeout=30))

    def _query(self, sql: str, runs: list[Run], *values: str | None) -> Rows:
        ids = "{" + ",".join([str(run.id) for run in runs]) + "}"
        tokens = "{" + ",".join([run.token for run in runs]) + "}"
        return self.connection.query(sql, ids, tokens, *values, timeout=30)

    def _complete(self, runs: list[Run], wait: int) -> Rows:
        results = [run.outcome.result for run in runs]  # type: ignore[union-attr]
        text = None
        if any(results):
            text = "[" + ",".join([result or "null" for result in results]) + "]"
        return self._query(_COMPLETE, runs, text, str(wait))

    def _fail(self, runs: list[Run], wait: int) -> Rows:
        outcomes = [run.outcome for run in runs if type(run.outcome) is Fail]
        return self._query(
            limited(_FAIL, wait),
            runs,
            _text.array(outcome.error for outcome in outcomes),
            _text.array(outcome.retry_in for outcome in outcomes),
            _text.array(outcome.retry for outcome in outcomes),
        )

    def _release(self, runs: list[Run], wait: int) -> Rows:
        outcome = runs[0].outcome
        assert type(outcome) is Release
        if not outcome.unknown:
            return self._query(limited(_RELEASE, wait), runs, outcome.delay, outcome.reason)
        now = time.monotonic()
        self._unknown_due = max(self._unknown_due, now) + len(runs) * UNKNOWN_GAP
        delay = f"{self._unknown_due - now:.3f} s"
        return self._query(limited(_RELEASE_UNKNOWN, wait), runs, delay)

    def _release_running(self, runs: list[Run], lock_timeout: str) -> None:
        """Releases jobs whose handlers do not stop, so that the end of the worker is no crash.

        Each waits for the length of its lease, so that it does not start beside its old run. If
        the transaction of a handler has locked its lease, the others are released one by one.
        """
        delays = _text.array(f"{run.lease:.3f} s" for run in runs)
        reason = "The worker has stopped, but the handler has not."
        try:
            self._query(_RELEASE_RUNNING, runs, delays, reason, lock_timeout)
        except (Lost, ServerError) as error:
            if isinstance(error, ServerError) and len(runs) > 1:
                for run in runs:
                    self._release_running([run], "1ms")
            else:
                log.error("%d jobs are left to their leases: %s", len(runs), error)

    def _answer(self, call: Call, wait: int) -> None:
        if (run := call.notes_of) is not None:
            if run.latest_progress is not None:
                self._store_progress(run)
            run.handed_over = True
            call.answer.set_result(take_all(run))
            return
        if call.after is not None and self._postponed.has(lease := lease_of(call.after)):
            self._postponed.add(lease, call)
            return
        try:
            rows = self._ask(call.sql, call.values, wait)
        except Exception as error:
            if isinstance(error, ServerError) and error.sqlstate == LOCKED:
                self._postponed.add(call, call)
            else:
                call.answer.set_exception(error)
        else:
            call.answer.set_result(rows)

    def _send_progress(self) -> None:
        now = time.monotonic()
        for run, due in list(self._progress.items()):
            value = run.latest_progress
            if run.outcome is not None or run.gone or (value is None and due <= now):
                del self._progress[run]
            elif due <= now and not run.ending:
                self._progress[run] = now + 1
                self._store_progress(run)

    def _store_progress(self, run: Run) -> None:
        value, run.latest_progress = run.latest_progress, None
        try:
            self.connection.query(_PROGRESS, str(run.id), run.token, value, timeout=30)
        except (Lost, ServerError) as error:
            run.log(logging.INFO, "could not store its progress: %s", error)
