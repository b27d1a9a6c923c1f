"""Tests for the pipeline. Run them with test.sh, which starts a temporary server."""

import json
import os
import pathlib
import threading
import time
import urllib.request

import jobq
import model
import pipeline
import psycopg
import pytest
from jobq.testing import run_all
from pipeline import Text, process, summarize

MANUAL = pathlib.Path(__file__).resolve().parents[2] / "doc"
LIMIT = 60 * int(os.environ.get("JOBQ_TIMEOUT_SCALE", "1"))  # seconds


def document(tenant, pages):
    words = " ".join(p.read_text("utf-8") for p in sorted(MANUAL.glob("guides/*.md"))).split()
    return Text(tenant, "guides", " ".join(words[: pages * pipeline.PAGE_WORDS]))


def until(condition):
    limit = time.monotonic() + LIMIT
    while not condition():
        assert time.monotonic() < limit
        time.sleep(0.02)


def column(db, sql, *values):
    return [row[0] for row in db.execute(sql, values)]


@pytest.fixture
def service(monkeypatch):
    with model.Model(0, pipeline.TOKENS_PER_MINUTE, seconds_per_call=0.05).start() as started:
        monkeypatch.setenv("MODEL_URL", started.url)
        yield started
        started.shutdown()


@pytest.fixture
def db():
    with psycopg.connect(autocommit=True) as connection:
        pipeline.create_queues(connection)
        yield connection
        until(lambda: not column(connection, "SELECT 1 FROM jobq.verify()"))
        connection.execute("SELECT jobq.drop_queue(queue, force => true) FROM jobq.queues")


@pytest.fixture
def site(db, service):
    """Runs the worker and the web server, and yields the base URL."""
    worker, web = pipeline.start("", 0)
    thread = threading.Thread(target=worker.run)
    thread.start()
    yield f"http://127.0.0.1:{web.server_port}"
    worker.stop()
    thread.join()
    web.shutdown()
    web.server_close()


def post(url, body=None):
    request = urllib.request.Request(
        url, json.dumps(body).encode(), {"Content-Type": "application/json"}
    )
    with urllib.request.urlopen(request) as response:
        return json.load(response)


def events(url, **headers):
    """Yields the data of server-sent events."""
    request = urllib.request.Request(url, headers=headers)
    with urllib.request.urlopen(request, timeout=LIMIT) as stream:
        yield from (json.loads(line[6:]) for line in stream if line.startswith(b"data: "))


def in_review(db):
    return column(
        db, "SELECT job_id FROM jobq.signals WHERE name = 'approved' AND status = 'waiting'"
    )


def test_the_workflow_without_a_database(service):
    text = Text("acme", "short", "Tea is ready. Nothing else happened.")
    assert process.perform(text, signals={"approved": True}).startswith("Tea is ready.")
    assert process.perform(text, signals={"rejected": True}) is None
    assert service.usage["calls"] == 4


def test_an_unreviewed_document_times_out_after_a_week(db, service):
    with db.transaction(force_rollback=True):
        job = process.enqueue(db, document("acme", 2))
        run_all(db, [process, summarize], ahead="6 days")
        assert in_review(db) == [job]
        run_all(db, [process, summarize], ahead="2 days")
        assert jobq.get_job(db, job).state == "completed"
        assert jobq.signal(db, job, "approved") == "not_found"


def test_a_browser_uploads_follows_and_approves(db, site):
    job = post(f"{site}/documents", vars(document("acme", 3)))
    log = events(f"{site}/documents/{job}/log")
    assert [next(log), next(log)] == ["Reading 3 pages.", "Merging 3 summaries."]
    question = next(log)
    shown = next(row for (row,) in events(f"{site}/documents") if row["state"] == "in review")
    assert (shown["id"], shown["completed"], shown["total"]) == (job, 4, 4)
    assert post(f"{site}/documents/{job}/approved") == "woken"
    assert list(log) == ["The summary is approved.", None]
    assert question == f"Please approve this summary: {jobq.get_job(db, int(job)).result}"
    resumed = events(f"{site}/documents/{job}/log", **{"Last-Event-ID": "3"})
    assert list(resumed) == ["The summary is approved.", None]
    assert question in list(events(f"{site}/documents/{job}/log", **{"Last-Event-ID": "x"}))


def test_a_small_tenant_overtakes_a_big_one_and_no_limit_is_exceeded(db, site, service):
    # At this latency, the big tenant would make four concurrent calls if it weren't limited.
    service.seconds_per_call = 0.5
    big = process.enqueue(db, document("big", 50))
    until(lambda: service.usage["calls"] >= 3)
    small = process.enqueue(db, document("small", 2))
    until(lambda: in_review(db))
    assert in_review(db) == [small]
    assert service.usage["most_at_once"]["big"] <= pipeline.CALLS_PER_TENANT

    # With instant calls, only the rate limit keeps the remaining pages from exhausting the model's
    # token bucket.
    service.seconds_per_call = 0
    until(lambda: big in in_review(db))
    assert service.usage["refused"] == 0


def test_a_429_cools_down_the_queue_without_using_an_attempt(db, site, service):
    post(f"{service.url}/overload", {"seconds": 3600})
    process.enqueue(db, document("acme", 6))
    cooling = "SELECT 1 FROM jobq.explain_queue('documents.model') WHERE kind = 'cool_down'"
    until(lambda: column(db, cooling))
    until(lambda: not column(db, "SELECT 1 FROM jobq.jobs WHERE state = 'active'"))
    assert service.usage["refused"] <= pipeline.CALLS_PER_TENANT
    assert column(db, "SELECT attempt FROM jobq.jobs WHERE queue = 'documents.model'") == [0] * 6
    post(f"{service.url}/overload", {"seconds": 0})
    db.execute("SELECT jobq.test_clock('2 hours')")
    until(lambda: in_review(db))


def test_canceling_a_document_cancels_its_page_jobs(db, site):
    jobq.pause_queue(db, "documents.model")
    job = process.enqueue(db, document("acme", 5))
    until(lambda: jobq.get_job(db, job).state == "suspended")
    assert post(f"{site}/documents/{job}/cancel") == "cancelled"
    until(lambda: column(db, "SELECT cancelled FROM jobq.batch(%s)", job) == [5])
