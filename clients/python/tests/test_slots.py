"""How many jobs a worker requests when few finished recently, as between slow commits."""

from jobq._worker.slots import QueueSlots


def after_a_job(seconds, max_prefetch=1000):
    queue = QueueSlots("q", 1, max_prefetch)
    queue.record_run_time(seconds)
    return queue


def test_a_free_slot_asks_for_a_whole_group_lease():
    queue = after_a_job(0.001)
    assert queue.capacity() == queue.group_batch_size() == 20
    queue.running = 1
    assert queue.capacity() == 0


def test_slow_jobs_come_one_by_one():
    assert after_a_job(0.03).capacity() == 1


def test_without_prefetching_jobs_come_one_by_one():
    assert after_a_job(0.001, max_prefetch=0).capacity() == 1
