"""Stored forms that only Python knows. The conformance scenarios cover tags and kinds of steps."""

import json

import pytest
from conftest import until, working

import jobq
from jobq.testing import run_all

TAG = {"jobq_type": "Future", "value": 1}
SAVE_STEP_SQL = """SELECT jobq.step(job_id, token, 's', %s), jobq.release(job_id, token)
    FROM jobq.dequeue(%s, 2)"""


@pytest.mark.parametrize(
    ("headers", "step", "what"),
    [
        ({"jobq_unset": 5}, 1, 'header "jobq_unset"'),
        ({"jobq_unset": {"name:0": [1]}}, 1, 'header "jobq_unset"'),
        ({"jobq_returns": "future"}, 1, 'header "jobq_returns"'),
        ({}, [{"name": None, "jobq_unset": "AQ=="}], 'step "s"'),
    ],
)
def test_an_unknown_form_releases_the_job(db, queue, caplog, headers, step, what):
    def is_explained(job_id):
        sql = "SELECT FROM jobq.explain_job(%s) WHERE message ~ %s"
        return db.execute(sql, [job_id, f"too old to read {what}"]).rowcount

    ran = []
    handler = jobq.job(queue=queue, name="a")(lambda payload: ran.append(payload))
    sql = "SELECT jobq.enqueue(%s, '1', 'a', headers => %s) FROM generate_series(1, 2)"
    ids = [job_id for (job_id,) in db.execute(sql, [queue, json.dumps(headers)])]
    db.execute(SAVE_STEP_SQL, [json.dumps(step), queue])
    with working(handler) as worker:
        until(lambda: all(map(is_explained, ids)))
        assert (worker.health()["healthy"], worker.health()["unknown"]) == (True, [])
    assert (ran, caplog.text.count("too old")) == ([], 1)


def test_run_all_leaves_unreadable_jobs(db, queue, jobs):
    child = jobq.job(queue=queue, name="child")(lambda payload: None)
    parent = jobq.job(queue=queue, name="parent")(lambda _, job: job.run("child", child, None))
    with db.transaction(force_rollback=True):
        parent.enqueue(db, None)
        parent.enqueue(db, None, headers={"jobq_future": TAG}, priority=2000)
        run_all(db, [parent])
        sql = "SELECT jobq.complete(job_id, token, %s) FROM jobq.dequeue(%s)"
        db.execute(sql, [json.dumps(TAG), queue])
        run_all(db, [parent])
        assert jobs.column("state") == ["ready", "ready", "completed"]
