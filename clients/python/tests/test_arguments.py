"""Invalid arguments raise a descriptive error before anything is sent to the server."""

import psycopg
import pytest

import jobq
from jobq.testing import enqueued, run_all


@jobq.job(queue="arguments")
def send(payload): ...


def in_handler(action):
    jobq.job(queue="arguments")(lambda payload, job: action(job)).perform(None)


MISTAKES = [
    (lambda db: send.enqueue(db, 1, attempts=3), 'Did you mean "max_attempts"'),
    (lambda db: send.enqueue(db, 1, groupKey="g"), 'Did you mean "group_key"'),
    (lambda db: send.enqueue(db, 1, jobId="u"), 'Did you mean "unique_key"'),
    (lambda db: send.enqueue(db, 1, countdown=3), 'Did you mean "delay"'),
    (lambda db: send.enqueue(db, 1, lifo=True), 'unknown option "lifo". Valid options: queue, '),
    (lambda db: send.schedule(db, "@daily", 1, tz="UTC"), 'Did you mean "timezone"'),
    (lambda db: jobq.job(queue="q", retry_backoff=True), 'Did you mean "backoff"'),
    (lambda db: jobq.job_many(queue="q", sise=2, wait=0), 'Did you mean "size"'),
    (lambda db: jobq.create_queue(db, "q", removeOnFail=1), 'Did you mean "keep_dead"'),
    (lambda db: jobq.list_jobs(db, "q", status="dead"), 'Did you mean "state"'),
    (lambda db: jobq.list_jobs(db, "q", state="failed"), 'unknown state "failed". Valid .*dead'),
    (lambda db: jobq.Worker(jobs=[send], concurrency=5), 'Did you mean "queues"'),
    (lambda db: jobq.Snooze(minute=1), 'Did you mean "minutes"'),
    (lambda db: send.enqueue({}, db), "must be a database connection, not dict"),
    (lambda db: jobq.list_jobs(None, "q"), "must be a database connection"),
    (lambda db: send.enqueue_many(db, {"to": "ada"}), "payloads must be a list, not dict"),
    (lambda db: send.schedule(db, {}, "@daily"), "cron must be a cron expression"),
    (lambda db: jobq.wait_job(db, 1, "5 s"), "timeout must be a number of seconds"),
    (lambda db: jobq.job(queue="q")("send"), "the handler must be a function"),
    (lambda db: jobq.job(print), "needs options, as in @jobq.job"),
    (lambda db: jobq.job(queue=None)(print), "queue must be a queue name"),
    (lambda db: jobq.job(queue="q", tx=db)(print), "tx must be a function"),
    (lambda db: jobq.Worker(db, jobs=[send]), "url must be a connection URL"),
    (lambda db: jobq.follow(db, 1), "url must be a connection URL"),
    (lambda db: jobq.subscribe(db, "q"), "url must be a connection URL"),
    (lambda db: jobq.Worker(jobs=[send, print]), "each item in jobs must be"),
    (lambda db: run_all(db, send), "jobs must be a list"),
    (lambda db: enqueued(db, "send"), "job must be a function decorated"),
    (lambda db: in_handler(lambda job: job.run("s", "send", 1)), "child must be a function"),
    (lambda db: in_handler(lambda job: job.step("s", 5)), "a function, such as lambda"),
    (lambda db: in_handler(lambda job: job.step(5, dict)), "step name must be a str"),
]


@pytest.mark.parametrize(("call", "message"), MISTAKES)
def test_invalid_argument_raises_a_descriptive_error(call, message):
    with psycopg.connect() as db:
        with pytest.raises((TypeError, ValueError), match=message):
            call(db)
        assert db.info.transaction_status == psycopg.pq.TransactionStatus.IDLE


def test_calling_delay_suggests_enqueue():
    with pytest.raises(AttributeError, match="use enqueue"):
        send.delay(1)
