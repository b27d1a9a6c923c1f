"""Tests the claim size when few jobs have finished recently, such as between slow commits."""

from jobq._worker.slots import QueueSlots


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
