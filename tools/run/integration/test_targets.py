"""Tests the behavior documented in doc/guides/jobq-run.md against third-party targets."""

import base64
import contextlib
import hashlib
import json
import re
import shutil
import subprocess
import time
from datetime import datetime, timedelta
from pathlib import Path
from string import Template
from urllib.parse import unquote

import pytest
from conftest import free_port, until
from psycopg.types.json import Jsonb

TARGETS = Path(__file__).parent / "targets"
NOT_ASCII = {"text": "Grüße, 世界 🐘 <&>\u2028"}


# 1. Standard Webhooks verifiers


@pytest.mark.parametrize(
    "verifier", ["python verifier.py", "node verifier.cjs", "java Verifier.java"]
)
def test_third_party_verifiers_accept_only_valid_signatures(queue, start, verifier):
    right, wrong = ("whsec_" + base64.b64encode(key * 32).decode() for key in (b"\xfb", b"w"))
    program, source = verifier.split()
    port = free_port()
    server = start([program, TARGETS / source, port, right], port)
    for secrets in (right, f"{right} {wrong}", f"{wrong} {right}", wrong):
        worker = queue.worker("--url", server.url, JOBQ_SECRET=secrets)
        for payload in ({}, "", NOT_ASCII, {"text": "x" * 200_000}):
            job = queue.run(payload)
            if right in secrets:
                assert (job.state, job.attempt) == ("completed", 1), job.last_error
            else:
                assert job.state == "dead"
                assert re.search("401.*No matching signature", job.last_error, re.DOTALL)
        worker.terminate()
        assert worker.wait(60) == 0


# 2. Google's functions-framework


@pytest.fixture
def function(queue, start):
    port = free_port()
    command = ["functions-framework", "--signature-type", "cloudevent", "--target", "receive"]
    command += ["--source", TARGETS / "function.py", "--host", "127.0.0.1", "--port", port]
    server = start(command, port)
    queue.worker("--url", server.url)
    return server


def test_function_receives_cloudevent_id_type_and_data(queue, function):
    named, unnamed = queue.run(NOT_ASCII, name="mail.send"), queue.run([1, 2])
    assert [json.loads(event) for event in re.findall("^event (.*)", function.output(), re.M)] == [
        [str(named.job_id), "mail.send", NOT_ASCII],
        [str(unnamed.job_id), "jobq.job", [1, 2]],
    ]
    assert [(job.state, job.result) for job in (named, unnamed)] == [("completed", "OK")] * 2


def test_exception_in_function_fails_job(queue, function):
    job = queue.run({"raise": True})
    assert (job.state, job.attempt) == ("dead", 2)
    assert "500" in job.last_error and "RuntimeError: no luck" in function.output()


# 3. httpbin


@pytest.fixture
def httpbin(start):
    port = free_port()
    return start(["flask", "--app", "httpbin:app", "run", "--port", port], port)


@pytest.mark.parametrize(
    ("status", "state", "attempts"),
    [
        (200, "completed", 1),
        (204, "completed", 1),
        (302, "dead", 2),
        (410, "dead", 1),
        (422, "dead", 1),
        (429, "dead", 2),  # The response has no Retry-After header.
        (500, "dead", 2),
    ],
)
def test_http_status_determines_outcome(queue, httpbin, status, state, attempts):
    queue.worker("--url", f"{httpbin.url}/status/{status}")
    job = queue.run()
    assert (job.state, job.attempt, job.result) == (state, attempts, None)
    assert state == "completed" or str(status) in job.last_error
    assert re.findall(r"(\S+) HTTP/1", httpbin.output()) == [f"/status/{status}"] * attempts


def test_job_timeout_aborts_slow_request(queue, httpbin):
    queue.worker("--url", f"{httpbin.url}/delay/10", "--jobs", 1)
    job = queue.run(timeout="1 s")
    assert (job.state, job.attempt) == ("dead", 2)
    assert re.search("timeout|timed out", job.last_error)
    # The timeout must free the only slot for the retry, without waiting for the first response.
    first, second = (datetime.fromisoformat(failure["started_at"]) for failure in job.failures)
    assert abs(second - first) < timedelta(seconds=10)


def test_request_longer_than_lease_runs_once(queue, httpbin):
    queue.call("alter_queue", lease="3 s", on_crash="fail")
    queue.worker("--url", f"{httpbin.url}/delay/7")
    job = queue.run()
    assert (job.state, job.attempt) == ("completed", 1)
    assert httpbin.output().count("POST /delay/7") == 1


def test_httpbin_receives_job_headers(queue, httpbin):
    queue.worker("--url", f"{httpbin.url}/anything", "--header", "X-Shop: north 1")
    headers = {"traceparent": f"00-{'a' * 32}-{'b' * 16}-01", "city": "Köln"}
    job = queue.run(NOT_ASCII, name="grüßen", group_key="a\nb 100%+", headers=Jsonb(headers))
    assert job.state == "completed", job.last_error
    assert (job.result["method"], job.result["data"]) == ("POST", job.text)
    got = {name.lower(): unquote(value) for name, value in job.result["headers"].items()}
    expected = {
        "content-type": "application/json",
        "x-shop": "north 1",
        "jobq-job-id": str(job.job_id),
        "jobq-queue": queue.name,
        "jobq-name": "grüßen",
        "jobq-group-key": "a\nb 100%+",
        "jobq-attempt": "1",
        "jobq-max-attempts": "2",
        "traceparent": headers["traceparent"],
        "ce-specversion": "1.0",
        "ce-id": str(job.job_id),
        "ce-type": "grüßen",
    }
    assert {name: got.get(name) for name in expected} == expected
    assert json.loads(got["jobq-headers"]) == headers
    assert got["jobq-token"] and got["ce-source"]


def test_response_over_64_kb_is_cut(queue, httpbin):
    queue.worker("--url", f"{httpbin.url}/anything")
    # httpbin echoes the payload twice, so the response is double its size.
    below, above = queue.run("x" * 30_000), queue.run("x" * 34_000)
    assert (below.state, below.result["json"]) == ("completed", below.payload)
    assert above.state == "completed"
    assert above.result["jobq_dropped"] == "the output was cut after 65536 bytes"


# 4. PHP's built-in web server, without a php.ini


def manual(*conditions):
    """Returns the code blocks in doc/guides/jobq-run.md that meet blocks.sh's conditions."""
    command = ["bash", "test/lib/blocks.sh", "doc/guides/jobq-run.md", *conditions]
    return subprocess.check_output(command, cwd=TARGETS.parents[3], text=True)


@pytest.fixture
def php(db, start, tmp_path):
    """Starts PHP, by default with the manual's route, which inserts a shipment for each job."""
    (tmp_path / "jobs.php").write_text(manual("language=php"))
    db.execute(
        "DROP TABLE IF EXISTS shipment;" + manual("language=sql", "text=CREATE TABLE shipment")
    )

    def php(script="jobs.php", port=None):
        port = port or free_port()
        command = ["php", "-n", "-d", "extension=pdo", "-d", "extension=pdo_pgsql"]
        command += ["-S", f"127.0.0.1:{port}", script]
        return start(command, port, PHP_CLI_SERVER_WORKERS="10")

    return php


def on_shipment(db, statement, timing="IMMEDIATE"):
    """Adds a trigger that runs the statement per shipment, on INSERT or (if DEFERRED) on COMMIT."""
    db.execute(f"""
        CREATE OR REPLACE FUNCTION on_shipment() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN {statement}; RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER on_shipment AFTER INSERT ON shipment INITIALLY {timing}
            FOR EACH ROW EXECUTE FUNCTION on_shipment()""")


def shipments(db):
    return [row.job_id for row in db.execute("SELECT job_id FROM shipment ORDER BY id")]


def test_php_fatal_error_fails_job(queue, php, tmp_path):
    (tmp_path / "fatal.php").write_text("<?php no_such_function();")
    queue.worker("--url", php("fatal.php").url)
    job = queue.run()
    assert (job.state, job.attempt) == ("dead", 2)
    assert "200" in job.last_error and "Fatal error" in job.last_error


def test_php_writes_exactly_once_and_in_order_despite_crashes(db, queue, php):
    @contextlib.contextmanager
    def held_at(lock):
        """Waits until a request blocks on the advisory lock, runs the body, then unlocks."""
        waiting = (
            "SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = %s AND NOT granted"
        )
        until(lambda: db.execute(waiting, [lock]).fetchone())
        yield
        db.execute("SELECT pg_advisory_unlock(%s)", [lock])

    # Each quarter of the jobs takes a different lock, so we can inject faults mid-request.
    on_shipment(db, "PERFORM pg_advisory_xact_lock_shared(NEW.payload::int / 125)")
    db.execute("SELECT pg_advisory_lock(n) FROM generate_series(1, 3) n")
    queue.call("alter_queue", max_attempts=3, backoff_base="1 s", lease="3 s")
    job_ids = [queue.enqueue(n, group_key=str(n % 10)) for n in range(500)]
    server = php()
    worker = queue.worker("--url", server.url)

    # Kill the worker. Its in-flight requests complete their jobs before the leases expire.
    with held_at(1):
        worker.kill()
    worker = queue.worker("--url", server.url)

    with held_at(2):
        server.kill_group()
    until(worker.complaint)
    # If the outage counted against attempts, this would be long enough to use them all up.
    time.sleep(10)
    server = php(port=server.port)

    # Kill the worker again, but this time block its requests until a lease has expired.
    with held_at(3):
        crashes = "SELECT crashes_total FROM jobq.queues WHERE queue = %s"
        before = db.execute(crashes, [queue.name]).fetchone()
        worker.kill()
        queue.worker("--url", server.url)
        until(lambda: db.execute(crashes, [queue.name]).fetchone() > before)

    assert {queue.ended(job_id).state for job_id in job_ids} == {"completed"}
    shipped = shipments(db)
    assert sorted(shipped) == job_ids
    for group in (job_ids[n::10] for n in range(10)):
        assert [job_id for job_id in shipped if job_id in group] == group


def test_healthy_worker_takes_over_when_one_target_is_down(db, queue, php):
    on_shipment(db, "PERFORM pg_advisory_xact_lock_shared(1)")
    servers = [php(), php()]
    workers = [queue.worker("--url", server.url) for server in servers]
    job_ids = []
    for away, well in ((0, 1), (1, 0)):
        servers[away].kill_group()
        # Keep the healthy worker from draining the queue before the other one notices the outage.
        db.execute("SELECT pg_advisory_lock(1)")
        job_ids += [queue.enqueue(max_attempts=1) for _ in range(30)]
        until(workers[away].complaint)
        db.execute("SELECT pg_advisory_unlock(1)")
        assert {queue.ended(job_id).state for job_id in job_ids} == {"completed"}
        assert workers[away].complaint() and not workers[well].complaint()
        servers[away] = php(port=servers[away].port)
        until(lambda away=away: not workers[away].complaint())
    assert sorted(shipments(db)) == job_ids
    assert not any(re.search("WARN.*lease", worker.output()) for worker in workers)


# 5. nginx with a 1-second timeout, in front of a route that takes 3 seconds


@pytest.mark.parametrize(
    ("late_attempts", "commit_seconds", "max_attempts", "state"),
    [(2, 0, 2, "dead"), (1, 0, 25, "completed"), (0, 3, 25, "completed")],
    ids=["always late", "late once", "slow commit"],
)
def test_nginx_timeout_does_not_duplicate_writes(
    db, queue, start, php, tmp_path, late_attempts, commit_seconds, max_attempts, state
):
    on_shipment(db, f"PERFORM pg_sleep({commit_seconds})", "DEFERRED")
    application, port = php(TARGETS / "slow.php"), free_port()
    settings = Template((TARGETS / "nginx.conf").read_text())
    (tmp_path / "nginx.conf").write_text(
        settings.substitute(port=port, application=application.url)
    )
    nginx = start(["nginx", "-p", tmp_path, "-e", "stderr", "-c", "nginx.conf"], port)
    queue.worker("--url", nginx.url)
    job = queue.run(late_attempts, max_attempts=max_attempts)
    until(lambda: application.output().count("request ended") == job.attempt)
    assert "upstream timed out" in nginx.output()
    assert queue.job(job.job_id).state == state
    assert shipments(db) == ([job.job_id] if state == "completed" else [])


# 6. coreutils


def test_sha256sum_returns_the_hash(queue):
    queue.worker("--", "sha256sum")
    for payload in (NOT_ASCII, "x" * 200_000):
        job = queue.run(payload)
        assert job.result.split() == [hashlib.sha256(job.text.encode()).hexdigest(), "-"]


@pytest.mark.parametrize("command", [["yes"], ["sh", "-c", "yes >&2"]], ids=["stdout", "stderr"])
def test_worker_memory_is_bounded_with_endless_output(queue, command):
    worker = queue.worker("--", *command)
    job = queue.run(timeout="2 s")
    assert (job.state, job.attempt) == ("dead", 2)
    until(lambda: not commands_of(queue))
    peak_kb = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{worker.pid}/status").read_text())[1]
    assert int(peak_kb) < 100_000


def commands_of(queue):
    """Returns the names of the running processes that the queue's jobs started."""
    names = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"JOBQ_QUEUE={queue.name}".encode() in (process / "environ").read_bytes():
                names.append((process / "comm").read_text().strip())
    return names


@pytest.mark.parametrize("end", ["cancel", "SIGKILL"])
def test_no_process_survives_cancellation_or_worker_kill(db, queue, end):
    queue.call("alter_queue", lease="6 s")
    worker = queue.worker("--", "sh", "-c", "sleep 100 & wait")
    job_id = queue.enqueue()
    until(lambda: "sleep" in commands_of(queue))
    if end == "cancel":
        db.execute("SELECT jobq.cancel(%s)", [job_id])
        assert queue.ended(job_id).state == "cancelled"
    else:
        worker.kill()
    until(lambda: not commands_of(queue))


def test_missing_command_does_not_use_an_attempt(queue, tmp_path):
    command = tmp_path / "missing"
    worker = queue.worker("--", command)
    # The command is missing at startup, and then disappears again while the worker is running.
    for _ in range(2):
        job_id = queue.enqueue(max_attempts=1)
        until(lambda: str(command) in (worker.complaint() or ""))
        command.symlink_to(shutil.which("true"))
        job = queue.ended(job_id)
        assert (job.state, job.attempt) == ("completed", 1)
        until(lambda: not worker.complaint())
        command.unlink()
