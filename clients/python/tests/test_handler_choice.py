"""Which handler a job gets, in a worker and in the test helpers."""

import psycopg
import pytest
from conftest import until, working

import jobq
from jobq.testing import enqueued, run_all

# From the best match for a job named "send" in the queue "mail-eu" to the worst.
RANKING = [(queue, name) for queue in ("mail-eu", "mail-*", "m*") for name in ("send", "*")]


@pytest.mark.parametrize("best", range(len(RANKING)))
@pytest.mark.parametrize("is_inline", [False, True])
def test_job_gets_the_handler_of_its_queue_or_the_longest_pattern(db, queue, best, is_inline):
    def define(pattern, name):
        return jobq.job(queue=queue + pattern, name=name)(lambda _: [pattern, name])

    others = [("sms", "send"), ("mail-us*", "send"), ("mail-e*", "other")]
    handlers = [define(*key) for key in others + RANKING[best:][::-1]]
    with psycopg.connect(autocommit=not is_inline) as test_db:
        job_id = handlers[0].enqueue(test_db, 1, queue=f"{queue}mail-eu")
        assert enqueued(test_db, define("m*", "send")) == [1]
        run_all(test_db if is_inline else "", handlers, "1 ms" if is_inline else None)
        assert jobq.get_job(test_db, job_id).result == list(RANKING[best])
        test_db.rollback()


def test_handler_of_another_queue_is_named_but_not_used(db, queue, jobs, caplog):
    send = jobq.job(queue="email", name="send")(lambda _: None)
    send.enqueue(db, 1, queue=queue)
    with working(send, queues={queue: 1}):
        until(lambda: jobs.column("state") == ["delayed"])
    assert f'serves only queue "email": define the job for queue "{queue}" too' in caplog.text


def test_no_warning_if_a_pattern_covers_some_of_the_queues(queue, caplog):
    send = jobq.job(queue="q*")(lambda _: None)
    jobq.Worker(jobs=[send], queues={queue: 1}, until_empty=True).run()
    assert "does not process its queue" not in caplog.text


def test_run_all_waits_for_matching_queues_that_jobs_create(db, queue):
    @jobq.job(queue=f"{queue}-*")
    def relay(n):
        if n < 3:
            relay.enqueue(db, n + 1, queue=f"{queue}-{n + 1}")

    run_all("", [relay])
    relay.enqueue(db, 0, queue=f"{queue}-0")
    run_all("", [relay])
    assert jobq.get_queue(db, f"{queue}-3").completed_total == 1


def test_run_all_on_a_connection_applies_the_handler_limits(db, queue):
    charge = jobq.job(queue=queue, name="charge", max_attempts=1)(lambda _: 1 / 0)
    with db.transaction(force_rollback=True):
        (job_id,) = db.execute("SELECT jobq.enqueue(%s, name => 'charge')", [queue]).fetchone()
        run_all(db, [charge], ignore_errors=True)
        assert jobq.get_job(db, job_id).attempt == 1
