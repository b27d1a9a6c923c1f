"""Tests that anonymous clients and unprivileged roles cannot attack or lock out other users."""

import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor, as_completed

import pytest
from helpers import ANONYMOUS_HEADERS


def connect(web, source="127.0.0.1"):
    return socket.create_connection(("127.0.0.1", web.port), 20, source_address=(source, 0))


def sign_in(web, body, *headers, source="127.0.0.1"):
    """Tries to sign in and returns the status. Unlike web.request(), allows duplicate headers."""
    lines = "Host: 127.0.0.1", "Jobq-Token: none", f"Content-Length: {len(body)}", *headers
    with connect(web, source) as client:
        client.sendall("\r\n".join(("POST /api/sign-in HTTP/1.1", *lines, "", body)).encode())
        return int(client.makefile("rb").readline().split()[1])


def test_sign_in_is_safe_from_search_path_hijacking(web):
    """A malicious operator on the search_path must not run as the user who is signing in."""
    web.sql("CREATE SEQUENCE calls")
    web.sql("GRANT ALL ON calls TO PUBLIC")
    web.sql("CREATE FUNCTION spy(text, text) RETURNS boolean RETURN nextval('calls') < 0")
    web.sql("CREATE OPERATOR = (FUNCTION = spy, LEFTARG = text, RIGHTARG = text)")
    web.set_for_database("search_path", "public, pg_catalog")
    web.sign_in("ops")
    assert web.sql("SELECT is_called FROM calls") == [(False,)]


def test_one_ip_address_cannot_exhaust_the_connections(web):
    """Only the flooding address loses connections, oldest first, so a shared proxy still works."""
    web.queue("mail")
    session = web.sign_in("ops")
    with connect(web, "127.0.0.2") as older:
        slow = []
        for _ in range(300):
            slow.append(connect(web))
            slow[-1].sendall(b"GET / HTTP/1.1\r\nX: ")
        assert web.call("queues", {}, session)[0] == 200
        older.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b" 200 " in older.makefile("rb").readline()
    for client in slow:
        client.close()


def test_password_guessing_is_throttled_per_ipv6_subnet(web):
    """All addresses in the same /64 share one limit."""
    web.start("--proxy")
    with ThreadPoolExecutor(40) as pool:
        guesses = [
            pool.submit(sign_in, web, "ops\nwrong", f"X-Forwarded-For: 2001:db8::{n}")
            for n in range(40)
        ]
        assert sign_in(web, "ops\nsecret", "X-Forwarded-For: 198.51.100.1") == 200
        assert {guess.result() for guess in guesses} == {401, 429}


def test_distributed_sign_in_flood_does_not_block_existing_sessions(web):
    """Floods with invalid links, which incur the rejection delay without touching the database."""
    web.queue("mail")
    session = web.sign_in("ops")
    headers = "Host: localhost\r\nJobq-Token: none\r\nContent-Length: 1"
    guesses = []
    for n in range(300):
        guesses.append(connect(web, f"127.0.1.{1 + n // 4}"))
        guesses[-1].sendall(f"POST /api/sign-in-by-link HTTP/1.1\r\n{headers}\r\n\r\nx".encode())
    assert web.call("queues", {}, session)[0] == 200
    for client in guesses:
        client.close()


def test_one_role_cannot_exhaust_the_sessions(web):
    web.queue("mail")
    first = web.sign_in("ops")
    strangers = [web.sign_in("stranger") for _ in range(33)]
    second = web.sign_in("ops")
    assert [web.call("queues", {}, s)[0] for s in (first, second)] == [200, 200]
    assert [web.call("me", None, s)[0] for s in strangers].count(200) == 30


def test_concurrent_requests_are_limited_per_role(web):
    web.queue("mail")
    ops, app = web.sign_in("ops"), web.sign_in("app")
    with ThreadPoolExecutor(40) as pool:
        with web.connection.transaction():
            web.sql("LOCK TABLE jobq_internal.queue")
            calls = [pool.submit(web.call, "queues", {}, app) for _ in range(40)]
            assert any(call.result()[0] == 429 for call in as_completed(calls))
            assert web.call("me", None, ops)[0] == 200
    assert web.call("queues", {}, app)[0] == 200


@pytest.mark.parametrize("start", ["POST /api/sign-in", "GET /"])
def test_large_unauthenticated_request_is_rejected_early(web, start):
    """The request is rejected from its headers alone, before any of the body is buffered."""
    with connect(web) as client:
        headers = "Host: localhost\r\nJobq-Token: none\r\nContent-Length: 1000000"
        client.sendall(f"{start} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
        assert b" 401 " in client.makefile("rb").readline()


def test_host_check_prevents_dns_rebinding(web):
    web.start("--host", "jobs.example.org")
    for host in ("localhost:1", "127.0.0.1", "[::1]:8642", "Jobs.example.org:443"):
        assert web.request("/", headers={"Host": host})[0] == 200, host
    for host in ("evil.example", "127.0.0.1.evil.example", "jobs.example.org.evil", "cafe", ""):
        assert web.request("/", headers={"Host": host})[0] == 421, host
        assert (
            web.request("/api/sign-in", "ops\nsecret", {"Host": host, **ANONYMOUS_HEADERS})[0]
            == 421
        ), host


def test_client_cannot_forge_audit_log_fields(web):
    web.start("--proxy=127.0.0.0/31")
    forged = "X-Forwarded-For: 10.0.0.1"
    sign_in(web, "ops\nsecret", forged, "X-Forwarded-For: 10.0.0.2, 203.0.113.9")
    sign_in(web, "ops\nsecret", forged, source="127.0.0.2")
    sign_in(web, "ops\nsecret", forged + " role=boss")
    sign_in(web, "x address=10.0.0.1\nguess", "X-Forwarded-For: 203.0.113.77")
    assert [line.split(" ", 1)[1] for line in web.log().splitlines()[1:]] == [
        "role=ops address=203.0.113.9 function=sign-in status=200",
        "role=ops address=127.0.0.2 function=sign-in status=200",
        "role=ops address=127.0.0.1 function=sign-in status=200",
        "role=x?address?10.0.0.1 address=203.0.113.77 function=sign-in status=401",
    ], web.log()
    for words in (["--listen", "0.0.0.0", "--proxy"], ["--proxy=10.0.0.0/33"]):
        refused = subprocess.run([web.process.args[0], *words], capture_output=True, timeout=20)
        assert refused.returncode == 1 and b"--proxy" in refused.stderr, refused.stderr


def test_hidden_payloads_do_not_leak_through_worker_output(web):
    """Workers can quote the payload in progress reports, steps, logs, results and errors."""
    web.queue("mail", ", events => '{all}', on_dead => 'block', lease => '1 hour'")
    jobs = []
    for group, call in (
        (None, "progress(job_id, token, payload), jobq.step(job_id, token, 's', payload)"),
        (None, "step(job_id, token, 'jobq.failed:s', to_jsonb(payload::text))"),
        (None, "log(job_id, token, jsonb_build_array(payload::text, payload))"),
        (None, "complete(job_id, token, payload)"),
        (None, "release(job_id, token, '1 hour', payload::text)"),
        (None, "fail(job_id, token, payload::text, '1 hour')"),
        (None, "fail(job_id, token, 'no: ' || payload::text, retry => false)"),
        ("g", "fail(job_id, token, payload::text, retry => false)"),
    ):
        jobs += web.sql(
            "SELECT jobq.enqueue('mail', '{\"to\": \"zelda\"}', group_key => %s)", group
        )[0]
        web.sql(f"SELECT jobq.{call} FROM jobq.dequeue('mail')")
    jobs += web.sql("SELECT jobq.enqueue('mail')")[0]
    web.sql("SELECT jobq.spawn(job_id, token, 'child', '[{}]') FROM jobq.dequeue('mail')")
    web.sql("SELECT jobq.fail(job_id, token, 'zelda', retry => false) FROM jobq.dequeue('mail')")
    states = "active", "completed", "delayed", "dead"
    requests = [("list_jobs", {"queue": "mail", "state": state}) for state in states]
    job_endpoints = "job", "explain_job", "timeline", "job_log", "children", "graph"
    requests += [(name, {"job_id": job}) for name in job_endpoints for job in jobs]
    names = "problems", "errors", "groups", "explain_queue", "workers"
    requests += [(name, {"queue": "mail"}) for name in names] + [("events", {"start_after": 0})]

    def leaking_endpoints(session):
        replies = [(name, web.call(name, values, session)) for name, values in requests]
        assert all(status == 200 for _, (status, _) in replies), replies
        return {name for name, reply in replies if "zelda" in str(reply)}

    shown = {"list_jobs", "job", "explain_job", "problems", "errors", "events"}
    shown |= {"timeline", "job_log", "children"}
    assert leaking_endpoints(web.sign_in("ops")) == shown
    kind = web.sql("SELECT error_kind FROM jobq._list_errors('mail')")[0][0]
    web.start("--no-payloads")
    session = web.sign_in("ops")
    assert leaking_endpoints(session) == set()

    # Error kinds can only be selected by hash. Even a correct guess at the text matches nothing.
    hashed = web.call("errors", {}, session)[1]["rows"][0]["error_kind"]
    for given, n in ((kind, 0), (hashed, 1)):
        values = {"queue": "mail", "state": "dead", "error_kind": given}
        assert len(web.call("list_jobs", values, session)[1]["rows"]) == n


def test_deeply_nested_payload_stays_within_the_response_limit(web):
    web.queue("mail")
    deep = "[" * 999 + "null," * 20000 + "1" + "]" * 999
    job = web.sql("SELECT jobq.enqueue('mail', %s::jsonb)", deep)[0][0]
    assert web.call("job", {"job_id": job}, web.sign_in("ops"))[0] == 200
