"""Handlers in child processes."""

from __future__ import annotations

import os
import pathlib
import subprocess
import sys

import child_jobs
import pytest
from child_jobs import asynchronous, in_transaction, outer, plain, work
from conftest import until, working

import jobq


def has_ended(pid):
    """Whether the process has exited. Zombies count, since orphans may not be reaped promptly."""
    try:
        return ") Z " in pathlib.Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return True


def test_job_api_and_middleware_work_in_a_child_process(db, queue, jobs):
    waits = plain.enqueue(db, 40, queue=queue, headers={"h": 1})
    asynchronous.enqueue(db, 0, queue=queue)
    in_transaction.enqueue(db, 0, queue=queue)
    with working(child_jobs, queues={queue: None}, processes=1, around_job=[outer]):
        until(lambda: "suspended" in jobs.column("state"))
        jobq.signal(db, waits, "paid", 30)
        assert jobs.states() == ["completed"] * 3
    results = [[30, True, 1, "worker definition "], [os.getpid(), "worker "], 7]
    assert jobs.column("result") == results
    assert jobs.column("progress")[0] == 40


@pytest.mark.parametrize("job", [child_jobs.cannot_connect, child_jobs.never_connects])
def test_job_that_gets_no_transaction_in_a_child_process_is_released(db, queue, jobs, job):
    job.enqueue(db, 1, queue=queue, max_attempts=1, timeout="4 s")
    with working(job, queues={queue: None}, processes=1):
        until(lambda: jobs.column("state") == ["delayed"])
    assert jobs.column("attempt") == [0]


def test_crash_or_timeout_does_not_affect_other_jobs(db, queue, jobs, tmp_path):
    pids = tmp_path / "pids"
    once = {"queue": queue, "max_attempts": 1}
    work.enqueue(db, "crash", **once)
    work.enqueue(db, "deaf", timeout="3 s", headers={"pids": str(pids)}, **once)
    work.enqueue(db, "polite", timeout="3 s", **once)
    work.enqueue_many(db, ["quick"] * 50, queue=queue)
    with working(work, queues={queue: None}, processes=2) as worker:
        assert jobs.states() == ["dead"] * 3 + ["completed"] * 50
        while not pids.exists():  # the job timed out before its handler started, so try again
            work.enqueue(db, "deaf", timeout="10 s", headers={"pids": str(pids)}, **once)
            until(jobs.ended)
        until(lambda: worker.health()["running"] == 0)
        until(lambda: all(map(has_ended, pids.read_text().split())))
    assert "was killed by signal 9" in jobs.column("last_error")[0]


@pytest.mark.parametrize("abort", ["cancel", "lose"])
def test_child_is_replaced_after_an_async_handler_is_aborted(db, queue, jobs, tmp_path, abort):
    job_id = child_jobs.leaves_program.enqueue(
        db, str(tmp_path / "exited"), queue=queue, max_attempts=1
    )
    options = {"queues": {queue: None}, "processes": 1, "heartbeat_interval": 0.05}
    with working(child_jobs, name=queue, **options):
        (pids,) = until(lambda: jobs.column("progress", "progress IS NOT NULL"))
        if abort == "cancel":
            jobq.cancel(db, job_id)
            assert jobs.states() == ["cancelled"]
            assert has_ended(pids[0])
        else:
            until(lambda: db.execute("SELECT jobq.end_leases(%s)", (queue,)).fetchone()[0])
        work.enqueue(db, "quick", queue=queue)
        assert jobs.states()[1] == "completed"
        until(lambda: all(map(has_ended, pids)))
    assert (tmp_path / "exited").exists()


def test_child_is_replaced_if_only_it_has_seen_the_cancellation(db, queue, jobs):
    child_jobs.cancels_itself.enqueue(db, None, queue=queue)
    with working(child_jobs, queues={queue: None}, processes=1, heartbeat_interval=100):
        assert jobs.states() == ["cancelled"]
        assert has_ended(jobs.column("progress")[0][0])


@pytest.mark.parametrize("processes", [None, 1])
def test_sys_exit_in_a_subtask_fails_the_job(db, queue, jobs, processes):
    work.enqueue(db, "exit", queue=queue, max_attempts=1)
    with working(work, queues={queue: None}, processes=processes):
        assert jobs.states() == ["dead"]
    assert jobs.column("last_error")[0].startswith("SystemExit: 2")


def test_all_queues_share_one_process_pool(db, queue, jobs):
    db.execute("SELECT jobq.create_queue(%s)", (queue + "b",))
    for name in (queue + "b", queue):
        work.enqueue_many(db, ["quick"] * 30, queue=name, max_attempts=1)
    with working(work, processes=2, queues={queue: 5, queue + "b": 5}):
        assert jobs.states() == ["completed"] * 30
    assert len(set(jobs.column("result"))) <= 2
    assert all(map(has_ended, jobs.column("result")))


def test_unimportable_jobs_and_middleware_are_rejected():
    local = jobq.job(queue="q", name="local")(lambda payload: None)
    with pytest.raises(ValueError, match='cannot import job "local"'):
        jobq.Worker(jobs=[local], processes=1)
    with pytest.raises(ValueError, match="cannot import the middleware"):
        jobq.Worker(jobs=[work], around_job=[lambda job: outer(job)], processes=1)


def test_worker_script_needs_a_main_guard_and_runs_atexit_hooks(db, queue, jobs, tmp_path):
    def start(guard):
        (tmp_path / "program.py").write_text(f"""
import atexit, jobq, os, psycopg_pool
pool = psycopg_pool.ConnectionPool(min_size=1, open=True)
atexit.register(pool.close)
atexit.register(lambda: print("the end of", os.getpid()))

@jobq.job(queue="{queue}", tx=pool.connection)
def pid(payload):
    return os.getpid()

if {guard}:
    jobq.Worker(jobs=[pid], processes=1, until_empty=True).run_until_signal()
""")
        command = [sys.executable, tmp_path / "program.py"]
        return subprocess.run(command, capture_output=True, text=True, timeout=120)

    db.execute("SELECT jobq.enqueue(%s, name => 'pid')", (queue,))
    assert 'with if __name__ == "__main__"' in start("True").stderr.splitlines()[-1]
    assert jobs.column("attempt") == [0]
    ended = start("__name__ == '__main__'")
    assert (ended.returncode, ended.stderr) == (0, "")
    assert f"the end of {jobs.column('result')[0]}" in ended.stdout


def test_health_requires_a_ready_child_and_children_cannot_start_workers(db, queue, jobs, tmp_path):
    (tmp_path / "program.py").write_text(f"""
import jobq

@jobq.job(queue="{queue}", max_attempts=1)
def late(payload):
    jobq.Worker(jobs=[late], queues={{"none*": 1}}, until_empty=True).run()

if __name__ == "__main__":
    worker = jobq.Worker(jobs=[late], processes=1, until_empty=True)
    print(worker.health()["problems"])
    worker.run()
""")
    db.execute("SELECT jobq.enqueue(%s, name => 'late', max_attempts => 1)", (queue,))
    said = subprocess.check_output([sys.executable, tmp_path / "program.py"], timeout=120)
    assert b"no handler process has finished starting up" in said
    assert "cannot start a worker" in jobs.column("last_error")[0]


def test_children_exit_when_the_worker_is_killed(db, queue, jobs, tmp_path):
    (tmp_path / "hogs.py").write_text(
        f"import ctypes, jobq, os\n\n@jobq.job(queue='{queue}')\ndef hog(payload, job):\n"
        "    job.progress(os.getpid())\n    ctypes.PyDLL(None).sleep(600)\n"
    )
    command = [sys.executable, "-m", "jobq", "hogs", "--processes", "2", "--name", queue]
    with subprocess.Popen(command, cwd=tmp_path) as worker:
        try:
            db.execute("SELECT jobq.enqueue(%s, name => 'hog')", (queue,))
            (child,) = until(lambda: jobs.column("progress", "progress IS NOT NULL"))
            assert not has_ended(child)
            worker.kill()
            until(lambda: has_ended(child))
        finally:
            worker.kill()
    db.execute("SELECT jobq.drop_queue(%s, force => true)", (queue,))
