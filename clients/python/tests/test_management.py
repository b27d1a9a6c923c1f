"""The management functions. The conformance scenarios cover what all libraries share."""

import datetime
import inspect

import pytest
from drivers import TRANSACTIONS
from test_drivers import run

import jobq
from jobq._client import batches, schedules


def collect(items):
    async def collect_async():
        return [item async for item in items]

    return collect_async() if inspect.isasyncgen(items) else list(items)


def test_public_functions_keep_their_docstrings_and_signatures():
    for name in filter(str.islower, jobq.__all__):
        function = getattr(jobq, name)
        assert inspect.isfunction(function) and function.__doc__, name
    assert list(inspect.signature(jobq.get_job).parameters) == ["db", "job_id"]


@pytest.mark.parametrize("driver", TRANSACTIONS)
def test_management_functions_work_with_each_driver(db, queue, driver, monkeypatch):
    @jobq.job(queue=queue)
    def send(payload): ...

    monkeypatch.setattr(schedules, "PAGE_SIZE", 2)
    ids = send.enqueue_many(db, [1, 2, 3])
    for n in (3, 1, 2):
        send.schedule(db, "0 0 29 2 *", n, name=f"{queue}-{n}", jitter="1 min")
    listed = run(driver, lambda tx: collect(jobq.list_jobs(tx, queue, page_size=2)))
    assert listed == [jobq.get_job(db, job_id) for job_id in ids]
    listed = run(driver, lambda tx: collect(jobq.list_schedules(tx, queue)))
    assert [schedule.payload for schedule in listed] == [1, 2, 3]
    assert listed[0].jitter == datetime.timedelta(minutes=1)
    run(driver, lambda tx: jobq.pause_queue(tx, queue, "deploy"))
    assert run(driver, lambda tx: jobq.get_queue(tx, queue)).pause_reason == "deploy"
    assert run(driver, lambda tx: jobq.purge_queue(tx, queue), rollback=True) == 3
    assert run(driver, lambda tx: jobq.delete_jobs(tx, [0, ids[0]])) == ["not_found", "ok"]
    jobq.create_queue(db, "remaining")  # the db fixture's teardown needs at least one queue
    assert run(driver, lambda tx: jobq.drop_queue(tx, queue, force=True)) is True


@pytest.mark.parametrize(
    "options", [{}, {"group_concurrency": 2, "events": ["dead"], "keep_dead": "100 years"}]
)
def test_settings_can_be_copied_to_another_queue(db, queue, options):
    db.execute("SET intervalstyle = iso_8601")
    jobq.create_queue(db, queue, **options)
    settings = jobq.get_queue(db, queue).settings
    jobq.create_queue(db, f"{queue}-copy", rate_limit=5)
    jobq.create_queue(db, f"{queue}-copy", **settings)
    assert jobq.get_queue(db, f"{queue}-copy").settings == settings


def test_passing_none_or_an_empty_filter_does_not_select_all_jobs(db, queue, jobs):
    (job_id,) = db.execute("SELECT jobq.enqueue(%s, max_attempts => 1)", [queue]).fetchone()
    db.execute("SELECT jobq.fail(job_id, token, 'broken') FROM jobq.dequeue(%s)", [queue])
    assert jobq.retry_dead_jobs(db, queue, job_ids=[]) == 0
    assert jobq.retry_dead_jobs(db, queue, error_kind="") == 0
    assert jobq.purge_queue(db, queue, states=[]) == 0
    for function, subject, option in [
        (jobq.retry_dead_jobs, queue, "job_ids"),
        (jobq.retry_dead_jobs, queue, "error_kind"),
        (jobq.purge_queue, queue, "states"),
        (jobq.alter_job, job_id, "run_at"),
    ]:
        with pytest.raises(TypeError, match=option):
            function(db, subject, **{option: None})
    jobq.alter_job(db, job_id, payload=None)
    assert jobs.column("payload::text", "state = 'dead'") == ["null"]


@pytest.mark.parametrize("driver", TRANSACTIONS)
def test_job_batch_and_worker_queries_work_with_each_driver(db, queue, driver, monkeypatch):
    @jobq.job(queue=queue)
    def send(payload): ...

    monkeypatch.setattr(batches, "PAGE_SIZE", 2)
    batch = send.open_batch(db, 0)
    ids = send.enqueue_many(db, [1, 2, 3, 4], batch=batch)
    sql = "SELECT job_id, token FROM jobq.dequeue(%s, worker => 'w')"
    claimed = db.execute(sql, [queue]).fetchone()
    (worker,) = run(driver, lambda tx: jobq.list_workers(tx, queue))
    db.execute("SELECT jobq.fail(%s, %s, 'broken', retry => false)", claimed)
    assert (worker.name, worker.state, worker.jobs, worker.slots) == ("w", "busy", 1, None)
    page = run(driver, lambda tx: jobq.query_jobs(tx, [queue], order="oldest", offset=1, limit=2))
    assert page == jobq.JobQueryResult([jobq.get_job(db, job_id) for job_id in ids[:2]], 5)
    assert run(driver, lambda tx: jobq.get_batch(tx, batch)) == jobq.BatchInfo(True, 4, 3, 0, 1, 0)
    members = run(driver, lambda tx: collect(jobq.list_batch_members(tx, batch)))
    assert [member.id for member in members] == ids
    assert members[0].finished_at >= worker.oldest_started_at
