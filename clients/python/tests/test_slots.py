"""Tests the claim size when few jobs have finished recently, and how a claim's jobs start."""

import threading
from queue import SimpleQueue

from jobq._worker.slots import QueueSlots, SlotManager


def after_a_job(seconds, max_prefetch=1000):
    queue = QueueSlots("q", 1, max_prefetch)
    queue.record_run_time(seconds)
    return queue


def test_free_slot_claims_a_full_group_lease():
    queue = after_a_job(0.001)
    assert queue.capacity() == queue.group_batch_size() == 20
    queue.running = 1
    assert queue.capacity() == 0


def test_slow_jobs_are_claimed_one_at_a_time():
    assert after_a_job(0.03).capacity() == 1


def test_jobs_are_claimed_one_at_a_time_when_prefetching_is_disabled():
    assert after_a_job(0.001, max_prefetch=0).capacity() == 1


def test_slow_thread_starts_do_not_hold_up_the_claims_thread(monkeypatch):
    def start(run):
        started.put((run, threading.current_thread() is threading.main_thread()))

    slots, started = SlotManager(0), SimpleQueue()
    monkeypatch.setattr("jobq._worker.slots.MAX_START_TIME", -1)
    monkeypatch.setattr(slots, "_start_in_thread", start)
    slots._start_in_threads([1, 2, 3])
    assert [started.get(timeout=60) for _ in range(3)] == [(1, True), (2, False), (3, False)]
