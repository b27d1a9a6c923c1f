"""Reading dropped results. The conformance scenarios cover when a result is dropped."""

import asyncio
import dataclasses
import pickle

import pytest

import jobq
from jobq.testing import run_all


def test_only_reading_the_result_raises(db, queue):
    jobq.create_queue(db, queue, events=["completed"])
    events = iter(jobq.subscribe("", queue))
    member = jobq.job(queue=queue)(lambda _: {"response": object()})
    batch = member.open_batch(db, None, queue=f"{queue}-callback")
    job_id = member.enqueue(db, None, batch=batch)
    run_all(db, [member])
    snapshots = [
        jobq.wait_job(db, job_id),
        *jobq.list_jobs(db, queue),
        *jobq.list_batch_members(db, batch),
        next(event for event in events if event.event == "completed"),
    ]
    for snapshot in snapshots:
        assert "result.response has type object" in repr(snapshot)
        assert dataclasses.asdict(snapshot)["result_dropped"] == snapshot.result_dropped
        assert pickle.loads(pickle.dumps(snapshot)) == dataclasses.replace(snapshot) == snapshot
        with pytest.raises(jobq.ResultDropped, match=f"job {job_id} .*return None"):
            _ = snapshot.result


@pytest.mark.parametrize("result", [object(), "x" * 300_000], ids=["refused", "large"])
def test_run_all_in_a_transaction_drops_results(db, queue, result):
    fetch = jobq.job(queue=queue)(lambda _: result)
    with db.transaction(force_rollback=True):
        job_id = fetch.enqueue(db, None)
        run_all(db, [fetch])
        assert jobq.get_job(db, job_id).result_dropped


def test_perform_raises_for_a_result_that_would_be_dropped():
    async def fetch(_):
        return object()

    with pytest.raises(jobq.ResultDropped):
        jobq.job(queue="unused")(lambda _: object()).perform(None)
    with pytest.raises(jobq.ResultDropped):
        asyncio.run(jobq.job(queue="unused")(fetch).perform(None))


def test_child_failed_lists_a_sibling_whose_result_was_dropped():
    child = jobq.job(queue="unused")(lambda n: {"jobq_dropped": "cut"} if n else 1 / n)
    parent = jobq.job(queue="unused")(lambda _, job: job.run_many("all", child, [0, 1]))
    with pytest.raises(jobq.ChildFailed) as raised:
        parent.perform(None)
    assert [child.result_dropped for child in raised.value.children] == [None, "cut"]
    with pytest.raises(jobq.ResultDropped):
        _ = raised.value.children[1].result
