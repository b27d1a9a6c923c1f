"""Tracks running jobs, and prefetched jobs that are waiting for a slot.

A slot is one unit of a queue's concurrency. Async handlers run in the event loop, and others in
threads. Whichever thread finishes a job takes the queue's next job, so synchronous handlers do not
need the event loop. Each job starts in an empty context. Threads are reused, except under Django.

A chunk's first job takes a slot, and later jobs share that slot until the chunk is full.
"""

from __future__ import annotations

import asyncio
import collections
import contextvars
import functools
import logging
import math
import sys
import threading
import time
import weakref
from collections.abc import Iterable, Sequence

from .._literals import AbortReason
from .._producer.outcome import COMMITTED, Complete, Fail, Outcome, Release
from .._producer.run import Run
from . import django_orm, runner, threads
from .chunk import Chunk
from .results import Results

log = logging.getLogger("jobq")

PREFETCH_TIME = 0.02  # seconds: the worker prefetches the jobs that start within this time
MAX_WAIT = 0.2  # seconds: claimed jobs are released if no slot has become free within this time

Spare = asyncio.Future[Run | None]  # gives a task its job; None ends it


class Queue:
    """The slots of one queue, and the jobs that wait for them."""

    def __init__(self, name: str, limit: int, max_prefetch: int) -> None:
        self.name = name
        self.limit = limit  # 0 once the queue has been removed from the worker
        self.max_prefetch = max_prefetch
        self.running = 0
        self.waiting: collections.deque[Run] = collections.deque()
        self.prefetch = 0  # how many may wait; the claims decide it
        self.next: Run | None = None  # the first that waits, and since when it is the first
        self.next_since = 0.0
        self.ended = 0
        self.run_time = 0.0  # of a job, in seconds, on average
        self.problem: str | None = None  # why the server refuses to give jobs of this queue
        self.retry_at = 0.0  # when to ask it again
        self.cooling: list[Run] = []  # jobs whose cool-down the server does not know yet
        self.stale = False  # one has begun since the last claim was sent
        self.gathering: list[Chunk] = []
        self.chunk_size = 1  # jobs that the next free slot will probably take

    def has_capacity(self) -> bool:
        """Whether to claim jobs: a slot is free, or half of the prefetched jobs have started."""
        wants = self.running < self.limit or len(self.waiting) * 2 < self.prefetch
        return (wants or (bool(self.gathering) and self.capacity() > 0)) and not self.cooling

    def capacity(self) -> int:
        """How many jobs to claim now. A free slot can always take a whole group lease.

        A group waits for a commit after each lease, so short leases would keep `prefetch` low.
        """
        places = (self.limit - self.running) * self.chunk_size
        places += sum(chunk.room for chunk in self.gathering)
        least = self.group_batch() if self.running < self.limit else 0
        return max(places + self.prefetch - len(self.waiting), least)

    def group_batch(self) -> int:
        """How many jobs of one group a slot can run in a short time, or in one chunk."""
        quick = int(min(64, PREFETCH_TIME / self.run_time)) if self.run_time else 1
        return min(64, max(self.chunk_size, min(quick, self.max_prefetch + 1)))

    def count(self, run_time: float) -> None:
        """Notes that a job has ended. The average begins as a plain one, and then moves."""
        self.ended += 1
        self.run_time += (run_time - self.run_time) / min(self.ended, 16)


class Slots:
    results: Results  # from `open` on

    def __init__(self, max_prefetch: int) -> None:
        # Both dicts are replaced, never changed, so other threads can read them without the lock.
        self.active: dict[str, Queue] = {}  # the queues to claim from
        self.queues: dict[str, Queue] = {}  # those, then removed ones that may still have jobs
        self._max_prefetch = max_prefetch
        self.limit: int | None = None  # of the running jobs of all queues together
        self.limit_since = -math.inf
        self.in_thread = runner.in_thread
        self.claimed: set[Run] = set()  # claimed, and not yet ended at the server
        self.wants_jobs = threading.Event()  # set when a queue may have capacity
        self.stopping = False  # then no job begins
        self.stuck: list[Run] = []  # handlers that still run long after their abort
        self.loop: asyncio.AbstractEventLoop | None = None
        self._serving: asyncio.Task[None] | None = None  # the task of the worker itself
        self._alarm = float("inf")  # when to look at the deadlines and leases
        self._timer: asyncio.TimerHandle | None = None
        self._lock = threading.Lock()
        self._chunk_tasks: set[asyncio.Task[None]] = set()  # the event loop does not keep them
        self._threads = threads.ThreadPool()

    def open(self, loop: asyncio.AbstractEventLoop, results: Results) -> None:
        self.loop, self.results, self._serving = loop, results, asyncio.current_task(loop)
        results.on_end, results.on_cool_down = self.forget, self.cooled

    def set_queues(self, limits: dict[str, int], chunk_sizes: dict[str, int]) -> None:
        """Replaces the active queues, and releases the prefetched jobs of those that change."""
        for pattern in (name for name in limits if name.endswith("*")):
            for other in limits:
                if other != pattern and other.startswith(pattern[:-1]):
                    raise ValueError(
                        f'queues "{pattern}" and "{other}" overlap: remove one of them'
                    )
        with self._lock:
            active = {}
            for name, limit in limits.items():
                if name in self.queues:
                    active[name] = self.queues[name]
                else:
                    active[name] = Queue(name, limit, self._max_prefetch)
                    active[name].chunk_size = chunk_sizes.get(name, 1)
            changed = [q for q in self.queues.values() if q.limit != limits.get(q.name, 0)]
            for slots in changed:
                slots.limit = limits.get(slots.name, 0)
            self.queues = active | self.queues
            self.active = active
        for slots in changed:
            self._release_queue(slots)
        self.wants_jobs.set()

    def forget_removed_queues(self) -> None:
        """Drops the removed queues whose jobs have finished. No claim may be under way."""
        if len(self.queues) > len(self.active):
            with self._lock:
                self.queues = {
                    name: q for name, q in self.queues.items() if q.limit or q.running or q.cooling
                }

    def change_limit(self, by: int) -> None:
        """Notes that a child process has become ready, or is no longer there."""
        with self._lock:
            self.limit, self.limit_since = (self.limit or 0) + by, time.monotonic()
        self.wants_jobs.set()

    def matching(self, name: str) -> str:
        """The name or pattern that a queue's jobs count against, preferring an active one."""
        return next(
            key
            for key in self.queues
            if key == name or (key.endswith("*") and name.startswith(key[:-1]))
        )

    def room(self) -> int:
        """How many more jobs the limit for all queues allows."""
        if self.limit is None:
            return sys.maxsize
        return self.limit - sum(q.running for q in self.queues.values())

    # Jobs come

    def add(self, runs: Iterable[Run], spare: Spare | None) -> None:
        """Starts jobs that were just claimed, or lets them wait. The first gets the spare task."""
        begin = []
        with self._lock:
            for run in runs:
                slots = self.queues[run.worker_queue]
                if run.outcome is not None or slots.cooling or slots.stale or not slots.limit:
                    self._drop(run, release=True)  # it must not start
                elif slots.gathering and self._join_chunk(run):
                    pass
                elif slots.running >= slots.limit or self.stopping:
                    slots.waiting.append(run)
                elif run.definition.many is not None:
                    slots.running += 1
                    self._open_chunk(run)
                else:
                    slots.running += 1
                    slots.chunk_size = 1
                    begin.append(run)
        if self.stopping:
            self.release_waiting()
        if begin and spare is not None and not spare.done():
            spare.set_result(begin.pop(0))
        if begin:
            self._begin(begin)

    def _begin(self, runs: list[Run]) -> None:
        tasks = [run for run in runs if run.definition.is_async]
        if tasks:
            self._in_loop(self._start_tasks, tasks)
        if len(tasks) < len(runs):
            for run in runs:
                if not run.definition.is_async:
                    self._start_in_thread(run)

    def _in_loop(self, function: object, argument: object) -> None:
        assert self.loop is not None
        try:
            self.loop.call_soon_threadsafe(function, argument)  # type: ignore[arg-type]
        except RuntimeError:  # the loop is closed, so the leases will tell
            log.debug("the event loop is closed")

    # Jobs run

    def _start_tasks(self, runs: list[Run]) -> None:
        for run in runs:
            self._start_from_loop(run)

    def spare_task(self) -> Spare:
        """Makes a task before its job has come, so that the job need not wait for that."""
        assert self.loop is not None
        spare: Spare = self.loop.create_future()

        async def wait_and_run() -> None:
            if (run := await spare) is not None:
                run.task = task
                await self._run_task(run)

        task = self.loop.create_task(wait_and_run(), context=contextvars.Context())
        return spare

    async def _run_task(self, run: Run) -> None:
        run.started = time.monotonic()
        if run.may_start(run.started):
            self._set_alarm(run.limit())
            run.outcome = await runner.in_loop(run)
            may_release = type(run.outcome) is Fail and run.step_error is None
            if may_release and self._is_cancelled_with_worker(run):
                run.log(
                    logging.WARNING,
                    "was released without using an attempt because the application cancelled all"
                    " asyncio tasks",
                )
                run.outcome = Release()
        self._start_from_loop(self._end(run, self._pass_on(run)))

    def _is_cancelled_with_worker(self, run: Run) -> bool:
        """That happens at the end of `asyncio.run`, if the program has not awaited the worker."""
        tasks = run.task, self._serving
        return run.reason is None and all(task and task.cancelling() for task in tasks)

    def _start_from_loop(self, run: Run | None) -> None:
        if run is None:
            return
        if run.definition.is_async:
            assert self.loop is not None
            run.task = self.loop.create_task(self._run_task(run), context=contextvars.Context())
        else:
            self._start_in_thread(run)

    def _start_in_thread(self, run: Run) -> None:
        self._threads.submit(functools.partial(self._run_in_thread, run))

    def _run_in_thread(self, run: Run | None) -> None:
        """Runs the job, and then each synchronous job that takes over its slot."""
        while run is not None and not run.definition.is_async:
            run.started = time.monotonic()
            continues = django_orm.call_isolated(functools.partial(self._perform, run))
            run = self._end(run, continues)
        if run is not None:
            self._begin([run])

    def _perform(self, run: Run) -> bool:
        """Runs the handler in this thread. Returns what `_pass_on` returns."""
        assert self.loop is not None
        if run.may_start(run.started):
            if (limit := run.limit()) < self._alarm:
                self._in_loop(self._set_alarm, limit)
            run.outcome = self.in_thread(run, self.loop)
        return self._pass_on(run)

    def _set_alarm(self, limit: float) -> None:
        """One timer serves all jobs, because most of them end long before their limits."""
        assert self.loop is not None
        if limit < self._alarm:
            if self._timer is not None:
                self._timer.cancel()
            self._alarm = limit
            self._timer = self.loop.call_later(limit - time.monotonic(), self._check_limits)

    def _check_limits(self) -> None:
        """Aborts the jobs whose time or lease is over, also while the server does not answer."""
        self._alarm = float("inf")
        now = time.monotonic()
        for run in self.running():
            if run.deadline is not None and run.deadline <= now:
                self.abort(run, "timeout")
                continue
            if run.reason is None and run.limit() <= now:
                run.presume_lost()
                self._interrupt(run)
            if run.limit() > now:
                self._set_alarm(run.limit())

    # Chunks. The caller of the first three methods has the lock.

    def _open_chunk(self, first: Run) -> None:
        """Begins a chunk in the slot of its first job, with the jobs that wait."""
        slots, chunk = self.queues[first.worker_queue], Chunk(first, self._threads)
        slots.chunk_size = chunk.many.size
        for _ in range(len(slots.waiting)):
            run = slots.waiting.popleft()
            (chunk.add if chunk.takes(run) else slots.waiting.append)(run)
        slots.gathering.append(chunk)
        if chunk.room == 0:
            self._close_chunk(chunk)
        else:
            self._in_loop(self._limit_gathering, chunk)
            self.wants_jobs.set()

    def _join_chunk(self, run: Run) -> bool:
        for chunk in self.queues[run.worker_queue].gathering:
            if chunk.takes(run):
                chunk.add(run)
                if chunk.room == 0:
                    self._close_chunk(chunk)
                return True
        return False

    def _close_chunk(self, chunk: Chunk) -> None:
        slots = self.queues.get(chunk.runs[0].worker_queue)
        if slots is not None and chunk in slots.gathering:
            slots.gathering.remove(chunk)
            self._in_loop(self._start_chunk, chunk)

    def _limit_gathering(self, chunk: Chunk) -> None:
        """Lets the chunk begin after its wait, but at the latest when half of a timeout is over."""

        def close(ref: weakref.ref[Chunk]) -> None:
            with self._lock:
                if (gathered := ref()) is not None:
                    self._close_chunk(gathered)

        assert self.loop is not None
        left = (chunk.runs[0].deadline or math.inf) - time.monotonic()
        self.loop.call_later(min(chunk.many.wait, left / 2), close, weakref.ref(chunk))

    def _start_chunk(self, chunk: Chunk) -> None:
        assert self.loop is not None
        task = self.loop.create_task(self._run_chunk(chunk), context=contextvars.Context())
        self._chunk_tasks.add(task)
        task.add_done_callback(self._chunk_tasks.discard)

    async def _run_chunk(self, chunk: Chunk) -> None:
        async def run_one(run: Run) -> Outcome | None:
            run.started = time.monotonic()
            self._set_alarm(run.limit())
            try:
                return await runner.call_in_loop(run) if run.may_start(run.started) else None
            finally:
                chunk.has_arrived(run)

        outcomes = await asyncio.gather(*map(run_one, chunk.runs))
        for run, outcome in zip(chunk.runs, outcomes, strict=True):
            run.outcome = outcome
        for head in chunk.heads:
            run, completed = head, self._pass_on(head)
            while completed and run.successor is not None and run.successor.chunk is chunk:
                run = run.successor
                completed = self._pass_on(run)
            self._drop(run.successor, release=completed)
        self._start_from_loop(self._leave_slot(chunk.runs[0], None))

    # Jobs end

    def _end(self, run: Run, continues: bool) -> Run | None:
        """Returns the job that gets the slot. `continues` is the answer of `_pass_on`."""
        follower = run.successor
        if follower is not None and not (continues and self._may_follow(follower)):
            self._drop(follower, release=continues)
            follower = None
        return self._leave_slot(run, follower)

    def _may_follow(self, run: Run) -> bool:
        """Whether the next job of a group lease can take over its predecessor's slot."""
        slots = self.queues[run.worker_queue]
        if self.stopping or slots.running > slots.limit:
            return False
        return run.outcome is None and time.monotonic() <= run.follow_by

    def _pass_on(self, run: Run) -> bool:
        """Has the outcome sent. Returns whether the next job of the same lease may run."""
        outcome = run.outcome
        if outcome is None and run.reason is not None and not run.gone:
            is_blameless = run.reason in ("stop", "lost")
            outcome = run.outcome = Release() if is_blameless else Fail(run.reason)
        if outcome is None or outcome is COMMITTED or run.gone:
            self.claimed.discard(run)
        elif type(outcome) is Release and outcome.cool_down is not None:
            slots = self.queues[run.worker_queue]
            slots.cooling.append(run)
            slots.stale = True
            self.results.put(run)
            self._release_queue(slots)
        else:
            self.results.put(run)
        if run.definition.after is not None:
            run.definition.after(run)
        run.payload = None  # the outcome may have to wait for the server
        if type(outcome) is not Complete:
            run.drop_errors()
            return False
        return not run.gone

    def _leave_slot(self, run: Run, follower: Run | None) -> Run | None:
        """Gives the slot to the follower or a job that waits. Returns it if it is to be started."""
        now, slots = time.monotonic(), self.queues[run.worker_queue]
        with self._lock:
            slots.count(now - run.started)
            keeps_slot = slots.running <= slots.limit and not self.stopping
            if follower is None and slots.waiting and keeps_slot:
                follower = slots.waiting.popleft()
            if follower is None:
                slots.running -= 1
            elif follower.definition.many is not None:
                self._open_chunk(follower)
                follower = None
            if not self.wants_jobs.is_set() and slots.has_capacity():
                self.wants_jobs.set()
        return follower

    def forget(self, runs: Sequence[Run]) -> None:
        """The server knows how these jobs have ended."""
        self.claimed.difference_update(runs)

    def cooled(self, runs: Sequence[Run]) -> None:
        """The cool-downs of these jobs no longer keep the worker from claiming."""
        for run in runs:
            slots = self.queues.get(run.worker_queue)
            if slots is not None and run in slots.cooling:
                slots.cooling.remove(run)
                self.wants_jobs.set()

    def _drop(self, run: Run | None, release: bool) -> None:
        """The rest of a group lease does not run here. The server has it back, or gets it now."""
        if run is not None and release:
            run.outcome = run.outcome or Release()
            self.results.put(run)
            run = run.successor
        while run is not None:
            run.gone = True
            self.claimed.discard(run)
            run = run.successor

    def abort(self, run: Run, reason: AbortReason) -> None:
        """Asks the handler of a job to stop. The slot is free when it has returned."""
        if (run.reason is not None and not run.presumed_lost) or run.outcome is not None:
            return
        run.gone = reason == "lost"
        if run.gone and run.deadline is not None and time.monotonic() >= run.deadline:
            reason = "timeout"  # and the server has noticed it first
            run.log(logging.WARNING, "timed out")
        was_interrupted, run.reason = run.reason is not None, reason
        if reason == "lost":
            self.results.lose(run)
        if not was_interrupted:  # a second cancellation would interrupt the handler's cleanup
            self._interrupt(run)

    def _interrupt(self, run: Run) -> None:
        if run.task is not None:
            self._in_loop(self._cancel, run)
        elif run.chunk is not None:
            self._in_loop(lambda chunk: chunk.stop_if_aborted(), run.chunk)

    def _cancel(self, run: Run) -> None:
        # A task that has not begun would end without a word; it looks at the reason when it begins.
        if run.started and run.task is not None:
            run.task.cancel(run.reason)

    def release_waiting(self) -> None:
        """Releases the jobs that have not begun."""
        for slots in self.queues.values():
            self._release_queue(slots)

    def _release_queue(self, slots: Queue, with_chunks: bool = True) -> None:
        with self._lock:
            waiting = list(slots.waiting)
            slots.waiting.clear()
            while with_chunks and slots.gathering:
                waiting += slots.gathering.pop().heads
                slots.running -= 1
        for run in waiting:
            self._drop(run, release=True)

    def release_overdue(self, slots: Queue, now: float) -> None:
        """Slow jobs occupy all slots: what waits behind them is for other workers."""
        with self._lock:
            first = slots.waiting[0] if slots.waiting else None
        if first is not slots.next:
            slots.next, slots.next_since = first, now
        elif first is not None and now - slots.next_since >= MAX_WAIT:
            self._release_queue(slots, with_chunks=False)

    def find_stuck(self, now: float, stuck_after: float) -> Queue | None:
        """Logs handlers that ignore their abort. Returns a queue whose slots they all have."""
        aborted = [
            run
            for run in self.running()
            if run.reason not in (None, "stop") and not run.presumed_lost
        ]
        # A chunk counts once, and continues as long as one of its jobs does.
        aborted = [
            run
            for run in aborted
            if run.chunk is None or (run is run.chunk.runs[0] and run.chunk.is_aborted())
        ]
        for run in aborted:
            run.aborted = run.aborted or now
        stuck = [run for run in aborted if now - run.aborted >= stuck_after]
        for run in set(stuck).difference(self.stuck):
            run.log(
                logging.ERROR, "is stuck: its handler did not stop when aborted (%s)", run.reason
            )
        self.stuck = stuck
        counts = collections.Counter(self.queues[run.worker_queue] for run in stuck)
        return next((slots for slots, count in counts.items() if count >= slots.limit > 0), None)

    def running(self) -> list[Run]:
        return [run for run in list(self.claimed) if run.started and run.outcome is None]

    def end_threads(self) -> None:
        self._threads.close()
